//! Servers under a seccomp filter, as systemd and container engines set one.

use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use gnatsd_support::soak::long;
use gnatsd_support::{
    Authority, RawClient, Server, TlsClient, both_drivers, builder, http, wait_until,
};
use rustix::process::Signal;

use super::{EXIT_TIMEOUT, LOG_TIMEOUT};

/// Python script that installs a seccomp filter and then executes a command. It needs no
/// privileges.
///
/// Its arguments are the action for the listed system calls, the default action, the list itself,
/// and the command. The list holds comma-separated system call numbers or ranges such as `5-8`.
const FILTER: &str = r#"
import ctypes, os, struct, sys
SET_NO_NEW_PRIVS, SET_SECCOMP, MODE_FILTER = 38, 22, 2
LOAD_WORD, JUMP_IF_AT_LEAST, JUMP_IF_ABOVE, RETURN = 0x20, 0x35, 0x25, 0x06
listed, others, calls, command = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3].split(","), sys.argv[4:]
steps = [(LOAD_WORD, 0, 0, 0)]
for call in calls:
    first, _, last = call.partition("-")
    steps += [(JUMP_IF_AT_LEAST, 0, 2, int(first)), (JUMP_IF_ABOVE, 1, 0, int(last or first)), (RETURN, 0, 0, listed)]
