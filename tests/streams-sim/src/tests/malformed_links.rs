//! Tests of links that bring what the engine never writes.

use std::sync::Arc;

use gnatsd_streams::Streams;
use gnatsd_streams::interface::{
    Input, LinkCommand, LinkEvent, LinkId, Nanos, Output, ReportRequest, Setup,
};
use gnatsd_streams::simulated::SimulatedDisk;

use crate::{SECOND, Settings};

/// Streams whose accounts `A` and `B` each have the stream `S` in memory.
struct Rig {
    streams: Streams,
    disk: Arc<SimulatedDisk>,
    now: Nanos,
    commands: Vec<LinkCommand>,
}

impl Rig {
    fn new() -> Self {
        let disk = Arc::new(SimulatedDisk::new(0));
        disk.put_directory("streams-gnatsd");
        let setup = Setup {
            disk: disk.clone(),
            seed: [1; 4],
            server_name: "test".into(),
            size_divisor: 1,
            mutant: None,
        };
        let mut rig = Rig {
            streams: Streams::new(setup, Settings::default().options),
            disk,
            now: SECOND,
            commands: Vec::new(),
        };
        rig.run(Vec::new());
        for account in ["A", "B"] {
            let body = format!(r#"{{"name":"S","subjects":["to{account}"],"storage":"memory"}}"#);
            let api = rig.subscription("$JS.API.>").0;
            rig.receive(api, &request(account, "CREATE", &body));
        }
        rig
    }

    fn run(&mut self, mut input: Vec<Input>) {
        for _ in 0..20 {
            let mut output = Output::default();
            self.streams.step(self.now, &mut input, &mut output);
            self.commands.append(&mut output.links);
            let results = output.jobs.into_iter().map(|job| job.run(&*self.disk));
            input.extend(results.map(Input::Disk));
        }
    }

    fn receive(&mut self, link: LinkId, text: &str) {
        let events = vec![LinkEvent::Received {
            link,
            bytes: text.into(),
            is_overflow: false,
        }];
        self.run(vec![Input::Links {
            events,
            interest_version: 0,
        }]);
    }

    /// Returns the link and the sid of the latest subscription to `subject`.
    fn subscription(&self, subject: &str) -> (LinkId, String) {
        let found = self.commands.iter().rev().find_map(|command| {
            let LinkCommand::Send(link, bytes) = command else {
                return None;
            };
            let text = String::from_utf8_lossy(bytes);
            let (_, rest) = text.split_once(&format!("SUB {subject} "))?;
            Some((*link, rest.lines().next()?.to_owned()))
        });
        found.expect("a subscription")
    }

    /// Returns the number of messages in the stream of an account.
    fn stored(&self, account: &str) -> u64 {
        let report = self.streams.report(&ReportRequest {
            with_streams: true,
            ..ReportRequest::default()
        });
        let account = report.accounts.iter().find(|it| it.name == account);
        account.expect("an account").streams[0].messages
    }
}

fn request(account: &str, call: &str, body: &str) -> String {
    let headers = format!("NATS/1.0\r\nNats-Request-Info: {{\"acc\":\"{account}\"}}\r\n\r\n");
    let sizes = format!("{} {}", headers.len(), headers.len() + body.len());
    format!("HMSG $JS.API.STREAM.{call}.S a0.0 {sizes}\r\n{headers}{body}\r\n")
}

#[test]
fn link_with_foreign_or_malformed_input_is_replaced_and_changes_nothing() {
    let sid_of_a = Rig::new().subscription("toA").1;
    for input in [
        request("A", "DELETE", ""),
        format!("MSG toA {sid_of_a} 0\r\n\r\n"),
        "MSG toB x 0\r\n\r\n".into(),
        "MSG toB x 9999999999999999999\r\n".into(),
        "unknown\r\n".into(),
    ] {
        let mut rig = Rig::new();
        let (link, sid) = rig.subscription("toB");
        rig.receive(link, &format!("{input}MSG toB {sid} 0\r\n\r\n"));
        assert_eq!([rig.stored("A"), rig.stored("B")], [0, 0], "{input:?}");
        rig.now += SECOND;
        rig.run(Vec::new());
        let (new_link, sid) = rig.subscription("toB");
        assert_ne!(new_link, link, "{input:?}");
        rig.receive(new_link, &format!("MSG toB {sid} 0\r\n\r\n"));
        assert_eq!([rig.stored("A"), rig.stored("B")], [0, 1], "{input:?}");
    }
}
