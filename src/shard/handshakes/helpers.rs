//! Runs slow steps of TLS handshakes on separate threads.
//!
//! A signature with a long RSA key takes several milliseconds. On a shard, it would delay all other
//! clients. The shard still reads and writes the socket, and a thread only processes the data.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::num::NonZero;
use std::sync::OnceLock;
use std::thread;

use crossbeam_channel::{Sender, unbounded};
use gnatsd_shards::{Handle, Token};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::Handshake;
use super::hello::HandshakeStream;
use crate::shard::control::Control;
use crate::tls::{Scratch, Session, Step};

/// Thread pool for slow TLS handshake steps. The threads are spawned on first use.
#[derive(Debug)]
pub(in crate::shard) struct HandshakeHelpers {
    to_threads: OnceLock<Sender<(Handle<Control>, SlowStep)>>,
    /// CPU affinity for the helper threads. Without it, they would inherit the single CPU of the
    /// pinned shard that spawns them.
    cpus: Option<CpuSet>,
}

/// TLS handshake step to run on a helper thread.
#[derive(Debug)]
pub struct SlowStep {
    pub(super) token: Token,
    pub(super) cid: u64,
    pub(super) session: Box<Session>,
    /// Data that the client has sent.
    input: Vec<u8>,
    /// Result of the step. `None` before it has run.
    pub(super) result: Option<Step>,
}

/// Result of preparing a handshake step for a helper thread.
pub(super) enum Prepared {
    /// The rest of the handshake is cheap enough to run on the shard.
    Fast,
    /// The handshake must wait for the socket to become ready.
    Blocked { wants_write: bool },
    /// The step can run on another thread.
    Slow(SlowStep),
}

impl Default for HandshakeHelpers {
    fn default() -> Self {
        HandshakeHelpers {
            to_threads: OnceLock::new(),
            cpus: sched_getaffinity(None).ok(),
        }
    }
}

impl HandshakeHelpers {
    /// Runs a handshake step on a helper thread, which sends the result to `shard`. Returns the
    /// step as `Err` if there are no helper threads.
    pub(in crate::shard) fn run(
        &self,
        shard: Handle<Control>,
        step: SlowStep,
    ) -> Result<(), SlowStep> {
        let to_threads = self.to_threads.get_or_init(|| self.start());
        to_threads
            .send((shard, step))
            .map_err(|unsent| unsent.into_inner().1)
    }

    fn start(&self) -> Sender<(Handle<Control>, SlowStep)> {
        let (to_threads, steps) = unbounded::<(Handle<Control>, SlowStep)>();
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            let (steps, cpus) = (steps.clone(), self.cpus);
            let run = move || {
                // The thread has inherited the CPUs of the shard that started it. They differ only
                // if the shard is pinned, and then the system allows this call.
                if let Some(cpus) = cpus
                    && sched_getaffinity(None) != Ok(cpus)
                {
                    // If this fails, the thread shares the CPU of a shard.
                    let _ = sched_setaffinity(None, &cpus);
                }
                let mut scratch = Scratch::new();
                for (shard, mut step) in steps {
                    step.run(&mut scratch);
                    // This fails only if the server is stopping.
                    let _ = shard.send(Control::HandshakeStep(step));
                }
            };
            // Without any thread, the channel is closed, and the shards run the steps.
            let _ = thread::Builder::new()
                .name("handshake".to_owned())
                .spawn(run);
        }
        to_threads
    }
}

impl SlowStep {
    /// Moves a handshake's TLS session and pending input into a step that a helper thread can run.
    pub(super) fn prepare(
        handshake: &mut Handshake,
        stream: &TcpStream,
        token: Token,
        cid: u64,
    ) -> Prepared {
        let Some(session) = &mut handshake.session else {
            return Prepared::Fast;
        };
        let mut wire = HandshakeStream {
            hello: &mut handshake.hello,
            stream,
            has_transferred: false,
        };
        match session.flush(&mut wire) {
            Ok(true) if session.is_handshaking() => {}
            Ok(false) => return Prepared::Blocked { wants_write: true },
            // A step on the shard finishes the handshake, or reports the error.
            Ok(true) | Err(_) => return Prepared::Fast,
        }
        let mut input = vec![0; session.step_bytes_max()];
        match wire.read(&mut input) {
            Ok(0) => return Prepared::Fast,
            Ok(len) => input.truncate(len),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Prepared::Blocked { wants_write: false };
            }
            Err(_) => return Prepared::Fast,
        }
        match handshake.session.take() {
            Some(session) => Prepared::Slow(SlowStep {
                token,
                cid,
                session,
                input,
                result: None,
            }),
            None => Prepared::Fast,
        }
    }

    /// Feeds the buffered input to the TLS session. The reply stays in the session until the shard
    /// sends it.
    pub(super) fn run(&mut self, scratch: &mut Scratch) {
        let mut input = Input(&self.input);
        self.result = Some(self.session.handshake(&mut input, scratch));
        self.input = Vec::new();
    }
}

/// In-memory stand-in for a socket. Reads come from a slice, and writes always return `WouldBlock`.
struct Input<'a>(&'a [u8]);

impl Read for Input<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.0.read(into) {
            Ok(0) => Err(ErrorKind::WouldBlock.into()),
            result => result,
        }
    }
}

impl Write for Input<'_> {
    fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
