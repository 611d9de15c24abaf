//! Stops single threads of a server, as an endless loop or a hanging disk would.

use std::fs;
use std::io::Read;
use std::process::{Child, Command, Stdio};

use super::server::Server;

/// Program that holds the threads in its arguments with `ptrace` until its input ends. The call
/// would need `unsafe` code in Rust. A killed server ends only when the holder has reaped them.
const HOLDER: &str = "
import ctypes, os, sys, threading
SEIZE, INTERRUPT, ALL_THREADS = 0x4206, 0x4207, 0x40000000
ptrace = ctypes.CDLL(None).ptrace
ptrace.argtypes = [ctypes.c_long] * 4
for thread in map(int, sys.argv[1:]):
    if ptrace(SEIZE, thread, 0, 0) or ptrace(INTERRUPT, thread, 0, 0):
        sys.exit()
    os.waitpid(thread, ALL_THREADS)
def reap():
    try:
        while True:
            os.waitpid(-1, ALL_THREADS)
    except ChildProcessError:
        pass
threading.Thread(target=reap, daemon=True).start()
os.write(1, b'1')
sys.stdin.read()
";

/// Threads that do not run until this value is dropped.
#[derive(Debug)]
pub struct Frozen(Child);

impl Frozen {
    /// Stops the threads whose names begin with `name`. Returns `None` if the system forbids that.
    pub fn new(server: &Server, name: &str) -> Option<Self> {
        let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
        let chosen = threads.flatten().filter(|thread| {
            fs::read_to_string(thread.path().join("comm")).is_ok_and(|it| it.starts_with(name))
        });
        let ids = Vec::from_iter(chosen.map(|thread| thread.file_name()));
        assert!(!ids.is_empty(), "no thread is named {name}");
        let mut command = Command::new("python3");
        command.args(["-c", HOLDER]).args(ids);
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut frozen = Frozen(started.expect("python3"));
        if frozen.0.stdout.as_mut()?.read_exact(&mut [0]).is_err() {
            println!("skipped: this user cannot stop the thread {name}");
            return None;
        }
        Some(frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // This closes the input first.
        let _ = self.0.wait();
    }
}
