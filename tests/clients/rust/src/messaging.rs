//! Messages, requests and reconnects with async-nats.
//!
//! The largest test sends a million messages of all kinds over several connections. The others
//! cover features that every client uses. Tests with literal protocol text are in `tests/it`.

use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_nats::{Client, ConnectOptions, HeaderMap, Message, RequestErrorKind, Subscriber};
use futures_util::StreamExt;
use futures_util::future::join_all;
use gnatsd_support::{
    Body, Checker, Driver, Server, TIMEOUT, WatchId, both_drivers, heavy, long, on_shards,
    reserve_port,
};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::block_on;

/// Timeout for any expected event.
const LIMIT: Duration = TIMEOUT;

async fn connect(address: SocketAddr) -> Client {
    ConnectOptions::new()
        .connection_timeout(LIMIT)
        .request_timeout(Some(LIMIT))
        .connect(address.to_string())
        .await
        .expect("async-nats connects")
}

/// Awaits a future with a timeout.
///
/// # Panics
/// Panics with the text `what` if this takes longer than [`LIMIT`].
async fn with_timeout<F: Future>(what: &str, future: F) -> F::Output {
    timeout(LIMIT, future)
        .await
        .unwrap_or_else(|_| panic!("not within {LIMIT:?}: {what}"))
}

/// Waits until the server has processed everything that `client` has sent.
///
/// It sends a request without a responder, which the server answers in order. `Client::flush` only
/// waits until the data is written to the socket.
async fn wait_until_processed(client: &Client) {
    let answer = with_timeout("no responders", client.request("nobody.listens", "".into())).await;
    let kind = answer
        .expect_err("nobody listens, so nobody answers")
        .kind();
    assert_eq!(kind, RequestErrorKind::NoResponders);
}

async fn next_message(subscriber: &mut Subscriber) -> Message {
    with_timeout("a message", subscriber.next())
        .await
        .expect("a living subscription")
}

/// Total number of messages in the load test, including requests and replies.
const MESSAGES: u64 = 1_000_000;
/// Reduced message count for multi-shard servers, used except in soak runs.
const MESSAGES_SHORT: u64 = 200_000;
/// Number of publisher connections.
const PUBLISHERS: u32 = 4;
/// Number of tasks that send requests. Each has one request in flight.
const REQUESTERS: u32 = 48;
/// Divisor applied to the total message count to get the number of requests per requester.
const MESSAGES_PER_REQUEST: u64 = 2000;
/// Number of consecutive messages of the same [`Kind`].
const BLOCK_MESSAGES: u64 = 64;
/// Maximum number of deliveries in flight. It is far below the number at which async-nats drops
/// messages.
const IN_FLIGHT_MAX: usize = 16 * 1024;
/// Name of the header that carries the hex-encoded test body in messages without a payload.
const BODY_HEADER: &str = "Body";
/// Name of the header that carries the message's sequence number.
const SEQUENCE_HEADER: &str = "Sequence";

/// Kind of a published message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Message for plain (non-queue) subscriptions.
    Plain,
    /// Message with headers. Half of these messages have no payload.
    Headed,
    /// Message for a queue group.
    Work,
}

impl Kind {
    fn of(sequence: u64) -> Self {
        match sequence / BLOCK_MESSAGES % 8 {
            3 => Kind::Headed,
            1 | 4 | 6 => Kind::Work,
            _ => Kind::Plain,
        }
    }

    fn word(self) -> &'static str {
        match self {
            Kind::Plain => "plain",
            Kind::Headed => "headed",
            Kind::Work => "work",
        }
    }

    /// Number of deliveries per message: one to the catch-all subscription and one to the
    /// subscription for its kind.
    const COPIES: u32 = 2;
}

/// Returns a payload size in bytes. Most sizes are small, and the largest is 64 KiB.
fn payload_bytes(random: u64) -> usize {
    let within = |min: usize, max: usize| {
        let place = usize::try_from(random >> 16).unwrap_or(0) % (max - min + 1);
        min + place
    };
    match random % 1000 {
        0 => within(8 * 1024, 64 * 1024),
        1..30 => within(256, 4 * 1024),
        30..300 => within(64, 256),
        _ => within(Body::BYTES_MIN, 64),
    }
}

