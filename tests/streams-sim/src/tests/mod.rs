//! Tests of streams on the simulated server, with a file for each topic.
//!
//! Most use the stream `S` with the subjects `s.>`, and its consumer `C`.

mod acknowledgements;
mod advisories;
mod back_pressure;
mod backups;
mod batches;
mod changes_of_clusters;
mod clock;
mod compression;
mod copies;
mod counters;
mod crashes;
mod dead_letters;
mod devices;
mod direct_gets;
mod disk;
mod encryption;
mod fairness;
mod fast_batches;
mod format;
mod format_of_clusters;
mod format_of_sources;
mod histories;
mod idle_disks;
mod ill_members;
mod imported_sources;
mod isolation;
mod lifetimes;
mod limits;
mod losses;
mod malformed_links;
mod memory_in_clusters;
mod mirror_gets;
mod mutants;
mod named_consumers;
mod older_volumes;
mod origins;
mod positions;
mod priorities;
mod publishing;
mod pulls;
mod pushes;
mod quotas;
mod recovery;
mod regions;
mod remote_copies;
mod remote_origins;
mod replicas;
mod resets;
mod rollback_histories;
mod rollbacks;
mod scans;
mod schedules;
mod shared_log;
mod sleeping_groups;
mod summaries;
mod tiers;
mod ways_in;

use serde_json::{Value, json};

use crate::client::{consumer_request, stream_config};
use crate::{Inbox, MILLISECOND, Message, SECOND, Server, Settings, time_text};

/// Expected result of [`Server::texts`] if nothing has arrived.
const NOTHING: [&str; 0] = [];

fn with_stream(config: Value) -> Server {
    let mut server = Server::default();
    server.add_stream("S", config);
    server
}

/// Starts a server with a consumer and `count` messages.
fn with_consumer(count: u64, config: Value) -> Server {
    let mut server = with_stream(json!({}));
    server.fill(1..=count);
    server.add_consumer("S", "C", config);
    server
}

fn texts(messages: &[Message]) -> Vec<String> {
    messages.iter().map(Message::text).collect()
}

impl Server {
    #[track_caller]
    fn put(&mut self, subject: &str, payload: &str) -> u64 {
        self.store(Message::new(subject, payload))
    }

    /// Limits the files and the memory of the account `A` to `bytes` each.
    fn set_quota(&mut self, bytes: u64) {
        self.reload(|options| {
            let limits = options.accounts.get_mut("A").unwrap();
            limits.max_storage = Some(bytes);
            limits.max_memory = Some(bytes);
        });
    }

    /// Stores each number as a message on `s.a`.
    fn fill(&mut self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            self.put("s.a", &number.to_string());
        }
    }

    /// Returns what has arrived after ten more milliseconds.
    fn received(&mut self, inbox: Inbox) -> Vec<Message> {
        self.advance(10 * MILLISECOND);
        self.take(inbox)
    }

    fn texts(&mut self, inbox: Inbox) -> Vec<String> {
        texts(&self.received(inbox))
    }

    fn pulled(&mut self, body: Value) -> Vec<String> {
        let inbox = self.pull("S.C", body);
        self.texts(inbox)
    }

    fn payloads(&mut self, stream: &str) -> Vec<String> {
        texts(&self.read_all(stream))
    }

    #[track_caller]
    fn consumer(&mut self) -> Value {
        self.api("CONSUMER.INFO.S.C", Value::Null)
    }

    /// Returns the error code in the answer to a request, or 0.
    #[track_caller]
    fn code(&mut self, request: Message) -> u64 {
        let answer = self.request(request).json();
        answer["error"]["err_code"].as_u64().unwrap_or(0)
    }

    fn stream_code(&mut self, name: &str, config: Value) -> u64 {
        self.code(Message::api(
            &format!("STREAM.CREATE.{name}"),
            &stream_config(name, config),
        ))
    }

    fn consumer_code(&mut self, name: &str, config: Value) -> u64 {
        self.code(consumer_request("S", name, config))
    }

    #[track_caller]
    fn update(&mut self, config: Value) {
        self.api("STREAM.UPDATE.S", stream_config("S", config));
    }
}
