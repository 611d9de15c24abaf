//! Streams under a long load with reloads and kills: nothing is lost, and nothing grows.
//!
//! Each round writes to a work queue, a key-value store and two streams with limits, and finishes
//! jobs. A model knows what the server has confirmed. The server is killed again and again in the
//! first third of the run. One process then serves the rest, so that a leak has time to show.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use crc32c::crc32c;
use gnatsd_support::soak::long_time;
use gnatsd_support::{Driver, Message, RawClient, Server, TIMEOUT, long, on_shards, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

const MIB: u64 = 1024 * 1024;
const STREAMS: [&str; 4] = ["JOBS", "KV", "LOG", "AGED"];
/// Time for a round in a soak run. The short version does not pause.
const ROUND_TIME: Duration = Duration::from_millis(100);
/// Number of messages for each stream in a round.
const BATCH: u64 = 25;
/// Number of values that the store keeps for each key.
const HISTORY: usize = 3;
/// Space that a stream may take besides 2.5 times the size of its messages: one full segment, and
/// the journal.
const FIXED_BYTES: u64 = 10 * MIB;

/// Returns a scattered number below `count`, which depends only on `seed`.
fn scattered(seed: u64, count: u64) -> u64 {
    u64::from(crc32c(
        &seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes(),
    )) % count
}

/// Returns the subject of a message. It follows from the sequence, as does the payload.
fn subject(stream: &str, sequence: u64) -> String {
    match stream {
        // Most values are overwritten soon. The others keep old files partly alive.
        "KV" if sequence.is_multiple_of(8) => format!("KV.cold.{}", scattered(sequence, 2000)),
        "KV" => format!("KV.hot.{}", scattered(sequence, 100)),
        // No worker takes these jobs.
        "JOBS" if sequence.is_multiple_of(500) => "JOBS.parked".to_owned(),
        _ => format!("{stream}.id.{sequence}"),
    }
}

fn payload(sequence: u64) -> String {
    format!("{sequence:09} ").repeat(1 + scattered(sequence, 199) as usize)
}

/// Returns whether a message of the key-value store removes the older values of its key.
fn is_rollup(stream: &str, sequence: u64) -> bool {
    stream == "KV" && sequence.is_multiple_of(37)
}

/// Returns the number of messages that the stream `LOG` keeps.
fn log_length() -> u64 {
    long(300, 20_000)
}

/// Checks the subject and the payload of a delivery, and returns its sequence in the stream.
fn checked_sequence(stream: &str, message: &Message) -> u64 {
    let token = message.reply.as_ref().and_then(|it| it.split('.').nth(5));
    let token = token.unwrap_or_else(|| panic!("{stream}: {}", message.headers.escape_ascii()));
    let sequence = token.parse().unwrap();
    assert_eq!(message.subject, subject(stream, sequence));
    assert!(
        message.payload == payload(sequence).as_bytes(),
        "{stream}: {sequence} has changed"
    );
    sequence
}

/// Returns the size of all files below `path`. The server may remove some of them meanwhile.
fn file_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|it| file_bytes(&it.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |it| it.len()),
    }
}

/// Sequences of the messages that the streams must have.
#[derive(Default)]
struct Model {
    last: BTreeMap<&'static str, u64>,
    jobs: BTreeSet<u64>,
    log: VecDeque<u64>,
    keys: BTreeMap<String, VecDeque<u64>>,
}

impl Model {
    fn last(&self, stream: &str) -> u64 {
        self.last.get(stream).copied().unwrap_or(0)
    }

    /// Adds the next message of a stream, and returns its sequence.
    fn store(&mut self, stream: &'static str) -> u64 {
        let sequence = self.last(stream) + 1;
        self.last.insert(stream, sequence);
        if stream == "JOBS" {
            self.jobs.insert(sequence);
        } else if stream == "LOG" {
            self.log.push_front(sequence);
            self.log.truncate(log_length() as usize);
        } else if stream == "KV" {
            let values = self.keys.entry(subject(stream, sequence)).or_default();
            values.push_front(sequence);
            values.truncate(if is_rollup(stream, sequence) {
                1
            } else {
                HISTORY
            });
        }
        sequence
    }
}

