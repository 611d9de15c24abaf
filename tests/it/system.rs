//! Tests of the system account, and of what monitoring shows about accounts.
//!
//! Subjects and fields are those of nats-server 2.15.

mod cluster;
mod events;
mod floods;
mod leaves;
mod pages;
mod quiet;
mod requests;

use gnatsd_support::message::{Piece, parse_piece};
use gnatsd_support::{Builder, Driver, Message, RawClient, Server};
use serde_json::Value;

/// Accounts of most tests. Each user is named like its account, and has the password `pw`.
const ACCOUNTS: &str = "
    system_account: SYS
    accounts {
        SYS { users: [{ user: sys, password: pw }] }
        A { users: [{ user: a, password: pw, permissions: { publish: { deny: secret } } }] }
        B { users: [{ user: b, password: pw }], limits { max_connections: 2 } }
    }
";

/// Returns a builder for a server with [`ACCOUNTS`] and `more` options.
fn with_accounts(driver: Driver, more: &str) -> Builder {
    Server::with(driver).conf(&format!("{ACCOUNTS}\n{more}\n"))
}

/// Client that sends requests and waits for messages.
struct User {
    client: RawClient,
    /// Number of requests so far.
    requests: u64,
}

impl User {
    /// Sends CONNECT and PING. Returns `None` if the server refuses the client.
    fn try_log_in(server: &Server, name: &str) -> Option<User> {
        let mut client = server.bare_client();
        client.send(format!(
            "CONNECT {{\"user\":\"{name}\",\"pass\":\"pw\",\"name\":\"app-{name}\",\
             \"verbose\":false,\"headers\":true,\"no_responders\":true}}\r\nPING\r\n"
        ));
        let is_accepted = client.line().starts_with("PONG");
        is_accepted.then_some(User {
            client,
            requests: 0,
        })
    }

    #[track_caller]
    fn log_in(server: &Server, name: &str) -> User {
        User::try_log_in(server, name).expect("a login")
    }

    /// Logs in and subscribes to `subject`.
    #[track_caller]
    fn listen(server: &Server, name: &str, subject: &str) -> User {
        let mut user = User::log_in(server, name);
        user.client.send(format!("SUB {subject} events\r\n"));
        user.client.ping();
        user
    }

    fn server_id(&self) -> String {
        self.client.info()["server_id"].as_str().unwrap().to_owned()
    }

    /// Sends `$SYS.REQ.<name>`, and returns the sid of its answers.
    fn post(&mut self, name: &str, payload: &str) -> String {
        self.requests += 1;
        let (sid, size) = (self.requests.to_string(), payload.len());
        let inbox = format!("in.{}.{}.{sid}", self.server_id(), self.client.cid());
        self.client.send(format!(
            "SUB {inbox} {sid}\r\nPUB $SYS.REQ.{name} {inbox} {size}\r\n{payload}\r\n"
        ));
        sid
    }

    /// Returns the next message that `is_wanted` accepts, and drops those before it.
    #[track_caller]
    fn find(&mut self, is_wanted: impl Fn(&Message) -> bool) -> Message {
        loop {
            let message = self.client.message();
            if is_wanted(&message) {
                return message;
            }
        }
    }

    /// Returns the content of the next message whose subject ends with `end`.
    #[track_caller]
    fn event(&mut self, end: &str) -> Value {
        json_of(&self.find(|message| message.subject.ends_with(end)))
    }

    #[track_caller]
    fn request(&mut self, name: &str, payload: &str) -> Message {
        let sid = self.post(name, payload);
        self.find(|message| message.sid == sid)
    }

    /// Returns the first answer to `$SYS.REQ.<name>`.
    #[track_caller]
    fn ask(&mut self, name: &str, payload: &str) -> Value {
        json_of(&self.request(name, payload))
    }

    /// Returns the answer of a lone server, or `None` if it stays silent. An account's requests are
    /// answered in order, so a second request shows that.
    #[track_caller]
    fn try_ask(&mut self, name: &str, payload: &str) -> Option<Value> {
        let (sid, last) = (self.post(name, payload), self.post("USER.INFO", ""));
        let first = self.find(|message| message.sid == sid || message.sid == last);
        (first.sid == sid).then(|| json_of(&first))
    }

    /// Returns whether a request gets the status 503.
    #[track_caller]
    fn has_no_responder(&mut self, name: &str) -> bool {
        self.request(name, "").headers.starts_with(b"NATS/1.0 503")
    }
}

#[track_caller]
fn json_of(message: &Message) -> Value {
    let json = serde_json::from_slice(&message.payload);
    json.unwrap_or_else(|_| panic!("not JSON: {message:?}"))
}

/// Returns the messages in what a client has received.
fn messages_in(mut bytes: &[u8]) -> Vec<Message> {
    let mut messages = Vec::new();
    while let Piece::Message(message, len) = parse_piece(bytes) {
        messages.push(message);
        bytes = &bytes[len..];
    }
    messages
}

/// Returns the field `name` of each entry of a list.
#[track_caller]
fn column(list: &Value, name: &str) -> Value {
    let entries = list.as_array().unwrap_or_else(|| panic!("no list: {list}"));
    entries.iter().map(|entry| entry[name].clone()).collect()
}

/// Checks that `got` has each field of `want`, also in nested objects.
#[track_caller]
pub(crate) fn assert_has(got: &Value, want: &Value) {
    fn has(got: &Value, want: &Value) -> bool {
        match want.as_object() {
            Some(fields) => fields.iter().all(|(name, want)| has(&got[name], want)),
            None => got == want,
        }
    }
    assert!(has(got, want), "{got}\nlacks {want}");
}
