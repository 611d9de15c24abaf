//! Worker with async-nats for `scripts/failover`, which describes its roles and its output.

use std::fmt::Display;
use std::pin::pin;
use std::time::Duration;

use async_nats::jetstream::consumer::{PullConsumer, pull};
use async_nats::jetstream::{self, Message};
use async_nats::{ConnectOptions, Error, Event};
use futures_util::{Stream, StreamExt};

const INTERVAL: Duration = Duration::from_millis(50);
/// Expiry of a fetch. The default is none, and then a fetch whose request is lost waits for ever.
const FETCH_EXPIRY: Duration = Duration::from_secs(5);

fn print(role: &str, payload: &[u8]) {
    println!("{role} {}", String::from_utf8_lossy(payload));
}

async fn work(role: &str, job: Message) {
    print(role, &job.payload);
    if let Err(error) = job.ack().await {
        println!("{role} error {error}");
    }
}

/// Handles the items of a stream that must not end, and prints its errors.
async fn follow<T>(
    role: &str,
    items: impl Stream<Item = Result<T, impl Display>>,
    handle: impl AsyncFn(T),
) {
    let mut items = pin!(items);
    while let Some(item) = items.next().await {
        match item {
            Ok(item) => handle(item).await,
            Err(error) => println!("{role} error {error}"),
        }
    }
    println!("{role} error the stream has ended");
}

/// Calls a function for ever, and prints its errors.
async fn repeat(role: &str, call: impl AsyncFn(u64) -> Result<(), Error>) {
    for number in 1.. {
        if let Err(error) = call(number).await {
            println!("{role} error {error}");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn print_event(event: Event) {
    match event {
        Event::Disconnected => println!("connection down"),
        Event::Connected => println!("connection up"),
        Event::LameDuckMode => {}
        other => println!("connection error {other}"),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let urls: Vec<String> = std::env::args().skip(1).collect();
    let options = ConnectOptions::new()
        .retain_servers_order()
        .event_callback(print_event);
    let context = jetstream::new(options.connect(urls).await?);
    let bucket = context.get_key_value("KEYS").await?;
    let jobs = context.get_stream("JOBS").await?;
    let consumed: PullConsumer = jobs.get_consumer("rust-consume").await?;
    let fetched: PullConsumer = jobs.get_consumer("rust-fetch").await?;
    let keys = context.get_stream("KV_KEYS").await?;
    let ordered = keys.create_consumer(pull::OrderedConfig::default()).await?;

    let consume = follow("consume", consumed.messages().await?, async |job| {
        work("consume", job).await;
    });
    let fetch = repeat("fetch", async |_| {
        let mut batch = fetched.fetch().expires(FETCH_EXPIRY).messages().await?;
        while let Some(job) = batch.next().await {
            work("fetch", job?).await;
        }
        Ok(())
    });
    let ordered = follow("ordered", ordered.messages().await?, async |message| {
        print("ordered", &message.payload);
    });
    let watch = follow("watch", bucket.watch_all().await?, async |entry| {
        print("watch", &entry.value);
    });
    let get = repeat("get", async |number| {
        bucket.get("0").await?.ok_or("the key is missing")?;
        println!("get {number}");
        Ok(())
    });
    let publish = repeat("publish", async |number| {
        context.publish("RESULTS", "".into()).await?.await?;
        println!("publish {number}");
        Ok(())
    });
    tokio::join!(consume, fetch, ordered, watch, get, publish);
    Ok(())
}
