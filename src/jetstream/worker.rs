//! The stream thread, which feeds the streams with their input and carries out their output.
//!
//! The thread parks when it is idle, and each sender unparks it. This costs no system call while
//! there is work.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{io, mem, thread};

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_shards::Handle;
use gnatsd_streams::Streams;
use gnatsd_streams::interface::{Input, Nanos, Options, Output, Phase, Setup};

use super::disk::RealDisk;
use super::gauges::FreeSpace;
use super::handle::{ReportQuery, StreamsHandle};
use super::pool::DiskPool;
use crate::shard::control::Control;
use crate::shard::links::{LinkControl, LinkPort, WaitingBytes};

/// Starts the stream thread. The channel gets each new phase, and disconnects when the thread ends.
pub(super) fn spawn(
    disk: &Arc<RealDisk>,
    options: Options,
    server_name: &str,
    shard: &Handle<Control>,
) -> io::Result<(StreamsHandle, Receiver<Phase>)> {
    let (to_inputs, inputs) = unbounded();
    let (to_queries, queries) = unbounded();
    let (to_main, phases) = unbounded();
    let setup = Setup {
        disk: disk.clone(),
        // The keys of the hasher are random bytes of the system.
        seed: [0, 1, 2, 3].map(|at| RandomState::new().hash_one(at)),
        server_name: server_name.to_owned(),
        size_divisor: 1,
        mutant: None,
    };
    let worker = Worker {
        inputs,
        queries,
        phases: to_main,
        shard: shard.clone(),
        waiting: WaitingBytes::default(),
        pool: DiskPool::new(disk.clone()),
    };
    let jobs = Arc::clone(worker.pool.times());
    let space = FreeSpace::start(disk.clone())?;
    let (from_shard, first_options) = (to_inputs.clone(), options.clone());
    let thread = thread::Builder::new()
        .name("streams".to_owned())
        .spawn(move || {
            let port = LinkPort::new(from_shard, thread::current(), worker.waiting.clone());
            worker.send(LinkControl::Start(port));
            worker.run(&mut Streams::new(setup, first_options));
        })?;
    let handle = StreamsHandle::new(
        (to_inputs, to_queries),
        thread.thread().clone(),
        Arc::clone(disk),
        jobs,
        space,
        options,
    );
    Ok((handle, phases))
}

struct Worker {
    /// Input from shard 0, whose bytes `waiting` limits, and from the main thread.
    inputs: Receiver<Input>,
    /// Requests for reports, whose number the handle limits.
    queries: Receiver<ReportQuery>,
    phases: Sender<Phase>,
    shard: Handle<Control>,
    waiting: WaitingBytes,
    pool: DiskPool,
}

impl Worker {
    fn run(mut self, streams: &mut Streams) {
        let (mut input, mut output) = (Vec::new(), Output::default());
        let (mut clock, mut phase) = (WallClock::new(), Phase::Loading);
        let mut query: Option<ReportQuery> = None;
        loop {
            let bytes = input.iter().map(WaitingBytes::of).sum();
            streams.step(clock.now(), &mut input, &mut output);
            if self.waiting.release(bytes) | !output.links.is_empty() {
                self.send(LinkControl::Commands(mem::take(&mut output.links)));
            }
            self.pool.run(&mut output.jobs);
            if mem::replace(&mut phase, streams.phase()) != phase {
                let _ = self.phases.send(phase);
            }
            if phase == Phase::Stopped {
                return;
            }
            if let Some((request, to)) = query {
                let _ = to.try_send(streams.report(&request));
            }
            query = self.wait(&mut clock, output.wake_at.take(), &mut input);
        }
    }

    /// Collects the input of the next step, and waits for some until `wake_at`. Returns a request
    /// for a report, which is answered after that step. It thus sees all earlier input.
    fn wait(
        &mut self,
        clock: &mut WallClock,
        wake_at: Option<Nanos>,
        input: &mut Vec<Input>,
    ) -> Option<ReportQuery> {
        loop {
            let query = self.queries.try_recv().ok();
            self.pool.take_results(input);
            input.extend(self.inputs.try_iter());
            if query.is_some() || !input.is_empty() {
                return query;
            }
            match wake_at.map(|at| at.saturating_sub(clock.now())) {
                Some(..=0) => return None,
                Some(nanos) => thread::park_timeout(Duration::from_nanos(nanos.unsigned_abs())),
                None => thread::park(),
            }
        }
    }

    fn send(&self, message: LinkControl) {
        // Sending fails if the shard has stopped, and then the links are gone.
        let _ = self.shard.send(Control::Links(message));
    }
}

/// Time of day that never goes back. If the system's clock is set back, this one runs on at 15/16
/// of the speed until they meet, so that timeouts still expire.
struct WallClock {
    last: Duration,
    read_at: Instant,
}

impl WallClock {
    fn new() -> Self {
        WallClock {
            last: Duration::ZERO,
            read_at: Instant::now(),
        }
    }

    fn now(&mut self) -> Nanos {
        let system = UNIX_EPOCH.elapsed().unwrap_or_default();
        Nanos::try_from(self.advance(system, Instant::now()).as_nanos()).unwrap_or(Nanos::MAX)
    }

    fn advance(&mut self, system: Duration, now: Instant) -> Duration {
        let passed = now - mem::replace(&mut self.read_at, now);
        self.last = system.max(self.last + passed - passed / 16);
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_runs_on_after_a_step_back_and_meets_the_system_again() {
        let (mut clock, seconds) = (WallClock::new(), Duration::from_secs);
        let start = clock.read_at;
        let times = [(1000, 0), (996, 16), (1620, 640), (5000, 641)]
            .map(|(system, passed)| clock.advance(seconds(system), start + seconds(passed)));
        assert_eq!(times, [1000, 1015, 1620, 5000].map(seconds));
    }
}
