//! Clients that move to another server of a cluster when theirs ends in lame duck mode.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use async_nats::{Client, ConnectOptions, Event, RequestErrorKind};
use futures_util::StreamExt;
use futures_util::future::join_all;
use gnatsd_support::{
    Body, Case, Checker, Driver, Server, TIMEOUT, WatchId, both_drivers, heavy, long, wait_until,
};
use rustix::process::Signal;
use tokio::runtime::Runtime;

/// Delay between a client's reconnect attempts.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
/// Request timeout. It is needed because replies on a closed connection never arrive.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of shards per server.
const CORES: usize = 2;
/// Maximum deviation from a constant disconnect rate, as a fraction of all connections.
const DEVIATION_MAX: f64 = 0.2;

/// Shutdown events observed by a client: the lame duck notice and the disconnect.
#[derive(Debug, Default)]
struct Notices {
    is_told: AtomicBool,
    closed: OnceLock<Instant>,
}

/// Starts a cluster member with the given lame duck duration and grace period.
fn start(driver: Driver, seed: Option<&Server>, duration: Duration, grace: Duration) -> Server {
    let route = seed.map(|seed| format!("\"nats-route://{}\"", seed.route_address()));
    let conf = format!(
        "host: 127.0.0.1, lame_duck_duration: \"{duration:?}\", lame_duck_grace_period: \"{grace:?}\"\n\
         cluster {{ listen: \"127.0.0.1:-1\", routes: [{}] }}",
        route.unwrap_or_default()
    );
    Server::with(driver)
        .cores(CORES)
        .monitor()
        .conf(&conf)
        .start()
}

/// Starts two members, and waits until the first announces the second to its clients.
fn start_pair(driver: Driver, duration: Duration, grace: Duration) -> (Server, Server) {
    let first = start(driver, None, duration, grace);
    let second = start(driver, Some(&first), duration, grace);
    let address = second.address().to_string();
    wait_until(TIMEOUT, "the address of the second server", || {
        first.bare_client().info()["connect_urls"]
            .to_string()
            .contains(&address)
    });
    (first, second)
}

fn lock(checker: &Mutex<Checker>) -> MutexGuard<'_, Checker> {
    checker.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Connects a client that records lame duck and disconnect events in `notices`.
async fn connect(server: String, notices: Arc<Notices>) -> Client {
    let options = ConnectOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
    let options = options.reconnect_delay_callback(|_| RECONNECT_PAUSE);
    let options = options.event_callback(move |event| {
        match event {
            Event::LameDuckMode => notices.is_told.store(true, Ordering::Relaxed),
            Event::Disconnected => {
                notices.closed.get_or_init(Instant::now);
            }
            _ => {}
        }
        async {}
    });
    options.connect(server).await.expect("async-nats connects")
}

/// Connects `clients` clients to `server`. Returns their notices and their connections.
async fn connect_all(server: &Server, clients: u64) -> (Vec<Arc<Notices>>, Vec<Client>) {
    let notices: Vec<Arc<Notices>> = (0..clients).map(|_| Arc::default()).collect();
    let connecting = notices
        .iter()
        .map(|notices| connect(server.address().to_string(), Arc::clone(notices)));
    let connections = join_all(connecting).await;
    (notices, connections)
}

/// Publishes numbered messages at intervals of `pause` until `is_over` is set. Messages confirmed
/// by a server must be delivered; the rest are optional.
async fn publish(
    client: Client,
    publisher: u32,
    run: u64,
    checker: Arc<Mutex<Checker>>,
    watch: WatchId,
    pause: Duration,
    is_over: Arc<AtomicBool>,
) {
    let mut sequence = 0;
    while !is_over.load(Ordering::Relaxed) {
        let server = client.server_info().server_id;
        let body = Body {
            run,
            publisher,
            sequence,
        };
        let payload = body.encode(Body::BYTES_MIN).into();
        client.publish("moving", payload).await.expect("publish");
        // The server replies to this request after it has handled the message. A reply of the other
        // server says nothing about it.
        let reply = client.request("nobody.listens", "".into()).await;
        let is_confirmed = reply.is_err_and(|e| e.kind() == RequestErrorKind::NoResponders)
            && client.server_info().server_id == server;
        let range = sequence..sequence + 1;
        if is_confirmed {
            lock(&checker).must(watch, publisher, range);
        } else {
            lock(&checker).may(watch, publisher, range);
        }
        sequence += 1;
        tokio::time::sleep(pause).await;
    }
}

