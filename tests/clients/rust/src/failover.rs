//! Consumers of replicated streams whose leader changes.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use async_nats::jetstream::consumer::pull;
use async_nats::jetstream::stream::RetentionPolicy;
use async_nats::jetstream::{self, Context, kv, stream};
use async_nats::{HeaderMap, ServerAddr};
use futures_util::{Stream, StreamExt, TryStreamExt};
use gnatsd_support::{Driver, Members, TIMEOUT, reserve_port};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Lowest number that a client has not handled yet.
type Progress = watch::Receiver<u64>;

/// Stores each number once in both streams.
fn write(mut context: Context) -> Progress {
    context.set_timeout(Duration::from_secs(1));
    let (sender, progress) = watch::channel(0);
    tokio::spawn(async move {
        for number in 0_u64.. {
            let mut headers = HeaderMap::new();
            headers.insert("Nats-Msg-Id", number.to_string());
            for subject in ["JOBS".to_owned(), format!("$KV.K.{number}")] {
                loop {
                    sleep(Duration::from_millis(20)).await;
                    let sent = context.publish_with_headers(
                        subject.clone(),
                        headers.clone(),
                        number.to_string().into(),
                    );
                    if let Ok(ack) = sent.await
                        && ack.await.is_ok()
                    {
                        break;
                    }
                }
            }
            sender.send_replace(number + 1);
        }
    });
    progress
}

/// Reads numbers. If `is_ordered`, each must come once and in order.
fn read<P: AsRef<[u8]>, E: Debug>(
    payloads: impl Stream<Item = Result<P, E>> + Send + 'static,
    is_ordered: bool,
) -> Progress {
    let (sender, progress) = watch::channel(0);
    let mut seen = BTreeSet::new();
    tokio::spawn(payloads.for_each(move |payload| {
        match payload {
            Ok(payload) => sender.send_modify(|next| {
                let number: u64 = str::from_utf8(payload.as_ref()).unwrap().parse().unwrap();
                assert!(
                    !is_ordered || number == *next,
                    "{number} in place of {next}"
                );
                seen.insert(number);
                while seen.contains(next) {
                    *next += 1;
                }
            }),
            Err(error) => println!("a reader goes on after {error:?}"),
        }
        async {}
    }));
    progress
}

/// Creates the streams, and starts the writer and the three readers.
async fn start_clients(
    context: Context,
) -> Result<[(&'static str, Progress); 4], async_nats::Error> {
    let short = Duration::from_secs(2);
    let config = stream::Config {
        name: "JOBS".into(),
        num_replicas: 3,
        retention: RetentionPolicy::WorkQueue,
        ..Default::default()
    };
    let jobs = context.create_stream(config).await?;
    let config = pull::Config {
        durable_name: Some("worker".into()),
        ack_wait: short,
        ..Default::default()
    };
    let worker = jobs.create_consumer(config).await?;
    let worked = worker
        .stream()
        .expires(short)
        .messages()
        .await?
        .and_then(|job| async move {
            // A job whose acknowledgement is lost comes again.
            let _ = job.ack().await;
            Ok(job.message.payload)
        });
    let config = kv::Config {
        bucket: "K".into(),
        num_replicas: 3,
        ..Default::default()
    };
    let watched = context.create_key_value(config).await?.watch_all().await?;
    let keys = context.get_stream("KV_K").await?;
    let ordered = keys
        .create_consumer(pull::OrderedConfig::default())
        .await?
        .messages()
        .await?;
    Ok([
        ("writer", write(context)),
        ("worker", read(worked, false)),
        ("watcher", read(watched.map_ok(|it| it.value), true)),
        (
            "ordered",
            read(ordered.map_ok(|it| it.message.payload), true),
        ),
    ])
}

/// Waits until all clients have all numbers so far, and some new ones.
async fn catch_up(event: &str, clients: &mut [(&str, Progress)]) {
    let goal = *clients[0].1.borrow() + 10;
    let begin = std::time::Instant::now();
    for (name, progress) in clients {
        let reached = timeout(3 * TIMEOUT, progress.wait_for(|&it| it >= goal)).await;
        reached.expect(name).expect(name);
        println!("{event}: {name} is current within {:.1?}", begin.elapsed());
    }
}

#[test]
fn no_consumer_misses_a_message_in_ten_changes_of_leader() {
    let members = Members::new(Driver::Epoll, 2, 3);
    let ports = [(); 3].map(|()| reserve_port());
    let mut all = members.start_with(|at, member| member.port(ports[at]));
    super::block_on(2, async {
        let addresses = ports.map(|it| format!("127.0.0.1:{it}").parse::<ServerAddr>().unwrap());
        let client = async_nats::connect(&addresses[..]).await.unwrap();
        let mut clients = start_clients(jetstream::new(client)).await.unwrap();
        catch_up("start", &mut clients).await;
        for _ in 0..5 {
            let next = (all[0].leader_of("KV_K") + 1) % 3;
            all[0].move_leader("KV_K", next);
            all[0].move_leader("JOBS", next);
            catch_up("stepdown", &mut clients).await;
            all[next].kill();
            catch_up("kill", &mut clients).await;
            all[next] = members.member(next).port(ports[next]).start();
        }
    });
}
