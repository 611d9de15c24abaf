//! JetStream in the server process: its start and stop, its links and its monitoring.

mod back_pressure;
mod default_store;
mod dry_run;
mod encryption;
mod founding;
pub(crate) mod go_cluster;
mod handovers;
mod isolation;
mod lifecycle;
mod links;
mod monitoring;
pub(crate) mod old_files;
mod replicas;
pub(crate) mod rescue;
mod rights;
mod takeover;

use gnatsd_support::{Builder, Driver, RawClient, Server};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Accounts `A` and `B` with JetStream, `C` without, and the system account `S`.
const ACCOUNTS: &str = "system_account: S, accounts {
    A { users: [{user: a, password: p}], jetstream: enabled }
    B { users: [{user: b, password: p}], jetstream { max_streams: 1 } }
    C { users: [{user: c, password: p}] }
    S { users: [{user: s, password: p}] }
}";

/// Store directory that outlasts its servers.
struct Store(TempDir);

impl Store {
    fn new() -> Self {
        Store(TempDir::new().unwrap())
    }

    fn server(&self, driver: Driver) -> Builder {
        Server::with(driver).args(&["-js", "-sd", self.0.path().to_str().unwrap()])
    }

    /// Changes one byte of the stored message with this payload.
    fn damage(&self, payload: &str) {
        let mut paths = vec![self.0.path().to_owned()];
        while let Some(path) = paths.pop() {
            paths.extend(
                path.read_dir()
                    .into_iter()
                    .flatten()
                    .map(|it| it.unwrap().path()),
            );
            let mut bytes = std::fs::read(&path).unwrap_or_default();
            if let Some(at) = bytes
                .windows(payload.len())
                .position(|it| it == payload.as_bytes())
            {
                bytes[at] ^= 1;
                return std::fs::write(path, bytes).unwrap();
            }
        }
        panic!("no file has {payload}");
    }
}

/// Logs in, and subscribes to the inbox `r`.
pub(crate) fn login(server: &Server, user: &str) -> RawClient {
    let connect = json!({"user": user, "pass": "p", "verbose": false, "headers": true, "no_responders": true});
    let mut client = server.login(&connect.to_string());
    client.subscribe("r", 1);
    client
}

/// Returns the answer to a request, or `null` if that is a status.
#[track_caller]
pub(crate) fn request(client: &mut RawClient, subject: &str, body: &str) -> Value {
    client.send(format!("PUB {subject} r {}\r\n{body}\r\n", body.len()));
    serde_json::from_slice(&client.message().payload).unwrap_or_default()
}

/// Creates a stream on the subject `name`, and returns the code of the error or `null`.
#[track_caller]
fn try_stream(client: &mut RawClient, name: &str) -> Value {
    let answer = request(
        client,
        &format!("$JS.API.STREAM.CREATE.{name}"),
        &json!({"name": name}).to_string(),
    );
    assert!(answer.is_object());
    answer["error"]["err_code"].clone()
}

/// Creates the stream `S` with the consumer `c`, and stores messages in it.
#[track_caller]
pub(crate) fn fill(client: &mut RawClient, payloads: &[&str]) {
    assert_eq!(try_stream(client, "S"), Value::Null);
    let body = r#"{"stream_name":"S","config":{"durable_name":"c","ack_policy":"explicit"}}"#;
    assert_eq!(
        request(client, "$JS.API.CONSUMER.CREATE.S.c", body)["name"],
        "c"
    );
    for (sequence, payload) in (1..).zip(payloads) {
        assert_eq!(request(client, "S", payload)["seq"], sequence);
    }
}

/// Returns the number of messages in the stream `S`.
#[track_caller]
fn stored(client: &mut RawClient) -> Value {
    request(client, "$JS.API.STREAM.INFO.S", "")["state"]["messages"].take()
}