/// Checks that all clients were notified of lame duck mode and then disconnected at a constant rate
/// between `grace` and `duration`. Returns the time of the last disconnect.
fn check_times(
    notices: &[Arc<Notices>],
    begin: Instant,
    duration: Duration,
    grace: Duration,
) -> Duration {
    let is_told = |notices: &&Arc<Notices>| notices.is_told.load(Ordering::Relaxed);
    let told = notices.iter().filter(is_told).count();
    let closed = notices.iter().map(|notices| notices.closed.get());
    let mut times: Vec<Duration> = closed
        .map(|time| *time.expect("a closed connection") - begin)
        .collect();
    times.sort_unstable();
    let (first, last) = (times[0], times[times.len() - 1]);
    let window = (duration - grace).as_secs_f64();
    let deviation = (0..).zip(&times).map(|(number, time)| {
        let share = (time.as_secs_f64() - grace.as_secs_f64()) / window;
        let expected = (f64::from(number) + 0.5) / times.len() as f64;
        (share - expected).abs()
    });
    let deviation = deviation.fold(0.0, f64::max);
    println!(
        "E6 {told} of {} clients told, closed from {first:.2?} to {last:.2?}, {:.1} % from a constant rate",
        times.len(),
        100.0 * deviation
    );
    assert_eq!(told, times.len(), "clients that were told");
    assert!(deviation < DEVIATION_MAX, "closed after {times:.2?}");
    last
}

/// Waits until the server `first` has ended, and all `connections` are on `second`.
fn wait_for_move(first: &mut Server, second: &Server, connections: &[Client], duration: Duration) {
    assert_eq!(
        first.wait_exit(duration + TIMEOUT),
        Some(0),
        "{}",
        first.log()
    );
    let id = second.bare_client().info()["server_id"].clone();
    wait_until(TIMEOUT, "all clients on the second server", || {
        connections
            .iter()
            .all(|client| id == client.server_info().server_id)
    });
}

/// Subscribes at `server` and passes all messages to `checker`. Returns a function that waits for
/// the last ones.
fn collect(
    runtime: &Runtime,
    server: &Server,
    checker: &Arc<Mutex<Checker>>,
    watch: WatchId,
) -> impl FnOnce() {
    let collector = runtime.block_on(connect(server.address().to_string(), Arc::default()));
    let mut messages = runtime
        .block_on(collector.subscribe("moving"))
        .expect("subscribe");
    let collected = Arc::clone(checker);
    let collecting = runtime.spawn(async move {
        while let Some(message) = messages.next().await {
            lock(&collected).received(watch, 0, &message.payload);
        }
    });
    move || {
        // Messages from another shard arrive before the second reply.
        for _ in 0..2 {
            let reply = runtime.block_on(collector.request("nobody.listens", "".into()));
            reply.expect_err("nobody listens");
        }
        runtime.block_on(collector.drain()).expect("drain");
        runtime.block_on(collecting).expect("a collector");
    }
}

#[test]
fn e6_clients_move_without_a_loss() {
    both_drivers(|driver| {
        let _heavy = heavy();
        let clients = long(50, 1000);
        let (duration, grace) = long((3, 1), (20, 2));
        let (duration, grace) = (Duration::from_secs(duration), Duration::from_secs(grace));
        let (mut first, second) = start_pair(driver, duration, grace);

        let runtime = Runtime::new().expect("a runtime");
        let run = u64::from(first.pid());
        let mut checker = Checker::new(run);
        let watch = checker.watch("moving");
        let checker = Arc::new(Mutex::new(checker));
        let stop_collecting = collect(&runtime, &second, &checker, watch);
        first.wait_interest(&["moving"]);

        let (notices, connections) = runtime.block_on(connect_all(&first, clients));
        // All clients together publish 1000 messages per second.
        let pause = Duration::from_millis(clients);
        let is_over = Arc::new(AtomicBool::new(false));
        let publishing: Vec<_> = (0..)
            .zip(&connections)
            .map(|(number, client)| {
                let (checker, is_over) = (Arc::clone(&checker), Arc::clone(&is_over));
                let client = client.clone();
                runtime.spawn(publish(client, number, run, checker, watch, pause, is_over))
            })
            .collect();
        wait_until(TIMEOUT, "the first messages", || {
            lock(&checker).received_count() > clients
        });

        let begin = Instant::now();
        first.signal(Signal::USR2);
        wait_for_move(&mut first, &second, &connections, duration);
        let moved = lock(&checker).received_count();
        wait_until(TIMEOUT, "more messages", || {
            lock(&checker).received_count() > moved + clients
        });
        is_over.store(true, Ordering::Relaxed);
        for end in runtime.block_on(join_all(publishing)) {
            end.expect("a publisher");
        }
        stop_collecting();

        let worst = check_times(&notices, begin, duration, grace);
        let case = Case {
            id: "E6",
            driver,
            cores: CORES,
            inputs: clients,
            worst,
        };
        case.finish(&second, &lock(&checker).finish());
    });
}