/// Server with its client and its model.
struct Soak<'a> {
    server: Server,
    client: RawClient,
    store: &'a Path,
    combination: (Driver, usize),
    model: Model,
}

fn configuration(store: &Path, round: u64) -> String {
    let (store, limit) = (store.display(), 1000 + round);
    format!("jetstream {{ store_dir: \"{store}\", max_file_store: {limit}MB }}\n")
}

fn start(store: &Path, (driver, cores): (Driver, usize)) -> (Server, RawClient) {
    let server = Server::with(driver)
        .cores(cores)
        .conf(&configuration(store, 0))
        .start();
    let mut client = server.login(r#"{"verbose":false,"headers":true,"no_responders":true}"#);
    client.subscribe("inbox", 1);
    (server, client)
}

impl Soak<'_> {
    fn request(&mut self, subject: &str, body: &str) {
        self.client
            .send(format!("PUB {subject} inbox {}\r\n{body}\r\n", body.len()));
    }

    fn answer(&mut self) -> Value {
        let message = self.client.message();
        let answer: Value =
            serde_json::from_slice(&message.payload).unwrap_or_else(|_| panic!("{message:?}"));
        assert!(answer["error"].is_null(), "{answer}");
        answer
    }

    fn call(&mut self, call: &str, body: &str) -> Value {
        self.request(&format!("$JS.API.{call}"), body);
        self.answer()
    }

    fn state(&mut self, stream: &str, field: &str) -> u64 {
        let state = &self.call(&format!("STREAM.INFO.{stream}"), "")["state"];
        assert!(state["lost"].is_null(), "{stream}: {state}");
        state[field].as_u64().unwrap()
    }

    fn create_consumer(&mut self, stream: &str, config: &Value) -> Value {
        let call = format!("CONSUMER.CREATE.{stream}.c");
        self.call(
            &call,
            &json!({"stream_name": stream, "config": config}).to_string(),
        )
    }

    fn create_streams(&mut self) {
        let seconds = |count| Duration::from_secs(count).as_nanos();
        let configs = [
            json!({"retention": "workqueue", "allow_direct": true}),
            json!({"max_msgs_per_subject": HISTORY, "allow_rollup_hdrs": true, "discard": "new"}),
            json!({"max_msgs": log_length()}),
            json!({"max_age": seconds(long(1, 10))}),
        ];
        for (name, mut config) in STREAMS.into_iter().zip(configs) {
            config["name"] = json!(name);
            config["subjects"] = json!([format!("{name}.>")]);
            config["duplicate_window"] = json!(seconds(1));
            self.call(&format!("STREAM.CREATE.{name}"), &config.to_string());
        }
        let worker = json!({
            "durable_name": "c",
            "filter_subject": "JOBS.id.*",
            "ack_policy": "explicit",
            "ack_wait": seconds(1),
        });
        self.create_consumer("JOBS", &worker);
    }

    /// Sends a batch to each stream, without waiting for the answers.
    fn publish(&mut self) {
        let mut text = String::new();
        for (offset, stream) in (1..=BATCH).flat_map(|offset| STREAMS.map(|it| (offset, it))) {
            let sequence = self.model.last(stream) + offset;
            let headers = match is_rollup(stream, sequence) {
                true => "NATS/1.0\r\nNats-Rollup: sub\r\n\r\n".to_owned(),
                false => format!("NATS/1.0\r\nNats-Msg-Id: {sequence}\r\n\r\n"),
            };
            let (subject, body) = (
                subject(stream, sequence),
                headers.clone() + &payload(sequence),
            );
            text += &format!(
                "HPUB {subject} inbox {} {}\r\n{body}\r\n",
                headers.len(),
                body.len()
            );
        }
        self.client.send(text);
    }

    /// Reads `count` answers to published messages.
    fn confirm(&mut self, count: u64) {
        for _ in 0..count {
            let answer = self.answer();
            let stream = STREAMS.into_iter().find(|it| answer["stream"] == *it);
            assert_eq!(answer["seq"], self.model.store(stream.unwrap()), "{answer}");
        }
    }

    /// Takes the jobs that are ready, and finishes them in reverse order. Those that `is_dropped`
    /// selects get no answer, and must be delivered again.
    fn work(&mut self, is_dropped: impl Fn(u64) -> bool) {
        self.request(
            "$JS.API.CONSUMER.MSG.NEXT.JOBS.c",
            r#"{"batch":10000,"no_wait":true}"#,
        );
        let mut jobs = BTreeMap::new();
        while let message @ Message { reply: Some(_), .. } = self.client.message() {
            let sequence = checked_sequence("JOBS", &message);
            assert!(
                self.model.jobs.contains(&sequence),
                "finished job {sequence} is back"
            );
            jobs.insert(sequence, message.reply.unwrap());
        }
        jobs.retain(|sequence, _| !is_dropped(*sequence));
        let acks = jobs
            .values()
            .rev()
            .map(|it| format!("PUB {it} inbox 4\r\n+ACK\r\n"));
        self.client.send(acks.collect::<String>());
        for sequence in jobs.keys() {
            let answer = self.client.message();
            assert!(
                answer.headers.is_empty() && answer.payload.is_empty(),
                "{answer:?}"
            );
            self.model.jobs.remove(sequence);
        }
    }

    /// Kills the server in the middle of a batch. It may keep messages that it has not confirmed.
    fn kill_and_restart(&mut self, round: u64) {
        let sent = STREAMS.map(|stream| self.model.last(stream) + BATCH);
        self.publish();
        self.confirm(scattered(round, BATCH));
        self.server.kill();
        self.check_log();
        (self.server, self.client) = start(self.store, self.combination);
        for (stream, sent) in STREAMS.into_iter().zip(sent) {
            let (confirmed, last) = (self.model.last(stream), self.state(stream, "last_seq"));
            assert!(
                (confirmed..=sent).contains(&last),
                "{stream}: {last} of {confirmed}"
            );
            // The kill can cut the last record, whose sequence is not used again.
            let warning = format!(
                "{stream}' drops 1 incomplete message(s) of an interrupted write, from sequence {last} on"
            );
            let whole = last - u64::from(self.server.log().contains(&warning));
            assert!(whole >= confirmed, "{stream}: a confirmed message is cut");
            for _ in confirmed..whole {
                self.model.store(stream);
            }
            self.model.last.insert(stream, last);
        }
    }

    fn reload(&mut self, round: u64) {
        let mark = self.server.log_mark();
        self.server.rewrite_conf(&configuration(self.store, round));
        self.server.signal(Signal::HUP);
        self.server
            .wait_log_since(mark, "Reloaded server configuration", TIMEOUT);
    }

    fn check_log(&self) {
        assert!(
            !self.server.log().contains("[ERR]"),
            "{}",
            self.server.log()
        );
    }

    /// Compares all messages with the model, except those that expire.
    fn check_messages(&mut self) {
        let log: BTreeSet<_> = self.model.log.iter().copied().collect();
        let values = self.model.keys.values().flatten().copied().collect();
        for (stream, sequences) in [("LOG", log), ("KV", values)] {
            let info = self.create_consumer(stream, &json!({"name": "c", "mem_storage": true}));
            assert_eq!(info["num_pending"], sequences.len(), "{stream}");
            for batch in Vec::from_iter(sequences).chunks(500) {
                let pull = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.c");
                self.request(&pull, &batch.len().to_string());
                for sequence in batch {
                    assert_eq!(checked_sequence(stream, &self.client.message()), *sequence);
                }
            }
            self.call(&format!("CONSUMER.DELETE.{stream}.c"), "");
        }
        assert_eq!(self.state("JOBS", "messages"), self.model.jobs.len() as u64);
        for sequence in self.model.jobs.clone() {
            self.request(
                "$JS.API.DIRECT.GET.JOBS",
                &json!({"seq": sequence}).to_string(),
            );
            assert!(
                self.client.message().payload == payload(sequence).as_bytes(),
                "job {sequence}"
            );
        }
    }

    /// Checks the size of the files. Returns the memory, the number of open files, and the sizes of
    /// the files and of their messages.
    fn sample(&mut self) -> [u64; 4] {
        let messages: u64 = STREAMS.iter().map(|it| self.state(it, "bytes")).sum();
        let files = file_bytes(self.store);
        let files_max = messages * 5 / 2 + FIXED_BYTES * STREAMS.len() as u64;
        assert!(
            files <= files_max,
            "{files} bytes of files for {messages} of messages"
        );
        [
            self.server.rss_bytes(),
            self.server.fd_count() as u64,
            files,
            messages,
        ]
    }

    /// Checks that all dropped jobs come back, that old messages expire, and that a kill then
    /// changes nothing.
    fn finish(&mut self) {
        wait_until(
            TIMEOUT + Duration::from_secs(10),
            "the last jobs and expiries",
            || {
                self.work(|_| false);
                let is_done = self
                    .model
                    .jobs
                    .iter()
                    .all(|it| subject("JOBS", *it) == "JOBS.parked");
                is_done && self.state("AGED", "messages") == 0
            },
        );
        self.kill_and_restart(0);
        self.check_messages();
        self.check_log();
    }
}