/// Derives a deterministic pseudorandom number from the arguments, using the SplitMix64 mixing
/// function.
fn pseudo_random(publisher: u32, sequence: u64) -> u64 {
    let mut z = (u64::from(publisher) << 40 ^ sequence).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len() / 2)
        .map_while(|at| u8::from_str_radix(text.get(2 * at..2 * at + 2)?, 16).ok())
        .collect()
}

/// Shared state of all tasks in [`main_job`].
struct Job {
    run: u64,
    /// Number of requests per requester.
    requests_each: u64,
    /// Number of messages per publisher.
    messages_each: u64,
    checker: Mutex<Checker>,
    /// Limits the number of in-flight deliveries, at one permit each.
    delivery_permits: Semaphore,
    bytes: AtomicU64,
    wrong_headers: AtomicU64,
}

impl Job {
    fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks a received message.
    fn check_delivery(&self, watch: WatchId, member: usize, message: &Message) {
        let headers = message.headers.as_ref();
        let value = |name| headers.and_then(|headers| Some(headers.get(name)?.as_str()));
        let body_header = value(BODY_HEADER).map(from_hex);
        let body = match &body_header {
            Some(body) if message.payload.is_empty() => body.as_slice(),
            _ => &message.payload,
        };
        let words: Vec<&str> = message.subject.split('.').collect();
        let is_right = Body::decode(body).is_some_and(|body| {
            let sequence = body.sequence.to_string();
            let is_headed = words.get(2) == Some(&Kind::Headed.word());
            words[1] == body.publisher.to_string()
                && value(SEQUENCE_HEADER) == is_headed.then_some(sequence.as_str())
        });
        if !is_right {
            self.wrong_headers.fetch_add(1, Ordering::Relaxed);
        }
        self.bytes
            .fetch_add(message.payload.len() as u64, Ordering::Relaxed);
        self.checker().received(watch, member, body);
    }

    /// Spawns a task that verifies every message `subscriber` receives.
    fn watch(
        self: &Arc<Self>,
        watch: WatchId,
        member: usize,
        mut subscriber: Subscriber,
    ) -> JoinHandle<()> {
        let job = Arc::clone(self);
        tokio::spawn(async move {
            while let Some(message) = subscriber.next().await {
                job.check_delivery(watch, member, &message);
                job.delivery_permits.add_permits(1);
            }
        })
    }

    /// Runs one publisher and returns how many messages it sent. This is less than `messages_each`
    /// only if deliveries stall.
    async fn publish(self: Arc<Self>, publisher: u32, client: Client) -> u64 {
        for sequence in 0..self.messages_each {
            let permits = timeout(LIMIT, self.delivery_permits.acquire_many(Kind::COPIES)).await;
            let Ok(Ok(permits)) = permits else {
                return sequence;
            };
            permits.forget();
            let random = pseudo_random(publisher, sequence);
            let kind = Kind::of(sequence);
            let subject = format!("job.{publisher}.{}.{}", kind.word(), random % 16);
            let body = Body {
                run: self.run,
                publisher,
                sequence,
            };
            let bytes = payload_bytes(random);
            if kind != Kind::Headed {
                let sent = client.publish(subject, body.encode(bytes).into()).await;
                sent.expect("publish");
                continue;
            }
            let mut headers = HeaderMap::new();
            headers.insert(SEQUENCE_HEADER, sequence.to_string().as_str());
            let is_empty = random & 1 << 40 == 0;
            let payload = if is_empty {
                let body_header = to_hex(&body.encode(Body::BYTES_MIN));
                headers.insert(BODY_HEADER, body_header.as_str());
                Vec::new()
            } else {
                body.encode(bytes)
            };
            let sent = client
                .publish_with_headers(subject, headers, payload.into())
                .await;
            sent.expect("publish with headers");
        }
        // `flush` can return before the write, and a dropped client discards its buffer.
        wait_until_processed(&client).await;
        self.messages_each
    }

