//! Fuzz target for the way of a client's bytes to a subscriber, a route and the streams.
//!
//! The client belongs to the account `A`, whose receivers all want the subjects `a.>`.
#![no_main]

use gnatsd_core::accounts::AccountSpec;
use gnatsd_core::proto::{self, Op, ParseLimits, Parsed, Publish};
use gnatsd_core::subject::{is_reserved_reply, is_valid_literal, is_valid_subscription, matches};
use gnatsd_fuzz::cut;
use gnatsd_fuzz::linked::LinkedServer;
use gnatsd_fuzz::server::Conn;
use gnatsd_fuzz::strict_reader::{Seen, read_client, read_route};
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

const LIMITS: ParseLimits = ParseLimits {
    control_line_bytes_max: 4096,
    payload_bytes_max: 1 << 20,
    headers: true,
    schedules: true,
    checks_totals: false,
};
const ROUTE_OPENING: &[u8] = b"CONNECT {\"name\":\"P\",\"headers\":true}\r\n\
    INFO {\"server_id\":\"P\",\"proto\":2,\"headers\":true}\r\nRS+ A a.>\r\nRS+ A a.q q 1\r\n";
const STREAM: &str = r#"{"name":"S","subjects":["a.>"],"storage":"memory"}"#;
const CONSUMER: &str = r#"{"stream_name":"S","config":{"deliver_subject":"out"}}"#;

/// What the input of the client means.
#[derive(Default)]
struct Script<'a> {
    /// The input up to the first operation that could end the connection or change its options.
    bytes: &'a [u8],
    /// The messages to `a.>`.
    published: Vec<Seen>,
    /// Whether the streams may change, or publish to `a.>` themselves.
    has_side_effects: bool,
}

impl<'a> Script<'a> {
    fn new(input: &'a [u8], has_mapping: bool) -> Self {
        let mut script = Script::default();
        while let Ok(Parsed::Op(op, len)) = proto::parse(&input[script.bytes.len()..], &LIMITS) {
            match op {
                Op::Connect(_) | Op::Info(_) | Op::Error(_) => break,
                Op::Publish(publish) => script.add(&publish, has_mapping),
                _ => {}
            }
            script.bytes = &input[..script.bytes.len() + len];
        }
        script
    }

    fn add(&mut self, publish: &Publish<'_>, has_mapping: bool) {
        let reply = publish.reply.unwrap_or_default();
        self.has_side_effects |=
            publish.subject.starts_with(b"$") || reply.starts_with(b"a.") || publish.is_traced();
        let mut subject = publish.subject.to_vec();
        if has_mapping
            && subject.starts_with(b"m.")
            && is_visible(&subject)
            && is_valid_subscription(&subject)
        {
            subject[0] = b'a';
        }
        let is_refused = publish.has_line_break() || is_reserved_reply(reply);
        if matches(b"a.>", &subject) && !is_refused && !publish.is_traced() {
            let (headers, payload) = publish
                .body
                .split_at(publish.headers.map_or(0, |it| it.len));
            self.published.push(Seen {
                subject,
                reply: reply.into(),
                headers: headers.into(),
                payload: payload.into(),
            });
        }
    }

    fn check(&self, receiver: &str, received: &[Seen]) {
        let is_right = match self.has_side_effects {
            true => is_subsequence(&self.published, received),
            false => self.published == received,
        };
        assert!(
            is_right,
            "{receiver} reads {received:?}, and not {:?}",
            self.published
        );
    }

    /// Checks that the stream has only published messages, and all that it cannot refuse.
    fn check_stored(&self, stored: &[Seen]) {
        let content = |it: &Seen| (it.subject.clone(), it.payload.clone());
        let is_ordinary = |it: &&Seen| {
            it.headers.is_empty() && is_visible(&it.subject) && is_valid_literal(&it.subject)
        };
        let all = Vec::from_iter(self.published.iter().map(content));
        let ordinary = Vec::from_iter(self.published.iter().filter(is_ordinary).map(content));
        let stored = Vec::from_iter(stored.iter().map(content));
        assert!(
            is_subsequence(&ordinary, &stored) && is_subsequence(&stored, &all),
            "the stream has {stored:?}, and not {all:?}"
        );
    }
}