/// Checks that the second half of the samples needs no more memory and open files than the first.
fn check_level(samples: &[[u64; 4]]) {
    let (early, late) = samples.split_at(samples.len() / 2);
    let peaks =
        |field: usize| [early, late].map(|part| part.iter().map(|it| it[field]).max().unwrap());
    let [memory, files, messages] = [0, 2, 3].map(|field| peaks(field).map(|it| it / MIB));
    let open = peaks(1);
    println!(
        "J1 peaks in the second and last third: memory {memory:?} MiB, open files {open:?}, \
         files {files:?} MiB, messages {messages:?} MiB"
    );
    assert!(memory[1] <= memory[0] * 11 / 10 + 8, "the memory grows");
    assert!(open[1] <= open[0] + 8, "the number of open files grows");
}

#[test]
fn j1_streams_lose_nothing_and_stay_level() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let directory = tempfile::tempdir().unwrap();
        let (store, combination) = (directory.path(), (driver, cores));
        let (server, client) = start(store, combination);
        let mut soak = Soak {
            server,
            client,
            store,
            combination,
            model: Model::default(),
        };
        soak.create_streams();
        let rounds = long_time(60 * ROUND_TIME, 5.0).div_duration_f64(ROUND_TIME) as u64;
        let (begin, mut samples, mut kills, mut reloads) = (Instant::now(), Vec::new(), 0, 0);
        for round in 1..=rounds {
            let is_due = |short, soak| round.is_multiple_of(long(short, soak));
            soak.publish();
            if is_due(7, 47) {
                soak.reload(round);
                reloads += 1;
            }
            soak.confirm(BATCH * STREAMS.len() as u64);
            soak.work(|sequence| scattered(sequence * round, 20) == 0);
            if round <= rounds / 3 && is_due(5, 100) {
                soak.kill_and_restart(round);
                soak.check_messages();
                kills += 1;
            } else if is_due(10, 300) {
                soak.check_messages();
            }
            if is_due(5, 10) {
                let sample = soak.sample();
                samples.extend((round > rounds / 3).then_some(sample));
            }
            let next = long(Duration::ZERO, ROUND_TIME * round as u32);
            thread::sleep(next.saturating_sub(begin.elapsed()));
        }
        soak.finish();
        let (name, messages) = (driver.name(), soak.model.last.values().sum::<u64>());
        println!(
            "J1 {name} x{cores}: {messages} messages, {} kills, {reloads} reloads",
            kills + 1
        );
        check_level(&samples);
    });
}