    /// Sends requests sequentially and checks that each reply echoes the request payload.
    async fn send_requests(self: Arc<Self>, number: u32, replies: WatchId, client: Client) {
        let publisher = PUBLISHERS + number;
        for sequence in 0..self.requests_each {
            let body = Body {
                run: self.run,
                publisher,
                sequence,
            };
            let payload = body.encode(payload_bytes(pseudo_random(publisher, sequence)));
            let reply = client.request(format!("ask.{publisher}"), payload.clone().into());
            let reply = with_timeout("a reply", reply).await.expect("a reply");
            let is_own_payload = reply.payload == payload;
            let bytes: &[u8] = if is_own_payload {
                &reply.payload
            } else {
                b"another's"
            };
            self.checker().received(replies, 0, bytes);
        }
    }

    /// Echoes each request's payload until the subscription ends.
    fn reply_to_requests(
        self: &Arc<Self>,
        watch: WatchId,
        member: usize,
        client: Client,
        mut subscriber: Subscriber,
    ) -> JoinHandle<()> {
        let job = Arc::clone(self);
        tokio::spawn(async move {
            while let Some(message) = subscriber.next().await {
                job.check_delivery(watch, member, &message);
                let reply = message.reply.expect("a request has a reply subject");
                client.publish(reply, message.payload).await.expect("reply");
            }
        })
    }
}

/// Sends and checks `messages` messages. About 1 in 20 of them is a request or a reply.
async fn main_job(server: &Server, case: &str, messages: u64) {
    let address = server.address();
    let run = u64::from(server.pid());
    let mut checker = Checker::new(run);
    let everything = checker.watch("job.>");
    let one_subject = checker.watch("job.0.plain.3");
    let kinds: HashMap<&str, WatchId> = [Kind::Plain, Kind::Headed, Kind::Work]
        .map(|kind| (kind.word(), checker.watch(kind.word())))
        .into();
    let requests_seen = checker.watch("requests");
    let replies = checker.watch("replies");
    let requests_each = messages / MESSAGES_PER_REQUEST;
    let requests = u64::from(REQUESTERS) * requests_each;
    let job = Arc::new(Job {
        run,
        requests_each,
        messages_each: (messages - 2 * requests) / u64::from(PUBLISHERS),
        checker: Mutex::new(checker),
        delivery_permits: Semaphore::new(IN_FLIGHT_MAX),
        bytes: AtomicU64::new(0),
        wrong_headers: AtomicU64::new(0),
    });

    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(connect(address).await);
    }
    let mut tasks = Vec::new();
    let plain = [
        (0, "job.>", everything),
        (1, "job.*.plain.*", kinds["plain"]),
        (2, "job.*.headed.>", kinds["headed"]),
    ];
    for (at, subject, watch) in plain {
        let subscriber = clients[at].subscribe(subject).await.expect("subscribe");
        tasks.push(job.watch(watch, 0, subscriber));
    }
    // These patterns form one queue group, so each message must arrive only once.
    let work = [
        "job.*.work.*",
        "job.*.work.>",
        "job.*.work.*",
        "job.*.work.>",
    ];
    for (member, subject) in work.into_iter().enumerate() {
        let client = &clients[1 + member % 3];
        let queue = client.queue_subscribe(subject, "workers".to_owned());
        tasks.push(job.watch(kinds["work"], member, queue.await.expect("subscribe")));
    }
    for member in 0..3 {
        let client = &clients[1 + member];
        let queue = client.queue_subscribe("ask.*", "answers".to_owned());
        let subscriber = queue.await.expect("subscribe");
        tasks.push(job.reply_to_requests(requests_seen, member, client.clone(), subscriber));
    }
    let literal = clients[3].subscribe("job.0.plain.3").await;
    // This subscription releases no permits, because [`Kind::COPIES`] does not include it.
    let literal = {
        let (job, mut literal) = (Arc::clone(&job), literal.expect("subscribe"));
        tokio::spawn(async move {
            while let Some(message) = literal.next().await {
                job.check_delivery(one_subject, 0, &message);
            }
        })
    };
    tasks.push(literal);
    for client in &clients {
        wait_until_processed(client).await;
    }

    let begin = Instant::now();
    let mut publishing = Vec::new();
    for publisher in 0..PUBLISHERS {
        let client = connect(address).await;
        publishing.push(tokio::spawn(Arc::clone(&job).publish(publisher, client)));
    }
    let requester = connect(address).await;
    let asking: Vec<_> = (0..REQUESTERS)
        .map(|number| {
            tokio::spawn(Arc::clone(&job).send_requests(number, replies, requester.clone()))
        })
        .collect();
    for (publisher, published) in (0..).zip(join_all(publishing).await) {
        let published = published.expect("a publisher");
        let mut checker = job.checker();
        checker.must(everything, publisher, 0..published);
        for start in (0..published).step_by(BLOCK_MESSAGES as usize) {
            let block = start..published.min(start + BLOCK_MESSAGES);
            let kind = Kind::of(start);
            checker.must(kinds[kind.word()], publisher, block.clone());
            if publisher == 0 && kind == Kind::Plain {
                for sequence in block.filter(|sequence| pseudo_random(0, *sequence) % 16 == 3) {
                    checker.must(one_subject, 0, sequence..sequence + 1);
                }
            }
        }
    }
    for requester in join_all(asking).await {
        requester.expect("a requester");
    }
    for number in 0..REQUESTERS {
        let mut checker = job.checker();
        checker.must(requests_seen, PUBLISHERS + number, 0..requests_each);
        checker.must(replies, PUBLISHERS + number, 0..requests_each);
    }
    let everyone = u32::try_from(IN_FLIGHT_MAX).expect("a number of permits");
    // All permits are available again when nothing is in flight. If this times out, the report
    // below shows the missing messages.
    let _ = timeout(LIMIT, job.delivery_permits.acquire_many(everyone)).await;
    let took = begin.elapsed();
    for client in &clients {
        wait_until_processed(client).await;
        client.drain().await.expect("drain");
    }
    for task in tasks {
        with_timeout("end of a drained subscription", task)
            .await
            .expect("a receiver");
    }
    let report = job.checker().finish();
    println!(
        "main job, {case}: {messages} messages in {took:.1?}, {} payload bytes delivered, \
         {} with wrong subject or headers, server: {} KiB resident, {:.1?} of CPU",
        job.bytes.load(Ordering::Relaxed),
        job.wrong_headers.load(Ordering::Relaxed),
        server.rss_bytes() / 1024,
        server.cpu_time(),
    );
    report.assert_six_zeros("main job");
    assert_eq!(job.wrong_headers.load(Ordering::Relaxed), 0);
}

