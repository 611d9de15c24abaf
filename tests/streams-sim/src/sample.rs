//! A small store with every kind of file and record. Later versions must be able to open it.

pub mod cluster;
pub mod shared_log;

use std::path::Path;
use std::{fs, io};

use gnatsd_streams::simulated::{Random, SimulatedDisk};
use serde_json::{Value, json};

use crate::client::{Client, stream_config, time_text};
use crate::message::{Message, text_of};
use crate::server::{SECOND, Server, Settings};

/// Name of the file with the result of [`describe`], beside the streams.
pub const DESCRIPTION: &str = "expected.json";

fn settings() -> Settings {
    Settings {
        size_divisor: 16_384,
        ..Settings::default()
    }
}

/// Adds a stream with full, rewritten and damaged segments, and consumers in every state.
fn add_log(server: &mut Server) {
    server.add_stream("LOG", json!({}));
    for number in 1..=16 {
        let subject = format!("log.{}", ["even", "odd"][number % 2]);
        server.store(Message::new(&subject, format!("message {number:<80}")));
    }
    server.store(Message::new("log.id", [0, 255, 13, 10]).with("Nats-Msg-Id", "once"));
    for sequence in [1, 5, 6, 7, 10] {
        server.api(
            "STREAM.MSG.DELETE.LOG",
            json!({"seq": sequence, "no_erase": sequence != 10}),
        );
    }
    server.advance(2 * SECOND);
    server.stop();
    for (path, mut content) in server.disk().files() {
        if let Some(offset) = content.windows(10).position(|it| it == b"message 14") {
            content[offset] ^= 1;
            server.disk().put(&path, &content);
        }
    }
    // With the real sizes, no snapshot replaces the following batches of the journal.
    *server = Server::on_disk(
        server.disk().clone(),
        Settings {
            seed: 1,
            start: server.now(),
            ..Settings::default()
        },
    );
    server.read_all("LOG");
    server.api(
        "STREAM.UPDATE.LOG",
        stream_config("LOG", json!({"description": "updated"})),
    );
    server.add_consumer("LOG", "deleted", json!({}));
    server.api("CONSUMER.DELETE.LOG.deleted", Value::Null);
    server.add_consumer(
        "LOG",
        "last",
        json!({"deliver_policy": "last_per_subject", "filter_subject": "log.*"}),
    );
    server.add_consumer(
        "LOG",
        "worker",
        json!({"ack_wait": 600 * SECOND, "max_deliver": 2}),
    );
    let open = server.fetch("LOG.worker", 4);
    server.advance(SECOND);
    server.acknowledge(&open[0], "+ACK");
    server.acknowledge(&open[2], "+ACK");
    server.acknowledge(&open[3], "-NAK");
    let again = server.fetch("LOG.worker", 1);
    server.acknowledge(&again[0], "-NAK");
}

/// Adds a stream with compression, a marker, a lifetime, a schedule and a rollup. Its last messages
/// are not in the journal yet.
fn add_keys(server: &mut Server) {
    let config = json!({
        "max_msgs_per_subject": 2, "compression": "s2", "allow_rollup_hdrs": true, "allow_msg_ttl": true,
        "allow_msg_schedules": true, "subject_delete_marker_ttl": 100 * SECOND, "first_seq": 1000,
    });
    server.add_stream("KEYS", config);
    server.store(Message::new("keys.expired", "gone").with("Nats-TTL", 100));
    server.advance(101 * SECOND);
    let schedule = format!("@at {}", time_text(server.now() + 300 * SECOND));
    for message in [
        Message::new("keys.short", "for a while").with("Nats-TTL", 300),
        Message::new("keys.timer", "later")
            .with("Nats-Schedule", schedule)
            .with("Nats-Schedule-Target", "keys.due"),
        Message::new("keys.sum", "part"),
        Message::new("keys.sum", "total").with("Nats-Rollup", "sub"),
        Message::new("keys.text", "overwritten"),
        Message::new("keys.text", "older"),
        Message::new("keys.text", "compressed ".repeat(10)),
    ] {
        server.store(message);
    }
}

/// Adds a stream with packed segments, and with one that would gain nothing.
fn add_packed(server: &mut Server) {
    server.add_stream("PACKED", json!({"compression": "s2"}));
    for number in 1..=4 {
        let line = format!("request {number} completed. ").repeat(12);
        server.store(Message::new("packed.line", line).with("Region", "north"));
    }
    let mut random = Random::new(1);
    let noise = Vec::from_iter((0..600).map(|_| random.number() as u8));
    server.store(Message::new("packed.noise", noise));
    server.settle();
}

/// Adds streams with a batch of counters, and with a schedule that has run.
fn add_level_two(server: &mut Server) {
    server.add_stream(
        "SUMS",
        json!({"allow_atomic": true, "allow_msg_counter": true}),
    );
    server.commit([1, 20, 300].map(|it| Message::new("sums.a", "").with("Nats-Incr", it)));
    server.add_stream("TICKS", json!({"allow_msg_schedules": true}));
    let schedule = Message::new("ticks.plan", "tick").with("Nats-Schedule", "0 1,9 * * * *");
    server.store(schedule.with("Nats-Schedule-Target", "ticks.run"));
}

