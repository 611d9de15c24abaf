//! Starts the shards and waits for them to stop.
//!
//! [`start`] selects the driver and returns after every shard has created its driver and its
//! service. A server therefore runs on all of its shards or on none.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};

use crate::lanes;
use crate::placement::{self, Plan};
use crate::probe::{self, Refusal};
use crate::run_loop::Inbox;
use crate::shard::{Report, ShardThread, panic_message};
use crate::spin::Spinning;
use crate::wake::Wake;
use crate::{
    Config, DriverChoice, DriverKind, Handle, Lanes, Service, ShardFailure, ShardId, StartError,
};

/// Timeout for each step of shard startup.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// Handle to the running shards, returned by [`start`].
#[derive(Debug)]
pub struct Runtime<C> {
    driver: DriverKind,
    warnings: Vec<String>,
    handles: Vec<Handle<C>>,
    failures: Receiver<ShardFailure>,
    reports: Receiver<(ShardId, Report)>,
    threads: Vec<JoinHandle<()>>,
    /// The lock only keeps the runtime `Sync`.
    spare: Mutex<Option<Unstarted>>,
}

/// Shard that has its lanes and its handle, but no thread yet.
struct Unstarted {
    name: String,
    run: Box<dyn FnOnce() + Send>,
    permit: Sender<()>,
    reports: Sender<(ShardId, Report)>,
}

impl fmt::Debug for Unstarted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Starts `config.shards` threads. Each creates a driver and calls `make` to build its service.
///
/// `make` receives the shard's ID and its queues to the other shards.
///
/// # Errors
/// Returns a [`StartError`] if any shard cannot start. All others are stopped in that case.
///
/// # Panics
/// Panics if a [`LaneConfig`](crate::LaneConfig) would not wake up its receiver before the lane is
/// more than half full.
pub fn start<S, F>(config: Config, make: F) -> Result<Runtime<S::Control>, StartError>
where
    S: Service,
    F: Fn(ShardId, Lanes<S::Batch>) -> S + Send + Sync + 'static,
{
    start_with_spare(config, false, make)
}

/// Works like [`start`]. If `has_spare` is set, one more shard gets lanes and a handle. It has no
/// thread before [`Runtime::start_spare`], and is never pinned.
///
/// # Errors
/// Fails like [`start`].
pub fn start_with_spare<S, F>(
    config: Config,
    has_spare: bool,
    make: F,
) -> Result<Runtime<S::Control>, StartError>
where
    S: Service,
    F: Fn(ShardId, Lanes<S::Batch>) -> S + Send + Sync + 'static,
{
    if config.shards == 0 || config.shards > usize::from(u16::MAX) - usize::from(has_spare) {
        return Err(StartError::ShardCount(config.shards));
    }
    let make = Arc::new(make);
    let mut refusal = None;
    if config.driver != DriverChoice::Epoll {
        match try_uring(&config, has_spare, &make)? {
            Ok(runtime) => return Ok(runtime),
            Err(why) if config.driver == DriverChoice::Uring => {
                return Err(StartError::Uring(why.to_string()));
            }
            Err(why) => refusal = Some(format!("{why}; running on the epoll driver")),
        }
    }
    match launch(&config, has_spare, DriverKind::Epoll, &make) {
        Ok(mut runtime) => {
            runtime.warnings.splice(0..0, refusal);
            Ok(runtime)
        }
        Err(LaunchError::Driver { shard, message }) => Err(StartError::Epoll { shard, message }),
        Err(LaunchError::Final(error)) => Err(error),
    }
}

/// Tries to start the shards with the io_uring driver.
///
/// An inner error means that io_uring is unavailable and the caller may fall back to epoll. An
/// outer error is fatal.
fn try_uring<S, F>(
    config: &Config,
    has_spare: bool,
    make: &Arc<F>,
) -> Result<Result<Runtime<S::Control>, Refusal>, StartError>
where
    S: Service,
    F: Fn(ShardId, Lanes<S::Batch>) -> S + Send + Sync + 'static,
{
    if let Err(refusal) = probe::check_uring() {
        return Ok(Err(refusal));
    }
    match launch(config, has_spare, DriverKind::Uring, make) {
        Ok(runtime) => Ok(Ok(runtime)),
        // The limit of locked memory can suffice for one executor and not for all of them.
        Err(LaunchError::Driver { message, .. }) => Ok(Err(probe::executor_refusal(message))),
        Err(LaunchError::Final(error)) => Err(error),
    }
}

