//! Tests of the threads for password hashes.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use gnatsd_core::auth::{Refusal, User};

use super::waiting::JOBS_WAITING_MAX;
use super::worker::NICE;
use super::*;

/// Timeout long enough that no test should reach it.
const LONG: Duration = Duration::from_secs(60);

fn pool(workers: usize) -> HashPool {
    let mut pool = HashPool::new();
    pool.workers = workers;
    pool
}

/// Mock password check that calls a closure once. Any other thread that runs the check blocks until
/// it is cancelled.
struct Call(Mutex<Option<Box<dyn FnOnce() -> Login + Send>>>);

impl Work for Call {
    fn run(&self, pause: &mut dyn FnMut() -> Result<(), Cancelled>) -> Result<Login, Cancelled> {
        let call = self.0.lock().unwrap().take();
        if let Some(call) = call {
            return Ok(call());
        }
        loop {
            pause()?;
            thread::yield_now();
        }
    }
}

impl HashPool {
    /// Submits `work` as the login of a connected client. Each client has its own address.
    fn submit_work(
        &self,
        work: impl FnOnce() -> Login + Send + 'static,
        deadline: Instant,
        done: impl FnOnce(Login) + Send + 'static,
    ) {
        static ADDRESSES: AtomicU32 = AtomicU32::new(0x0a00_0000);
        let ip = Ipv4Addr::from_bits(ADDRESSES.fetch_add(1, Ordering::Relaxed));
        self.submit_job(Job {
            // The thread with normal priority helps only in the tests that want it.
            cpu_time: LONG,
            work: Arc::new(Call(Mutex::new(Some(Box::new(work))))),
            deadline,
            ip: ip.into(),
            login_id: None,
            client: Client::new(Instant::now(), || PeerState::Connected),
            done: Box::new(done),
        })
        .unwrap();
    }
}

fn refused(is_late: bool) -> Login {
    Login::Refused(Refusal {
        is_late,
        ..Refusal::default()
    })
}

fn granted(name: &str) -> Login {
    Login::Granted(Arc::new(User {
        name: name.into(),
        permissions: None,
        account: None,
        terms: None,
    }))
}

/// Keeps a worker busy until the returned sender is dropped. Returns when the worker has started
/// the job.
fn occupy(pool: &HashPool) -> Sender<()> {
    let (release, released) = channel::<()>();
    let (begin, begun) = channel();
    pool.submit_work(
        move || {
            begin.send(()).unwrap();
            let _ = released.recv();
            granted("occupier")
        },
        Instant::now() + LONG,
        |_| {},
    );
    begun.recv_timeout(LONG).unwrap();
    release
}

/// Submits a login with `number` as the user name, and sends the result to `answers`.
fn submit(pool: &HashPool, number: usize, deadline: Instant, answers: &Sender<(usize, Login)>) {
    let answers = answers.clone();
    pool.submit_work(
        move || granted(&number.to_string()),
        deadline,
        move |login| answers.send((number, login)).unwrap(),
    );
}

/// Collects login results until the channel closes, and returns them sorted by job number.
fn all(answers: &Receiver<(usize, Login)>) -> Vec<(usize, Login)> {
    let mut all: Vec<_> = std::iter::from_fn(|| answers.recv_timeout(LONG).ok()).collect();
    all.sort_by_key(|(number, _)| *number);
    all
}

#[test]
fn result_of_the_work_is_reported() {
    let pool = pool(2);
    let (send, answers) = channel();
    for number in 0..100 {
        submit(&pool, number, Instant::now() + LONG, &send);
    }
    drop(send);
    let expected: Vec<_> = (0..100).map(|n| (n, granted(&n.to_string()))).collect();
    assert_eq!(all(&answers), expected);
}

#[test]
fn no_thread_before_the_first_job() {
    let pool = pool(3);
    assert!(pool.events.lock().unwrap().is_none());
    drop(occupy(&pool));
    assert!(pool.events.lock().unwrap().is_some());
}

#[test]
fn number_of_waiting_jobs_is_limited() {
    let pool = pool(1);
    let release = occupy(&pool);
    let (send, answers) = channel();
    for number in 0..=JOBS_WAITING_MAX {
        submit(&pool, number, Instant::now() + LONG, &send);
    }
    let first = answers.recv_timeout(LONG).unwrap();
    assert_eq!(first, (JOBS_WAITING_MAX, refused(true)), "there is no room");
    drop((release, send));
    let numbers: Vec<_> = all(&answers).iter().map(|(number, _)| *number).collect();
    let expected: Vec<_> = (0..JOBS_WAITING_MAX).collect();
    assert_eq!(numbers, expected, "each answered once, and none besides");
}

