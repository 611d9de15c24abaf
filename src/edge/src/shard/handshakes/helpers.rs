//! Runs slow steps of TLS handshakes on separate threads.
//!
//! A signature with a long RSA key takes several milliseconds. On a shard, it would delay all other
//! clients. The shard still reads and writes the socket, and a thread only processes the data.

use std::num::NonZero;
use std::sync::OnceLock;
use std::thread;

use crossbeam_channel::{Sender, unbounded};
use gnatsd_access::tls::Scratch;
use gnatsd_shards::Handle;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::shard::control::Control;
use crate::shard::handshake::SlowStep;
use crate::shard::server_socket::ServerSocket;

/// Thread pool for slow TLS handshake steps. The threads are spawned on first use.
#[derive(Debug)]
pub struct HandshakeHelpers {
    to_threads: OnceLock<Sender<(Handle<Control>, SlowStep)>>,
    /// Shards that get the steps back. Set once they are running.
    shards: OnceLock<Vec<Handle<Control>>>,
    /// CPU affinity for the helper threads. Without it, they would inherit the single CPU of the
    /// pinned shard that spawns them.
    cpus: Option<CpuSet>,
}

impl Default for HandshakeHelpers {
    fn default() -> Self {
        HandshakeHelpers {
            to_threads: OnceLock::new(),
            shards: OnceLock::new(),
            cpus: sched_getaffinity(None).ok(),
        }
    }
}

impl HandshakeHelpers {
    /// Sets the shards that get the steps back.
    pub fn set_shards(&self, shards: &[Handle<Control>]) {
        let _ = self.shards.set(shards.to_vec());
    }

    /// Sends a leaf node to the shard for servers, which is the last one.
    pub(super) fn pass_on(&self, leaf: ServerSocket) {
        if let Some(shard) = self.shards.get().and_then(|all| all.last()) {
            // Sending fails only if the server has stopped.
            let _ = shard.send(Control::OpenLeaf(Box::new(leaf)));
        }
    }

    /// Runs a handshake step on a helper thread, which sends it back to `shard` as
    /// [`Control::HandshakeStep`]. Returns the step as `Err` if there are no helper threads.
    pub(super) fn run(&self, shard: usize, step: SlowStep) -> Result<(), SlowStep> {
        let Some(shard) = self.shards.get().and_then(|all| all.get(shard)) else {
            return Err(step);
        };
        let to_threads = self.to_threads.get_or_init(|| self.start());
        to_threads
            .send((shard.clone(), step))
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