/// Exercises wildcards, queue groups, headers and requests with varying message sizes. Every
/// message must arrive exactly once, intact and in order.
#[test]
fn main_job_over_async_nats() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let _alone = heavy();
        let short = if cores == 1 { MESSAGES } else { MESSAGES_SHORT };
        let messages = long(short, MESSAGES);
        let server = Server::with(driver).cores(cores).monitor().start();
        let case = format!("{} x{cores}", driver.name());
        block_on(2, main_job(&server, &case, messages));
        assert_eq!(server.rescues(), 0);
    });
}

#[test]
fn request_without_responder_gets_no_responders() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        block_on(1, async {
            let client = connect(server.address()).await;
            let begin = Instant::now();
            wait_until_processed(&client).await;
            println!("no responders: told in {:.1?}", begin.elapsed());
        });
    });
}

/// Draining a subscription must deliver all previously published messages before ending it.
#[test]
fn drain_loses_nothing() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        block_on(1, async {
            let receiver = connect(server.address()).await;
            let publisher = connect(server.address()).await;
            let subscriber = receiver.subscribe("drained.*").await.expect("subscribe");
            wait_until_processed(&receiver).await;
            for number in 0..1000 {
                let payload = number.to_string();
                publisher
                    .publish("drained.a", payload.into())
                    .await
                    .expect("publish");
            }
            wait_until_processed(&publisher).await;
            // async-nats closes a drained connection without waiting for the server. Messages from
            // another shard may still be in transit. They arrive before the second of these
            // replies.
            wait_until_processed(&receiver).await;
            wait_until_processed(&receiver).await;
            receiver.drain().await.expect("drain");
            let received = with_timeout("the end of the subscription", subscriber.collect());
            let received: Vec<Message> = received.await;
            let numbers: Vec<String> = received
                .iter()
                .map(|message| String::from_utf8_lossy(&message.payload).into_owned())
                .collect();
            let sent: Vec<String> = (0..1000).map(|number| number.to_string()).collect();
            assert_eq!(numbers, sent);
            with_timeout("a drained subscription without interest", async {
                while publisher.request("drained.a", "".into()).await.is_ok() {}
            })
            .await;
        });
    });
}

