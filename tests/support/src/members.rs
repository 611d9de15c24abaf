//! Clusters whose members store streams. The members are named `n0`, `n1` and so on.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Builder, Driver, Message, Server, TIMEOUT, reserve_port, wait_until};

/// The store and the port for routes of each member. They outlast the processes.
#[derive(Debug)]
pub struct Members {
    driver: Driver,
    cores: usize,
    places: Vec<(TempDir, u16)>,
}

impl Members {
    /// Prepares `count` members with `cores` shards each.
    pub fn new(driver: Driver, cores: usize, count: usize) -> Self {
        let place = |_| (TempDir::new().expect("a directory"), reserve_port());
        Self {
            driver,
            cores,
            places: (0..count).map(place).collect(),
        }
    }

    /// Returns the `store_dir` of a member.
    pub fn store(&self, at: usize) -> &Path {
        self.places[at].0.path()
    }

    /// Returns the file of a member, with further settings in the blocks `jetstream` and `cluster`.
    pub fn conf(&self, at: usize, jetstream: &str, cluster: &str) -> String {
        let routes = Vec::from_iter(
            self.places
                .iter()
                .map(|it| format!("nats://127.0.0.1:{}", it.1)),
        );
        let (store, port) = (self.store(at), self.places[at].1);
        format!(
            "server_name: n{at}, server_tags: n{at}
            jetstream {{ store_dir: {store:?}\n{jetstream} }}
            cluster {{ name: C, listen: '127.0.0.1:{port}', routes: {routes:?}\n{cluster} }}"
        )
    }

    /// Returns a builder for a member with the plain file and a monitoring port.
    pub fn member(&self, at: usize) -> Builder {
        Server::with(self.driver)
            .cores(self.cores)
            .monitor()
            .conf(&self.conf(at, "", ""))
    }

    /// Starts all members, and waits until they are healthy.
    pub fn start(&self) -> Vec<Server> {
        self.start_with(|_, member| member)
    }

    /// Works like [`Members::start`], but lets `change` adapt each member.
    pub fn start_with(&self, change: impl Fn(usize, Builder) -> Builder) -> Vec<Server> {
        let all =
            Vec::from_iter((0..self.places.len()).map(|at| change(at, self.member(at)).start()));
        all.iter().for_each(Server::wait_healthy);
        all
    }
}

impl Server {
    /// Waits until `/healthz` succeeds.
    #[track_caller]
    pub fn wait_healthy(&self) {
        wait_until(TIMEOUT, "health", || self.http("/healthz").status == 200);
    }

    /// Sends a request on a new connection. Returns `None` after a second without an answer.
    pub fn try_request(&self, subject: &str, body: &str) -> Option<Message> {
        let mut client = self.login(r#"{"verbose":false,"headers":true,"no_responders":true}"#);
        let inbox = format!("_INBOX.{}.{}", self.pid(), client.cid());
        client.send(format!(
            "SUB {inbox} 1\r\nPUB {subject} {inbox} {}\r\n{body}\r\n",
            body.len()
        ));
        client.message_within(Duration::from_secs(1))
    }

    /// Asks for the information about a stream until it has a leader and meets the condition.
    #[track_caller]
    pub fn wait_stream(&self, stream: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut info = Value::Null;
        wait_until(TIMEOUT, &format!("the stream {stream}"), || {
            let answer = self.try_request(&format!("$JS.API.STREAM.INFO.{stream}"), "");
            info = answer
                .and_then(|it| serde_json::from_slice(&it.payload).ok())
                .unwrap_or_default();
            info["cluster"]["leader"].is_string() && condition(&info)
        });
        info
    }

    /// Waits until all replicas of a stream are current, and returns the index of its leader.
    #[track_caller]
    pub fn leader_of(&self, stream: &str) -> usize {
        let info = self.wait_stream(stream, |info| {
            let mut replicas = info["cluster"]["replicas"].as_array().into_iter().flatten();
            replicas.all(|it| it["current"] == true)
        });
        let name = info["cluster"]["leader"].as_str();
        name.and_then(|it| it[1..].parse().ok())
            .expect("the name of a member")
    }

    /// Makes the member `at` the leader of a stream.
    #[track_caller]
    pub fn move_leader(&self, stream: &str, at: usize) {
        let body = json!({"placement": {"preferred": format!("n{at}")}}).to_string();
        wait_until(TIMEOUT, "the preferred leader", || {
            self.try_request(&format!("$JS.API.STREAM.LEADER.STEPDOWN.{stream}"), &body);
            self.leader_of(stream) == at
        });
    }
}