/// Checks that expired jobs are refused even when all workers are busy, since a high-cost hash can
/// occupy a worker for days.
#[test]
fn late_jobs_are_refused_without_work() {
    let pool = pool(1);
    let release = occupy(&pool);
    let (send, answers) = channel();
    for number in 0..3 {
        submit(&pool, number, Instant::now(), &send);
        let answer = answers.recv_timeout(LONG).unwrap();
        assert_eq!(answer, (number, refused(true)));
    }
    submit(&pool, 3, Instant::now() + LONG, &send);
    assert!(answers.try_recv().is_err(), "the last is not late");
    drop((release, send));
    assert_eq!(all(&answers), [(3, granted("3"))]);
}

#[test]
fn newest_job_is_first_and_disconnected_clients_have_no_turn() {
    let pool = pool(1);
    let release = occupy(&pool);
    let (send, answers) = channel();
    for (number, peer_state) in [
        PeerState::HalfClosed,
        PeerState::Connected,
        PeerState::Disconnected,
        PeerState::Connected,
    ]
    .into_iter()
    .enumerate()
    {
        let answers = send.clone();
        let work = move || {
            assert_ne!(peer_state, PeerState::Disconnected);
            granted("x")
        };
        pool.submit_job(Job {
            cpu_time: LONG,
            work: Arc::new(Call(Mutex::new(Some(Box::new(work))))),
            deadline: Instant::now() + LONG,
            ip: Ipv4Addr::LOCALHOST.into(),
            login_id: None,
            client: Client::new(Instant::now(), move || peer_state),
            done: Box::new(move |login| answers.send((number, login)).unwrap()),
        })
        .unwrap();
    }
    drop((release, send));
    let answers: Vec<_> = std::iter::from_fn(|| answers.recv_timeout(LONG).ok()).collect();
    let expected = [3, 2, 1, 0].map(|number| match number {
        2 => (number, refused(true)),
        _ => (number, granted("x")),
    });
    assert_eq!(answers, expected);
}

#[test]
fn panics_do_not_end_threads() {
    let pool = pool(1);
    let (send, answers) = channel();
    let deadline = Instant::now() + LONG;
    let answer = send.clone();
    pool.submit_work(
        || panic!("simulated panic in the work"),
        deadline,
        move |login| answer.send((0, login)).unwrap(),
    );
    pool.submit_work(
        || granted("x"),
        deadline,
        |_| panic!("simulated panic in `done`"),
    );
    submit(&pool, 1, deadline, &send);
    drop(send);
    assert_eq!(all(&answers), [(0, refused(false)), (1, granted("1"))]);
}

#[test]
fn dropping_refuses_all_jobs() {
    let pool = pool(1);
    let (send, answers) = channel();
    let (begin, begun) = channel();
    let (release, released) = channel::<()>();
    let answer = send.clone();
    pool.submit_work(
        move || {
            begin.send(()).unwrap();
            let _ = released.recv();
            granted("x")
        },
        Instant::now() + LONG,
        move |login| answer.send((0, login)).unwrap(),
    );
    begun.recv_timeout(LONG).unwrap();
    submit(&pool, 1, Instant::now() + LONG, &send);
    drop((pool, send));
    assert_eq!(all(&answers), [(0, refused(true)), (1, refused(true))]);
    drop(release);
}

#[test]
fn can_be_dropped_by_its_own_thread() {
    let pool = pool(1);
    let (send, ended) = channel();
    let (give, given) = channel::<HashPool>();
    pool.submit_work(
        || granted("x"),
        Instant::now() + LONG,
        move |_| {
            drop(given.recv().unwrap());
            send.send(()).unwrap();
        },
    );
    give.send(pool).unwrap();
    ended.recv_timeout(LONG).unwrap();
}

#[test]
fn workers_have_low_priority_and_are_not_pinned() {
    let everywhere = rustix::thread::sched_getaffinity(None).unwrap();
    let before = rustix::process::getpriority_process(None).unwrap();
    let pool = pool(1);
    // The thread is pinned to one CPU before it submits the first job, like a shard.
    let mut here = CpuSet::new();
    let cpu = (0..CpuSet::MAX_CPU).find(|&cpu| everywhere.is_set(cpu));
    here.set(cpu.unwrap());
    thread::scope(|scope| {
        scope.spawn(|| {
            rustix::thread::sched_setaffinity(None, &here).unwrap();
            let (send, seen) = channel();
            pool.submit_work(
                move || {
                    let priority = rustix::process::getpriority_process(None);
                    let cpus = rustix::thread::sched_getaffinity(None);
                    send.send((priority, cpus)).unwrap();
                    granted("x")
                },
                Instant::now() + LONG,
                |_| {},
            );
            let (priority, cpus) = seen.recv_timeout(LONG).unwrap();
            assert_eq!(priority, Ok(NICE));
            assert_eq!(cpus, Ok(everywhere));
            assert_eq!(rustix::process::getpriority_process(None), Ok(before));
        });
    });
}