/// Starts the shards with the given I/O driver. If any shard fails to start, all are stopped.
fn launch<S, F>(
    config: &Config,
    has_spare: bool,
    kind: DriverKind,
    make: &Arc<F>,
) -> Result<Runtime<S::Control>, LaunchError>
where
    S: Service,
    F: Fn(ShardId, Lanes<S::Batch>) -> S + Send + Sync + 'static,
{
    let mut launch = Launch::new::<S, F>(config, has_spare, kind, make)?;
    match launch.run_start_steps() {
        Ok(()) => Ok(launch.runtime),
        Err(launch_error) => {
            launch.abort(&launch_error);
            Err(launch_error)
        }
    }
}

/// Error from an attempt to start the shards with a particular I/O driver.
#[derive(Debug)]
enum LaunchError {
    /// A shard could not create its I/O driver. Falling back to a different driver may succeed.
    Driver { shard: ShardId, message: String },
    /// Startup failed for a reason unrelated to the I/O driver.
    Final(StartError),
}

impl From<StartError> for LaunchError {
    fn from(error: StartError) -> Self {
        Self::Final(error)
    }
}

/// Tracks the shard threads during startup.
struct Launch<C> {
    runtime: Runtime<C>,
    /// Channels used to tell each shard to proceed to its next startup step.
    ///
    /// Dropping them stops any shards that are still waiting.
    permits: Vec<Sender<()>>,
}

impl<C: Send + 'static> Launch<C> {
    fn new<S, F>(
        config: &Config,
        has_spare: bool,
        kind: DriverKind,
        make: &Arc<F>,
    ) -> Result<Self, StartError>
    where
        S: Service<Control = C>,
        F: Fn(ShardId, Lanes<S::Batch>) -> S + Send + Sync + 'static,
    {
        let cpus = placement::allowed_cpus();
        let plan = Plan::new(config.shards, config.pin, &cpus);
        let wakes: Arc<[_]> = (0..config.shards + usize::from(has_spare))
            .map(|_| Wake::new().map(Arc::new))
            .collect::<Result<_, _>>()
            .map_err(StartError::Resources)?;
        let mesh = lanes::mesh(&wakes, &config.lanes);
        let (report_sender, reports) = unbounded();
        let (failure_sender, failures) = unbounded();
        let mut launch = Self {
            runtime: Runtime {
                driver: kind,
                warnings: plan.warning.into_iter().collect(),
                handles: Vec::new(),
                failures,
                reports,
                threads: Vec::new(),
                spare: Mutex::default(),
            },
            permits: Vec::new(),
        };
        for ((number, cpu), (wake, lanes)) in (0_u16..)
            .zip(plan.cpus.into_iter().chain([None]))
            .zip(wakes.iter().cloned().zip(mesh))
        {
            let id = ShardId(number);
            let (control_sender, control) = unbounded();
            let (permit_sender, permits) = unbounded();
            let shard_thread = ShardThread {
                id,
                kind,
                cpu,
                spinning: Spinning::new(Arc::clone(&wakes), cpus.len()),
                inbox: Inbox {
                    control,
                    wake: Arc::clone(&wake),
                },
                lanes,
                make: Arc::clone(make),
                reports: report_sender.clone(),
                permits,
                failures: failure_sender.clone(),
            };
            let shard = Unstarted {
                name: format!("{}-{number}", config.thread_name),
                run: Box::new(move || shard_thread.run()),
                permit: permit_sender,
                reports: report_sender.clone(),
            };
            launch.add(
                shard,
                Handle::new(id, control_sender, wake),
                id.index() == config.shards,
            )?;
        }
        Ok(launch)
    }

    fn add(
        &mut self,
        shard: Unstarted,
        handle: Handle<C>,
        is_spare: bool,
    ) -> Result<(), StartError> {
        if is_spare {
            handle.set_started(false);
            self.runtime.spare = Mutex::new(Some(shard));
        } else {
            let thread = thread::Builder::new().name(shard.name).spawn(shard.run);
            self.runtime
                .threads
                .push(thread.map_err(StartError::Resources)?);
            self.permits.push(shard.permit);
        }
        self.runtime.handles.push(handle);
        Ok(())
    }

    /// Runs the startup steps: create all drivers, build all services, start all loops.
    ///
    /// Each step begins after every shard has finished the previous one.
    fn run_start_steps(&mut self) -> Result<(), LaunchError> {
        self.await_drivers()?;
        self.permit();
        self.await_reports(|_, report| matches!(report, Report::Ready))?;
        self.permit();
        Ok(())
    }

    fn abort(self, launch_error: &LaunchError) {
        drop(self.permits);
        // A shard that has not answered may never end. All others stop because their permits are
        // gone. They must release their resources, such as locked memory, before another driver is
        // tried.
        if !matches!(
            launch_error,
            LaunchError::Final(StartError::TimedOut { .. })
        ) {
            for thread in self.runtime.threads {
                let _ = thread.join();
            }
        }
    }

    /// Waits until every shard has created its driver.
    fn await_drivers(&mut self) -> Result<(), LaunchError> {
        let mut failed = None;
        let mut pin_refusal = None;
        self.await_reports(|shard, report| {
            let Report::DriverBuilt { driver, pin } = report else {
                return false;
            };
            if let Err(error) = pin {
                pin_refusal.get_or_insert_with(|| placement::refused_warning(&error));
            }
            if let Err(message) = driver {
                failed.get_or_insert(LaunchError::Driver { shard, message });
            }
            true
        })?;
        self.runtime.warnings.extend(pin_refusal);
        failed.map_or(Ok(()), Err)
    }

    fn permit(&self) {
        for permit in &self.permits {
            // An error means that the shard has ended. It has already reported that.
            let _ = permit.send(());
        }
    }

    /// Waits until every shard has sent a startup report that satisfies `accepts`.
    fn await_reports(
        &mut self,
        mut accepts: impl FnMut(ShardId, Report) -> bool,
    ) -> Result<(), StartError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        let mut missing = vec![true; self.permits.len()];
        while let Some(first) = missing.iter().position(|&is_missing| is_missing) {
            let Ok((shard, report)) = self.runtime.reports.recv_deadline(deadline) else {
                return Err(StartError::TimedOut {
                    shard: self.runtime.handles[first].id(),
                    seconds: STEP_TIMEOUT.as_secs(),
                });
            };
            if let Report::Ended(Err(failure)) = report {
                return Err(StartError::Service(failure));
            }
            if accepts(shard, report) {
                missing[shard.index()] = false;
            }
        }
        Ok(())
    }
}