steps.append((RETURN, 0, 0, others))
class Program(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("steps", ctypes.c_char_p)]
program = Program(len(steps), b"".join(struct.pack("HBBI", *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
prctl.argtypes = [ctypes.c_int] + [ctypes.c_ulong] * 4
assert prctl(SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
assert prctl(SET_SECCOMP, MODE_FILTER, ctypes.addressof(program), 0, 0) == 0
os.execv(command[0], command)
"#;

/// System calls allowed by a systemd unit with these settings:
///
/// ```text
/// SystemCallFilter=@system-service
/// SystemCallFilter=~@privileged @resources
/// ```
///
/// Source: `systemd-analyze syscall-filter` in systemd 252. The numbers are architecture-specific.
const SERVICE_CALLS: &str = if cfg!(target_arch = "x86_64") {
    "0-26,28-91,95-100,102,104,106-112,114-115,118-121,123-125,127-133,135,137-138,140,\
     143,145-152,157-158,162,186-202,204-211,213-226,228-235,239-245,247-250,252-255,\
     257-259,261-278,280-297,299,302-303,306-312,315-316,318-319,322-328,332-334,424-427,\
     434-437,439-441,449"
} else {
    "0-17,19-29,31-38,43-50,52-53,56-57,59,61-88,90,92-103,107-111,113-115,120-121,\
     123-139,141,143-144,148-150,152-158,160,163,165-169,172-223,226-231,233-234,236,240,\
     242-243,260-261,267-272,275-276,278-279,281-287,291-293,403,406-414,416-427,434-437,\
     439-441,449"
};

/// Seccomp action that allows a system call.
const ALLOW: u32 = 0x7fff_0000;

/// bcrypt hash of `s3cret` with cost 4.
const HASH: &str = "$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG";

/// Action that a seccomp filter takes on a denied system call.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    /// The call fails with EPERM, as in most containers.
    Error,
    /// The process is killed, as under systemd.
    Kill,
}

impl Answer {
    /// Returns the seccomp return value for this action.
    fn code(self) -> u32 {
        match self {
            Answer::Error => 0x0005_0001,
            Answer::Kill => 0x8000_0000,
        }
    }
}

/// Returns a wrapper command that installs a seccomp filter. The action `listed` applies to the
/// system calls in `calls`, and `others` to the rest.
fn filter(calls: &str, listed: u32, others: u32) -> Vec<String> {
    let (listed, others) = (listed.to_string(), others.to_string());
    let words = ["python3", "-c", FILTER, &listed, &others, calls];
    words.map(str::to_owned).to_vec()
}

/// Returns a wrapper command that runs a program with the given system calls denied.
pub(super) fn refuse(calls: &str, answer: Answer) -> Vec<String> {
    filter(calls, answer.code(), ALLOW)
}

/// Returns a wrapper command that runs a program with only the given system calls allowed.
fn allow_only(calls: &str, answer: Answer) -> Vec<String> {
    filter(calls, ALLOW, answer.code())
}

/// Returns why seccomp filters are unavailable on this machine, or `None` if they work.
pub(super) fn reason_without_filter() -> Option<&'static str> {
    if builder::is_other_server() {
        return Some("another server is under test");
    }
    let words = allow_only(SERVICE_CALLS, Answer::Kill);
    let mut python = Command::new(&words[0]);
    python
        .args(&words[1..])
        .arg("/bin/true")
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let is_set = python.status().is_ok_and(|status| status.success());
    (!is_set).then_some("no python3 that can set a seccomp filter")
}

/// Parses the address that follows `text` in the server's log.
fn logged_address(log: &str, text: &str) -> SocketAddr {
    let line = log.lines().find_map(|line| line.split_once(text));
    let (_, address) = line.expect("a line with the address");
    address.parse().expect("an address")
}

/// The server must only make system calls that its systemd unit allows, or systemd would kill
/// it. Exercises the whole life cycle from startup to shutdown.
#[test]
fn server_needs_only_the_system_calls_of_a_service() {
    both_drivers(|driver| {
        if let Some(reason) = reason_without_filter() {
            println!("skipped: {reason}");
            return;
        }
        let authority = Authority::new();
        let conf = format!(
            "authorization {{ users = [ {{user: a, password: \"{HASH}\"}}, {{user: b, password: b}} ] }}
             tls {{ cert_file: @DIR@/server-cert.pem, key_file: @DIR@/server-key.pem }}
             allow_non_tls: true, pid_file: @DIR@/pid, ports_file_dir: @DIR@
             http: \"127.0.0.1:-1\", log_file: @DIR@/server.log, debug: true\n"
        );
        let server = authority
            .server()
            .files(Server::with(driver), "server")
            .conf(&conf);
        let mut server = server
            .wrapper(&allow_only(SERVICE_CALLS, Answer::Kill))
            .logs_elsewhere()
            .start();
        let path = server.directory().join("server.log");
        let log = || fs::read_to_string(&path).unwrap_or_default();
        wait_until(LOG_TIMEOUT, "the start", || {
            log().contains("Server is ready")
        });
        let start = log();
        let address = logged_address(&start, "Listening for client connections on ");
        let monitor = logged_address(&start, "Starting http monitor on ");

        let log_in = |user: &str, password: &str| {
            let mut client = RawClient::connect(address);
            client.connect_with(&format!(
                r#"{{"verbose":false,"user":"{user}","pass":"{password}"}}"#
            ));
            client
        };
        let mut clients: Vec<_> = (0..long(200, 1000)).map(|_| log_in("b", "b")).collect();
        clients.extend((0..3).map(|_| log_in("a", "s3cret")));
        let mut over_tls = RawClient::connect_tls(address, &TlsClient::new(&authority).config());
        over_tls.connect_with(r#"{"verbose":false,"user":"a","pass":"s3cret"}"#);
        clients.push(over_tls);
        for client in &mut clients {
            client.subscribe("all", 1);
            client.ping();
        }
        clients[0].send("PUB all 2\r\nhi\r\n");
        clients
            .iter_mut()
            .for_each(|client| client.expect("MSG all 1 2\r\nhi\r\n"));
        for page in ["/varz", "/connz?subs=1", "/subsz", "/healthz"] {
            assert_eq!(http::get(monitor, page).status, 200, "{page}");
        }

        fs::rename(&path, server.directory().join("old.log")).expect("rename the log");
        server.signal(Signal::USR1);
        wait_until(LOG_TIMEOUT, "the new log", || {
            log().contains("File log re-opened")
        });
        server.rewrite_conf(&conf.replace("debug: true", "debug: false"));
        server.signal(Signal::HUP);
        wait_until(LOG_TIMEOUT, "the reload", || {
            log().contains("Reloaded server configuration")
        });
        clients.iter_mut().for_each(|client| client.ping());
        drop(clients.split_off(100));
        server.signal(Signal::TERM);
        assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0), "{}", log());
    });
}
