//! Keeps the moves of connections apart from the queries that ask several shards.
//!
//! A connection that moves between the answers of two shards would be in both, or in none.

use std::convert::Infallible;
use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, at, bounded, select};
use gnatsd_core::engine::Move;
use gnatsd_shards::Handle;

use super::control::Control;

/// Longest wait of a plan for the running queries, and then for the end of its halt.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct State {
    /// Number of running queries.
    queries: usize,
    /// Number of queries that wait for the present plan. They run before the next one.
    waiting_queries: usize,
    /// Whether a plan waits or runs. New queries wait meanwhile, so that they cannot starve it.
    has_plan: bool,
    /// Number of plans that have ended or were dropped.
    plans: u64,
}

/// Lock that many queries can hold, or the one thread that moves connections.
#[derive(Clone, Debug, Default)]
pub struct MoveLock(Arc<(Mutex<State>, Condvar)>);

/// Guard of a query. No connection starts to move while it exists.
#[derive(Debug)]
pub struct NoMoves<'a>(&'a MoveLock);

impl Drop for NoMoves<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.queries -= 1);
    }
}

impl MoveLock {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.0.1.notify_all();
    }

    /// Waits for the end of the present plan, which takes at most twice `WAIT_MAX`, and keeps all
    /// connections on their shards.
    pub fn prevent_moves(&self) -> NoMoves<'_> {
        let mut state = self.state();
        match state.has_plan {
            true => state.waiting_queries += 1,
            false => state.queries += 1,
        }
        let plans = state.plans;
        drop((self.0.1).wait_while(state, |it| it.has_plan && it.plans == plans));
        NoMoves(self)
    }

    /// Sends a plan to all `shards`, and waits for the end of its halt or until `stopped`
    /// disconnects. The plan is dropped if the running queries take longer than `WAIT_MAX`.
    pub fn run(&self, shards: &[Handle<Control>], moves: &Arc<[Move]>, stopped: &Receiver<()>) {
        self.without_queries(|| {
            let (running, ended) = bounded::<Infallible>(0);
            for shard in shards {
                let _ = shard.send(Control::Move(Arc::clone(moves)));
                let _ = shard.send(Control::AwaitMoves(running.clone()));
            }
            drop(running);
            select! {
                recv(ended) -> _ => {}
                recv(stopped) -> _ => {}
                recv(at(Instant::now() + WAIT_MAX)) -> _ => {}
            }
        });
    }

    fn without_queries(&self, work: impl FnOnce()) {
        let mut state = self.state();
        state.has_plan = true;
        let waited = (self.0.1).wait_timeout_while(state, WAIT_MAX, |it| it.queries > 0);
        if waited.is_ok_and(|(state, _)| state.queries == 0) {
            work();
        }
        self.change(|state| {
            state.queries += mem::take(&mut state.waiting_queries);
            (state.has_plan, state.plans) = (false, state.plans + 1);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn spin_until(lock: &MoveLock, is_done: impl Fn(&State) -> bool) {
        while !is_done(&lock.state()) {
            thread::yield_now();
        }
    }

    #[test]
    fn plan_runs_after_the_earlier_queries_and_before_the_later_ones() {
        let (lock, order) = (MoveLock::default(), Mutex::new(Vec::new()));
        let note = |name| order.lock().unwrap().push(name);
        thread::scope(|scope| {
            let earlier = lock.prevent_moves();
            scope.spawn(|| lock.without_queries(|| note("plan")));
            spin_until(&lock, |it| it.has_plan || it.plans > 0);
            scope.spawn(|| {
                let _later = lock.prevent_moves();
                note("later");
            });
            spin_until(&lock, |it| it.waiting_queries > 0 || it.plans > 0);
            note("earlier");
            drop(earlier);
        });
        assert_eq!(*order.lock().unwrap(), ["earlier", "plan", "later"]);
    }

    #[test]
    fn long_query_drops_the_plan_and_blocks_no_other_query() {
        let lock = MoveLock::default();
        let _long = lock.prevent_moves();
        lock.without_queries(|| panic!("connections move during a query"));
        drop(lock.prevent_moves());
    }
}