impl<C> Runtime<C> {
    /// Returns the I/O driver that the shards run on.
    pub fn driver(&self) -> DriverKind {
        self.driver
    }

    /// Returns the warnings produced during startup, one line each.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the handles of all shards, ordered by shard number. A spare shard is the last.
    pub fn handles(&self) -> &[Handle<C>] {
        &self.handles
    }

    /// Starts the spare shard, and waits until it runs.
    ///
    /// # Errors
    /// Returns the reason if it cannot start, or if there is none. It is tried only once.
    pub fn start_spare(&mut self) -> Result<(), String> {
        let spare = self.spare.get_mut().ok().and_then(Option::take);
        let Unstarted {
            name,
            run,
            permit,
            reports,
        } = spare.ok_or("no spare shard is left")?;
        let thread = thread::Builder::new()
            .name(name)
            .spawn(run)
            .map_err(|it| it.to_string())?;
        let handle = &self.handles[self.threads.len()];
        self.threads.push(thread);
        let mut ends = Vec::new();
        let result = loop {
            match self.reports.recv_timeout(STEP_TIMEOUT) {
                Ok((
                    _,
                    Report::DriverBuilt {
                        driver: Err(reason),
                        ..
                    },
                )) => break Err(reason),
                Ok((_, Report::DriverBuilt { .. })) => drop(permit.send(())),
                Ok((_, Report::Ready)) => {
                    handle.set_started(true);
                    break permit.send(()).map_err(|it| it.to_string());
                }
                Ok(end) => ends.push(end),
                Err(_) => break Err("the shard does not answer".into()),
            }
        };
        // These are for `join`.
        for end in ends {
            let _ = reports.send(end);
        }
        result
    }

    /// Returns the channel on which shard failures are reported.
    ///
    /// The application should watch this channel and exit if a shard fails.
    pub fn failures(&self) -> &Receiver<ShardFailure> {
        &self.failures
    }

    /// Waits up to `timeout` for all shards to stop. Returns `false` on timeout.
    pub fn wait_for_stop(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut running = self.threads.len();
        while running > 0 {
            match self.reports.recv_deadline(deadline) {
                Ok((_, Report::Ended(_))) => running -= 1,
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => return false,
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        true
    }

    /// Waits until every shard has stopped. A shard stops when its service returns
    /// [`Next::Stop`](crate::Next::Stop).
    ///
    /// # Errors
    /// Returns the first failure immediately. The other shards may still be running, and nothing
    /// stops them.
    pub fn join(self) -> Result<(), ShardFailure> {
        drop(self.spare);
        let mut running = self.threads.len();
        while running > 0 {
            match self.reports.recv() {
                Ok((_, Report::Ended(end))) => {
                    end?;
                    running -= 1;
                }
                Ok(_) => {}
                // A shard reports its end before its thread ends. If it could not, joining the
                // thread returns the panic.
                Err(_) => break,
            }
        }
        for (handle, thread) in self.handles.iter().zip(self.threads) {
            thread.join().map_err(|panic| ShardFailure {
                shard: handle.id(),
                message: panic_message(&*panic),
            })?;
        }
        Ok(())
    }
}