/// Mock password check that simulates starved workers by completing only on a normal-priority
/// thread.
struct Starving;

impl Work for Starving {
    fn run(&self, pause: &mut dyn FnMut() -> Result<(), Cancelled>) -> Result<Login, Cancelled> {
        while rustix::process::getpriority_process(None) == Ok(NICE) {
            pause()?;
            thread::yield_now();
        }
        Ok(granted("x"))
    }
}

#[test]
fn starved_workers_get_help() {
    for workers in [0, 1, 2] {
        let pool = pool(workers);
        let (send, answers) = channel();
        let held = Arc::new(());
        for number in 0..5 {
            let (answers, held) = (send.clone(), Arc::clone(&held));
            pool.submit_job(Job {
                cpu_time: Duration::ZERO,
                work: Arc::new(Starving),
                deadline: Instant::now() + LONG,
                ip: Ipv4Addr::LOCALHOST.into(),
                // This often holds a file descriptor, which is released before the work.
                login_id: None,
                client: Client::new(Instant::now(), move || {
                    let _ = &held;
                    PeerState::Connected
                }),
                done: Box::new(move |login| answers.send((number, login)).unwrap()),
            })
            .unwrap();
        }
        drop(send);
        let expected: Vec<_> = (0..5).map(|number| (number, granted("x"))).collect();
        assert_eq!(all(&answers), expected, "{workers} workers");
        assert_eq!(Arc::strong_count(&held), 1);
    }
}

/// Mock password check that counts its computations. It ends when the test opens it.
#[derive(Default)]
struct Counted {
    is_right: bool,
    is_open: AtomicBool,
    started: AtomicU32,
    is_accepted: AtomicBool,
}

impl Work for Counted {
    fn run(&self, pause: &mut dyn FnMut() -> Result<(), Cancelled>) -> Result<Login, Cancelled> {
        self.started.fetch_add(1, Ordering::Relaxed);
        while !self.is_open.load(Ordering::Relaxed) {
            pause()?;
            thread::yield_now();
        }
        self.is_accepted.store(self.is_right, Ordering::Relaxed);
        Ok(self.remembered().unwrap_or(refused(false)))
    }

    fn remembered(&self) -> Option<Login> {
        self.is_accepted
            .load(Ordering::Relaxed)
            .then(|| granted("x"))
    }
}

#[test]
fn equal_logins_share_a_hash_only_if_the_password_is_right() {
    for (workers, is_right) in [(0, true), (1, true), (3, true), (0, false), (3, false)] {
        let pool = pool(workers);
        let work = Arc::new(Counted {
            is_right,
            ..Counted::default()
        });
        // The followers of a right password exceed the limit of their address.
        let (logins, hashes, result) = match is_right {
            true => (500, 1, granted("x")),
            false => (20, 20, refused(false)),
        };
        let (send, answers) = channel();
        for number in 0..logins {
            let answers = send.clone();
            pool.submit_job(Job {
                cpu_time: LONG,
                login_id: Some(7),
                work: work.clone(),
                deadline: Instant::now() + LONG,
                ip: Ipv4Addr::LOCALHOST.into(),
                client: Client::new(Instant::now(), || PeerState::Connected),
                done: Box::new(move |login| answers.send((number, login)).unwrap()),
            })
            .unwrap();
        }
        // This job is refused at once, which shows that the others have arrived.
        submit(&pool, logins, Instant::now(), &send);
        assert_eq!(answers.recv_timeout(LONG), Ok((logins, refused(true))));
        work.is_open.store(true, Ordering::Relaxed);
        drop(send);
        let expected: Vec<_> = (0..logins).map(|n| (n, result.clone())).collect();
        assert_eq!(all(&answers), expected, "{workers} workers");
        assert_eq!(work.started.load(Ordering::Relaxed), hashes);
    }
}

#[test]
fn patient_client_is_served_after_the_usual_timeout() {
    let pool = pool(1);
    let since = Instant::now() - Duration::from_millis(1900);
    let (send, answer) = channel();
    pool.submit_job(Job {
        cpu_time: LONG,
        login_id: None,
        work: Arc::new(Call(Mutex::new(Some(Box::new(|| granted("x")))))),
        deadline: since + LONG,
        ip: Ipv4Addr::LOCALHOST.into(),
        client: Client::new(since, || PeerState::Connected),
        done: Box::new(move |login| send.send(login).unwrap()),
    })
    .unwrap();
    assert_eq!(answer.recv_timeout(LONG), Ok(granted("x")));
    assert!(since.elapsed() >= Duration::from_secs(2));
}