#[test]
fn headers_arrive_unchanged() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        block_on(1, async {
            let client = connect(server.address()).await;
            let mut subscriber = client.subscribe("headed").await.expect("subscribe");
            let mut headers = HeaderMap::new();
            headers.append("Fruit", "apple");
            headers.append("Fruit", "pear: \"ripe\"");
            headers.insert("Empty", "");
            headers.insert("X-Long", "x".repeat(3000).as_str());
            for payload in ["", "with a payload"] {
                let sent = client.publish_with_headers("headed", headers.clone(), payload.into());
                sent.await.expect("publish with headers");
                let message = next_message(&mut subscriber).await;
                assert_eq!(message.headers.as_ref(), Some(&headers));
                assert_eq!(message.payload, payload);
                assert_eq!(message.status, None);
            }
        });
    });
}

/// Exchanges requests and replies with headers between two clients.
#[test]
fn request_and_reply() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        block_on(1, async {
            let requester = connect(server.address()).await;
            let responder = connect(server.address()).await;
            let mut questions = responder.subscribe("help.>").await.expect("subscribe");
            wait_until_processed(&responder).await;
            let answers = async {
                while let Some(question) = questions.next().await {
                    let reply = question.reply.expect("a request has a reply subject");
                    let headers = question.headers.expect("headers");
                    let sent = responder.publish_with_headers(reply, headers, question.payload);
                    sent.await.expect("reply");
                }
            };
            let asking = async {
                for number in 0..500 {
                    let mut headers = HeaderMap::new();
                    headers.insert("Number", number.to_string().as_str());
                    let request =
                        requester.request_with_headers("help.me", headers.clone(), "please".into());
                    let reply = with_timeout("a reply", request).await.expect("a reply");
                    assert_eq!(reply.headers, Some(headers));
                    assert_eq!(reply.payload, "please");
                }
            };
            tokio::select! {
                () = answers => panic!("the subscription ended"),
                () = asking => {}
            }
        });
    });
}

/// Kills the server and starts a new one on the same port. The client must reconnect and
/// restore its subscription.
#[test]
fn reconnects_after_a_restart() {
    both_drivers(|driver| {
        let port = reserve_port();
        let mut server = start_on(driver, port);
        let address = server.address();
        block_on(1, async {
            let client = ConnectOptions::new()
                .reconnect_delay_callback(|_| Duration::from_millis(20))
                .connect(address.to_string())
                .await
                .expect("async-nats connects");
            let mut subscriber = client.subscribe("still.here").await.expect("subscribe");
            client
                .publish("still.here", "before".into())
                .await
                .expect("publish");
            assert_eq!(next_message(&mut subscriber).await.payload, "before");
            server.kill();
            let begin = Instant::now();
            server = start_on(driver, port);
            let listening = begin.elapsed();
            // Messages may be lost while the client is not connected, so this publishes until one
            // arrives.
            let arrived = with_timeout("a message after the restart", async {
                loop {
                    client
                        .publish("still.here", "after".into())
                        .await
                        .expect("publish");
                    if let Ok(message) = timeout(Duration::from_millis(50), subscriber.next()).await
                    {
                        return message;
                    }
                    sleep(Duration::from_millis(1)).await;
                }
            });
            assert_eq!(
                arrived.await.expect("a living subscription").payload,
                "after"
            );
            println!(
                "E7 (one client): listening after {listening:.1?}, served after {:.1?}",
                begin.elapsed()
            );
        });
    });
}

fn start_on(driver: Driver, port: u16) -> Server {
    Server::with(driver).port(port).start()
}
