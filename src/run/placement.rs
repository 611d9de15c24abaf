//! Thread that collects the samples of the shards and sends them the plans of the [`Policy`].

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, at, bounded, select};
use gnatsd_core::engine::Move;
use gnatsd_core::placement::{Policy, Sample};
use gnatsd_core::time::Time;
use gnatsd_edge::shard::control::{Control, FlowReport, started};
use gnatsd_edge::shard::move_lock::MoveLock;
use gnatsd_shards::Handle;
use log::debug;

use super::forced_moves;

/// Shortest time between two samples.
const WINDOW: Duration = Duration::from_millis(200);
/// Time after which a window is skipped if a shard has not answered.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// Running thread. Dropping this waits for its end, so that no plan reaches only some shards.
pub(super) struct PlacementThread {
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
    traffic: Receiver<()>,
}

impl PlacementThread {
    /// Starts the thread, unless there are fewer than two shards for clients. It sleeps until
    /// `traffic` says that a shard has something to show.
    ///
    /// # Errors
    /// Returns a message if the system refuses the thread.
    pub(super) fn start(
        shards: &[Handle<Control>],
        client_shards: usize,
        lock: &MoveLock,
        traffic: Receiver<()>,
    ) -> Result<Option<Self>, String> {
        if client_shards < 2 {
            return Ok(None);
        }
        let (stop, stopped) = bounded(0);
        let placer = Placer {
            shards: started(shards).to_vec(),
            lock: lock.clone(),
            traffic: traffic.clone(),
            stopped,
            policy: Policy::default(),
            readings: vec![(Time::ZERO, Duration::ZERO); client_shards],
        };
        let builder = thread::Builder::new().name("placement".to_owned());
        let thread = builder.spawn(move || match forced_moves::is_wanted() {
            true => forced_moves::run(&placer.shards, &placer.lock, &placer.stopped),
            false => placer.run(),
        });
        let thread = thread.map_err(|e| format!("cannot start the thread for moves: {e}"))?;
        let (stop, thread) = (Some(stop), Some(thread));
        Ok(Some(PlacementThread {
            stop,
            thread,
            traffic,
        }))
    }

    /// Waits for the end of the thread. Returns the channel for the start of the next one.
    pub(super) fn stop(self) -> Receiver<()> {
        self.traffic.clone()
    }
}

impl Drop for PlacementThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// State of the thread.
struct Placer {
    shards: Vec<Handle<Control>>,
    lock: MoveLock,
    traffic: Receiver<()>,
    /// Disconnects when the thread must end.
    stopped: Receiver<()>,
    policy: Policy,
    /// Time of the last report of each shard for clients, and how long it had slept until then.
    readings: Vec<(Time, Duration)>,
}

impl Placer {
    fn run(mut self) {
        // The shards may have signalled to an earlier thread, and do so again after a request.
        self.ask();
        let mut start = Instant::now();
        while self.wait_for_window(start) {
            let end = Instant::now();
            let length = end - std::mem::replace(&mut start, end);
            if let Some(samples) = self.ask() {
                let moves = self.policy.plan(&samples, length);
                if !moves.is_empty() {
                    debug!("{}", describe(&moves, &samples));
                    self.lock.run(&self.shards, &moves.into(), &self.stopped);
                }
            }
        }
    }

    /// Waits for traffic, and for the end of the window that began at `start`. Returns false if
    /// the server stops.
    fn wait_for_window(&self, start: Instant) -> bool {
        let has_traffic = select! {
            recv(self.traffic) -> signal => signal.is_ok(),
            recv(self.stopped) -> _ => false,
        };
        if !has_traffic
            || self.stopped.recv_deadline(start + WINDOW) != Err(RecvTimeoutError::Timeout)
        {
            return false;
        }
        // Each shard signals again after the next request.
        self.traffic.try_iter().for_each(drop);
        true
    }

    /// Takes the samples of the shards for clients. Returns `None` if one does not answer in time.
    fn ask(&mut self) -> Option<Vec<Sample>> {
        let request = |shard: &Handle<Control>| {
            let (to, answer) = bounded(1);
            // A shard that has ended drops the sender, which ends the wait below.
            shard.offer(Control::Flows(to));
            answer
        };
        let answers: Vec<_> = self.shards[..self.readings.len()]
            .iter()
            .map(request)
            .collect();
        let deadline = at(Instant::now() + ANSWER_TIME_MAX);
        let mut samples = Vec::new();
        for (answer, reading) in answers.iter().zip(&mut self.readings) {
            let report: FlowReport = select! {
                recv(answer) -> report => report.ok()?,
                recv(deadline) -> _ => return None,
                recv(self.stopped) -> _ => return None,
            };
            let before = std::mem::replace(reading, (report.at, report.parked));
            let (busy, flows) = (busy_share(before, *reading), report.flows);
            samples.push(Sample { busy, flows });
        }
        Some(samples)
    }
}

/// Returns the share of the time between two readings in which a shard did not sleep.
fn busy_share(before: (Time, Duration), after: (Time, Duration)) -> f64 {
    let elapsed = after.0.since(before.0);
    if elapsed.is_zero() {
        return 0.0;
    }
    let busy = elapsed.saturating_sub(after.1.saturating_sub(before.1));
    busy.div_duration_f64(elapsed)
}

/// Returns the log line for a plan.
fn describe(moves: &[Move], samples: &[Sample]) -> String {
    let percent = |sample: &Sample| format!("{:.0}%", sample.busy * 100.0);
    let step = |order: &Move| {
        format!(
            "cid:{} {}>{}",
            order.member.id, order.member.shard, order.to
        )
    };
    let busy: Vec<String> = samples.iter().map(percent).collect();
    let steps: Vec<String> = moves.iter().map(step).collect();
    format!(
        "Moving connections between shards (busy {}): {}",
        busy.join(" "),
        steps.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_share_is_the_time_awake_between_two_readings() {
        let millis = Duration::from_millis;
        let reading = |at, parked| (Time::ZERO + millis(at), millis(parked));
        assert_eq!(busy_share(reading(1000, 900), reading(1200, 1050)), 0.25);
        assert_eq!(busy_share(reading(1000, 900), reading(1200, 1101)), 0.0);
        assert_eq!(busy_share(reading(1000, 900), reading(1000, 900)), 0.0);
    }
}