fn is_visible(text: &[u8]) -> bool {
    text.iter().all(|&byte| byte > b' ' && byte != 0x7f)
}

fn is_subsequence<T: PartialEq>(part: &[T], whole: &[T]) -> bool {
    let mut rest = whole.iter();
    part.iter().all(|item| rest.any(|other| other == item))
}

fn take_messages(server: &mut LinkedServer, client: Conn) -> Vec<Seen> {
    read_client(&server.engines.take_output(client))
}

/// Sends a request, and returns the messages that follow its successful answer.
fn request(
    server: &mut LinkedServer,
    client: Conn,
    subject: &str,
    body: &str,
) -> (Value, Vec<Seen>) {
    let text = format!(
        "SUB r 9\r\nUNSUB 9 1\r\nPUB {subject} r {}\r\n{body}\r\n",
        body.len()
    );
    server.send(client, text.as_bytes());
    let mut messages = take_messages(server, client);
    let at = messages.iter().position(|it| it.subject == b"r");
    let answer = messages.remove(at.expect("an answer"));
    let answer: Value = serde_json::from_slice(&answer.payload).expect("an answer in JSON");
    assert!(answer["error"].is_null(), "{subject}: {answer}");
    (answer, messages)
}

/// Returns the configuration and the state of all streams of the client's account.
fn describe_streams(server: &mut LinkedServer, client: Conn) -> Vec<[Value; 2]> {
    let (list, _) = request(server, client, "$JS.API.STREAM.LIST", "");
    let streams = list["streams"].as_array().expect("a list").iter();
    streams
        .map(|it| [it["config"].clone(), it["state"].clone()])
        .collect()
}

fuzz_target!(|input: &[u8]| {
    let [selector, input @ ..] = input else {
        return;
    };
    // A mapping takes all messages of its account off the fast path.
    let has_mapping = selector % 2 == 1;
    let mut own = AccountSpec::named("A");
    if has_mapping {
        own = own.mapping("m.>", "a.>");
    }
    let mean = 16 + selector / 2;
    let server = &mut LinkedServer::new(vec![own, AccountSpec::named("B")], mean);
    let [other, spy, watcher, client] = ["B", "B", "A", "A"].map(|name| server.connect(name));
    let route = server.engines.open(1);
    server.send(route, ROUTE_OPENING);
    for owner in [other, watcher] {
        request(server, owner, "$JS.API.STREAM.CREATE.S", STREAM);
    }
    request(server, other, "a.kept", "text");
    let before = describe_streams(server, other);
    server.send(spy, b"SUB > 1\r\n");
    server.send(watcher, b"SUB a.> 1\r\n");
    server.engines.take_output(route);

    let script = Script::new(input, has_mapping);
    for piece in cut(script.bytes, mean) {
        server.send(client, piece);
    }
    server.engines.check_invariants();
    take_messages(server, client);
    script.check("the subscriber", &take_messages(server, watcher));
    script.check(
        "the route",
        &read_route(&server.engines.take_output(route), b"A"),
    );
    if !script.has_side_effects {
        server.send(watcher, b"SUB out 2\r\n");
        script.check_stored(&request(server, watcher, "$JS.API.CONSUMER.CREATE.S", CONSUMER).1);
    }

    // The rest of the input can be malformed, or log in again.
    server.send(client, &input[script.bytes.len()..]);
    take_messages(server, watcher);
    read_route(&server.engines.take_output(route), b"A");
    assert_eq!(
        take_messages(server, spy),
        [],
        "another account gets messages"
    );
    assert_eq!(describe_streams(server, other), before);
});