/// Adds a stream with dead messages of both kinds, and their full target.
fn add_jobs(server: &mut Server) {
    server.add_stream("DEAD", json!({"discard": "new", "max_msgs": 1}));
    server.add_stream("JOBS", json!({}));
    let metadata = json!({"gnatsd.dead_letter": "dead.job"});
    server.add_consumer(
        "JOBS",
        "worker",
        json!({"max_deliver": 1, "metadata": metadata}),
    );
    for answer in ["+TERM", "+TERM why", "-NAK"] {
        server.store(Message::new("jobs.a", answer));
        let job = server.fetch("JOBS.worker", 1);
        server.acknowledge(&job[0], answer);
    }
    let config = json!({"priority_policy": "prioritized", "priority_groups": ["g"]});
    server.add_consumer("JOBS", "reset", config);
    server.api("CONSUMER.RESET.JOBS.reset", json!({"seq": 3}));
}

/// Adds a stream whose last batches share their pages.
fn add_busy(server: &mut Server) {
    server.add_stream("BUSY", json!({"retention": "workqueue"}));
    server.add_consumer("BUSY", "worker", json!({"max_deliver": 1}));
    for number in 1..=24 {
        server.store(Message::new("busy.a", "job").with("Nats-Msg-Id", format!("{number:080}")));
        let job = server.fetch("BUSY.worker", 1);
        server.acknowledge(&job[0], if number < 24 { "+ACK" } else { "-NAK" });
    }
}

fn names(server: &mut impl Client, subject: &str, field: &str) -> Vec<String> {
    serde_json::from_value(server.api(subject, Value::Null)[field].take()).unwrap_or_default()
}

/// Returns the fields of an answer, without those that a restart or a new version changes.
fn lasting(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, _| {
            ![
                "ts",
                "type",
                "last_active",
                "metadata",
                "num_waiting",
                "cluster",
            ]
            .contains(&name.as_str())
        });
        fields.values_mut().for_each(|it| *it = lasting(it.take()));
    }
    value
}

/// Returns the streams of the sample with their messages, and its consumers.
pub fn describe(server: &mut impl Client) -> Value {
    let streams = names(server, "STREAM.NAMES", "streams");
    describe_streams(server, &streams)
}

/// Works like [`describe`] for the named streams.
fn describe_streams(server: &mut impl Client, streams: &[String]) -> Value {
    let mut all = json!({});
    for name in streams {
        let messages = server.read_all(name).into_iter().map(|message| {
            let is_stored = |line: &&str| {
                line.contains(':')
                    && !line.starts_with("Nats-Num-Pending")
                    && !line.starts_with("Nats-Last-Sequence")
            };
            let mut lines = Vec::from_iter(message.headers.lines().filter(is_stored));
            lines.sort_unstable();
            format!("{}; {}", lines.join("; "), text_of(&message.payload))
        });
        all[name]["messages"] = messages.collect();
        let mut info = lasting(server.api(&format!("STREAM.INFO.{name}"), Value::Null));
        for part in ["config", "created", "state"] {
            all[name][part] = info[part].take();
        }
        for consumer in names(server, &format!("CONSUMER.NAMES.{name}"), "consumers") {
            let name = format!("{name}.{consumer}");
            all[&name] = lasting(server.api(&format!("CONSUMER.INFO.{name}"), Value::Null));
        }
    }
    all
}

/// Returns the files that a killed server has left, and its [`DESCRIPTION`] from before the kill.
pub fn create() -> SimulatedDisk {
    let mut server = Server::new(settings());
    add_packed(&mut server);
    add_log(&mut server);
    add_level_two(&mut server);
    add_jobs(&mut server);
    add_busy(&mut server);
    let origin = json!({"name": "LOG", "filter_subject": "log.odd"});
    server.add_stream("MIRROR", json!({"mirror": origin}));
    server.add_stream("SOURCE", json!({"sources": [origin]}));
    server.advance(SECOND);
    server.api("STREAM.PURGE.SOURCE", json!({"keep": 1}));
    add_keys(&mut server);
    let description = format!("{:#}\n", describe(&mut server));
    server.kill();
    let disk = SimulatedDisk::default();
    disk.put(DESCRIPTION, description.as_bytes());
    add_files(&disk, "", server.disk());
    disk
}

/// Copies all files of a `store` to a sample, and puts a `prefix` before their paths.
pub(crate) fn add_files(sample: &SimulatedDisk, prefix: &str, store: &SimulatedDisk) {
    for (path, mut content) in store.files() {
        // The reserve has only zeros, and each start adjusts its length.
        if path.contains("/reserve") {
            content.clear();
        }
        sample.put(&format!("{prefix}{path}"), &content);
    }
}

/// Starts a server on a sample, a few seconds after its kill.
pub fn open(disk: SimulatedDisk) -> Server {
    let start = settings().start + 110 * SECOND;
    Server::on_disk(
        disk,
        Settings {
            seed: 2,
            start,
            ..settings()
        },
    )
}

/// Reads all files below a directory. Panics if one is unreadable.
pub(crate) fn load(root: &Path) -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let mut paths = vec![root.to_owned()];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|it| it.expect("a readable directory").path()));
        } else {
            let name = path.strip_prefix(root).expect("a path below the root");
            disk.put(
                &name.to_string_lossy(),
                &fs::read(&path).expect("a readable file"),
            );
        }
    }
    disk
}

/// Writes a sample to a directory, which must not exist.
pub fn save(sample: &SimulatedDisk, directory: &Path) -> io::Result<()> {
    fs::create_dir(directory)?;
    for (path, content) in sample.files() {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap_or(directory))?;
        fs::write(path, content)?;
    }
    Ok(())
}
