//! The least that streams need around them: a disk in memory, and links that accept everything.

use std::collections::BTreeMap;
use std::sync::Arc;

use gnatsd_streams::Streams;
use gnatsd_streams::interface::{
    AccountLimits, DiskJob, DiskResult, Durability, Input, LinkCommand, LinkEvent, LinkId, Nanos,
    Options, Output, ServerLimits, Setup,
};
use gnatsd_streams::simulated::SimulatedDisk;

/// Reply subject of all requests. It has the length that client libraries use.
const INBOX: &str = "_INBOX.hW3vPZq0c8sKx1TnB7yLmA.Qr5dXe2f";

/// Runs a disk job. Its name matches `*counted_part*`, so callgrind stops counting within it.
#[inline(never)]
fn uncounted_part(job: DiskJob, disk: &SimulatedDisk) -> DiskResult {
    job.run(disk)
}

/// Streams of the account `A`.
pub(crate) struct TestServer {
    streams: Streams,
    disk: Arc<SimulatedDisk>,
    now: Nanos,
    /// Link and sid of each subscription, by its subject.
    subscriptions: BTreeMap<String, (LinkId, String)>,
    sent_bytes: u64,
}

impl TestServer {
    pub(crate) fn new() -> Self {
        let disk = Arc::new(SimulatedDisk::new(1));
        disk.put_directory("streams-gnatsd");
        let setup = Setup {
            disk: disk.clone(),
            seed: [1, 2, 3, 4],
            server_name: "counts".to_owned(),
            size_divisor: 1,
            mutant: None,
        };
        let options = Options {
            system_account: "SYS".to_owned(),
            accounts: [("A".to_owned(), AccountLimits::default())].into(),
            max_memory: 1 << 30,
            max_storage: 1 << 30,
            durability: Durability::Always,
            is_strict: true,
            max_payload: 1 << 20,
            domain: String::new(),
            cluster: None,
            site: gnatsd_streams::interface::Site::default(),
            limits: ServerLimits::default(),
        };
        let mut server = Self {
            streams: Streams::new(setup, options),
            disk,
            now: 1_800_000_000_000_000_000,
            subscriptions: BTreeMap::new(),
            sent_bytes: 0,
        };
        server.run(Vec::new());
        server
    }

    /// Returns the number of bytes that the streams have sent on all links.
    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Returns the sid of the subscription with this subject.
    pub(crate) fn sid(&self, subscription: &str) -> &str {
        &self.subscriptions[subscription].1
    }

    /// Returns the MSG of a request for a subscription.
    pub(crate) fn message(&self, subscription: &str, subject: &str, payload: &[u8]) -> Vec<u8> {
        let sid = self.sid(subscription);
        let line = format!("MSG {subject} {sid} {INBOX} {}\r\n", payload.len());
        [line.as_bytes(), payload, b"\r\n"].concat()
    }

    /// Sends a request to a subject after `$JS.API.`.
    pub(crate) fn request(&mut self, call: &str, body: &str) {
        let headers = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"A\"}\r\n\r\n";
        let sid = self.sid("$JS.API.>");
        let sizes = format!("{} {}", headers.len(), headers.len() + body.len());
        let input = format!("HMSG $JS.API.{call} {sid} {INBOX} {sizes}\r\n{headers}{body}\r\n");
        self.deliver("$JS.API.>", input.into());
    }

    /// Passes bytes to the link of a subscription, and works until only timers are left.
    pub(crate) fn deliver(&mut self, subscription: &str, bytes: Vec<u8>) {
        self.run(vec![LinkEvent::Received {
            link: self.subscriptions[subscription].0,
            bytes,
            is_overflow: false,
        }]);
    }

    fn run(&mut self, mut events: Vec<LinkEvent>) {
        let mut input = Vec::new();
        let mut output = Output::default();
        loop {
            self.now += 10_000;
            if !events.is_empty() {
                input.push(Input::Links {
                    events: std::mem::take(&mut events),
                    interest_version: 1,
                });
            }
            self.streams.step(self.now, &mut input, &mut output);
            for command in output.links.drain(..) {
                self.obey(command, &mut events);
            }
            for job in output.jobs.drain(..) {
                input.push(Input::Disk(uncounted_part(job, &self.disk)));
            }
            let is_due = output.wake_at.is_some_and(|time| time <= self.now);
            if !is_due && input.is_empty() && events.is_empty() {
                return;
            }
        }
    }

    fn obey(&mut self, command: LinkCommand, events: &mut Vec<LinkEvent>) {
        match command {
            LinkCommand::Ask(question) => events.push(LinkEvent::Answer(question.id, true)),
            LinkCommand::Send(link, bytes) => {
                self.sent_bytes += bytes.len() as u64;
                events.push(LinkEvent::Taken(link, bytes.len()));
                if bytes.starts_with(b"SUB") || bytes.starts_with(b"PING") {
                    self.read_subscriptions(link, &String::from_utf8_lossy(&bytes), events);
                }
            }
            _ => {}
        }
    }

    fn read_subscriptions(&mut self, link: LinkId, text: &str, events: &mut Vec<LinkEvent>) {
        for line in text.lines() {
            match Vec::from_iter(line.split(' '))[..] {
                ["SUB", subject, .., sid] => {
                    self.subscriptions
                        .insert(subject.to_owned(), (link, sid.to_owned()));
                }
                ["PING"] => events.push(LinkEvent::Received {
                    link,
                    bytes: b"PONG\r\n".into(),
                    is_overflow: false,
                }),
                _ => {}
            }
        }
    }
}
