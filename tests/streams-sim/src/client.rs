//! Requests of a client that waits for each answer. They panic if the answer is missing.

use gnatsd_streams::interface::Nanos;
use serde_json::{Value, json};

use crate::message::Message;
use crate::router::Inbox;
use crate::server::{SECOND, Server};

/// Formats a time for the API.
pub fn time_text(time: Nanos) -> String {
    let time = jiff::Timestamp::from_nanosecond(time.into());
    time.expect("a time in range").to_string()
}

/// Parses a time of the API.
pub(crate) fn parse_time(text: &str) -> Option<Nanos> {
    let time: jiff::Timestamp = text.parse().ok()?;
    time.as_nanosecond().try_into().ok()
}

/// Returns the object `base` with the fields of `changes`.
pub(crate) fn merged(mut base: Value, changes: Value) -> Value {
    if let (Some(base), Value::Object(changes)) = (base.as_object_mut(), changes) {
        base.extend(changes);
    }
    base
}

#[track_caller]
fn without_error(answer: Value) -> Value {
    assert!(answer["error"].is_null(), "{answer}");
    answer
}

impl Server {
    /// Returns the first answer to a request, or `None` if none arrives within five seconds.
    pub fn try_request(&mut self, message: Message) -> Option<Message> {
        let inbox = self.ask(message);
        self.run_until(5 * SECOND, |server| server.has_received(inbox));
        self.unsubscribe(inbox);
        self.take(inbox).into_iter().next()
    }

    /// Returns the first answer to a request.
    #[track_caller]
    pub fn request(&mut self, message: Message) -> Message {
        let subject = message.subject.clone();
        let Some(answer) = self.try_request(message) else {
            panic!("no answer on {subject}");
        };
        answer
    }

    /// Returns the answer from a subject after `$JS.API.`. Panics if it is an error.
    #[track_caller]
    pub fn api(&mut self, subject: &str, body: Value) -> Value {
        without_error(self.request(Message::api(subject, &body)).json())
    }

    /// Creates a stream with direct gets. The default subjects of the stream `S` are `s.>`.
    #[track_caller]
    pub fn add_stream(&mut self, name: &str, config: Value) -> Value {
        self.api(
            &format!("STREAM.CREATE.{name}"),
            stream_config(name, config),
        )
    }

    /// Creates or updates a consumer. By default it is durable, with explicit acknowledgements.
    #[track_caller]
    pub fn add_consumer(&mut self, stream: &str, name: &str, config: Value) -> Value {
        without_error(self.request(consumer_request(stream, name, config)).json())
    }

    /// Returns the state of a stream.
    #[track_caller]
    pub fn state(&mut self, stream: &str) -> Value {
        self.api(&format!("STREAM.INFO.{stream}"), Value::Null)["state"].take()
    }

    /// Stores a message, and returns its sequence.
    #[track_caller]
    pub fn store(&mut self, message: Message) -> u64 {
        let answer = without_error(self.request(message).json());
        answer["seq"].as_u64().expect("a sequence")
    }

    /// Sends an atomic batch, and returns the answer to its last message.
    #[track_caller]
    pub fn commit(&mut self, messages: impl IntoIterator<Item = Message>) -> Value {
        let mut batch = atomic_batch("batch", messages);
        let last = batch.pop().expect("a message");
        batch.iter().for_each(|it| self.send(it));
        self.request(last).json()
    }

    /// Sends a pull request to `stream.consumer`, and returns the subscription for its messages.
    pub fn pull(&mut self, consumer: &str, body: Value) -> Inbox {
        let inbox = self.ask(Message::api(
            &format!("CONSUMER.MSG.NEXT.{consumer}"),
            &body,
        ));
        self.settle();
        inbox
    }

    /// Returns all answers that a request gets without a timer.
    pub fn request_many(&mut self, message: Message) -> Vec<Message> {
        let inbox = self.ask(message);
        self.settle();
        self.unsubscribe(inbox);
        self.take(inbox)
    }

    /// Returns up to `batch` messages that `stream.consumer` has now.
    pub fn fetch(&mut self, consumer: &str, batch: u64) -> Vec<Message> {
        let subject = format!("CONSUMER.MSG.NEXT.{consumer}");
        let mut messages = self.request_many(Message::api(
            &subject,
            &json!({"batch": batch, "no_wait": true}),
        ));
        messages.retain(|message| message.delivery().is_some());
        messages
    }

    /// Sends an acknowledgement such as `+ACK`, and waits for its confirmation.
    #[track_caller]
    pub fn acknowledge(&mut self, delivered: &Message, kind: &str) {
        assert_eq!(
            self.request(Message::new(&delivered.reply, kind)).text(),
            ""
        );
    }

    /// Returns all messages of a stream, as answers to a direct get.
    pub fn read_all(&mut self, stream: &str) -> Vec<Message> {
        Client::read_all(self, stream)
    }
}

/// The requests with which a client reads the content of a server or a cluster.
pub trait Client {
    /// Returns the answer from a subject after `$JS.API.`. Panics if it is an error.
    fn api(&mut self, subject: &str, body: Value) -> Value;

    /// Returns all answers that a request gets without a timer.
    fn request_many(&mut self, message: Message) -> Vec<Message>;

    /// Returns all messages of a stream, as answers to a direct get.
    fn read_all(&mut self, stream: &str) -> Vec<Message> {
        let (subject, mut all) = (format!("DIRECT.GET.{stream}"), Vec::<Message>::new());
        loop {
            let last = all.last().and_then(|it| it.number("Nats-Sequence"));
            let body = json!({"seq": last.unwrap_or(0) + 1, "batch": 10_000, "next_by_subj": ">"});
            let mut batch = self.request_many(Message::api(&subject, &body));
            let end = batch.pop().expect("an answer to a direct get");
            assert!(
                matches!(end.status(), "204 EOB" | "404 Message Not Found"),
                "{end:?}"
            );
            let is_complete = batch.is_empty() || end.number("Nats-Num-Pending") == Some(0);
            all.extend(batch);
            if is_complete {
                return all;
            }
        }
    }
}

impl Client for Server {
    fn api(&mut self, subject: &str, body: Value) -> Value {
        Server::api(self, subject, body)
    }

    fn request_many(&mut self, message: Message) -> Vec<Message> {
        Server::request_many(self, message)
    }
}

/// Completes a configuration with the defaults of [`Server::add_stream`].
pub(crate) fn stream_config(name: &str, config: Value) -> Value {
    let mut base = json!({"name": name, "allow_direct": true});
    if config["mirror"].is_null() {
        base["subjects"] = json!([format!("{}.>", name.to_lowercase())]);
    }
    merged(base, config)
}

/// Returns the request of [`Server::add_consumer`].
pub(crate) fn consumer_request(stream: &str, name: &str, config: Value) -> Message {
    let base = json!({"name": name, "durable_name": name, "ack_policy": "explicit"});
    let body = json!({"stream_name": stream, "config": merged(base, config)});
    Message::api(&format!("CONSUMER.CREATE.{stream}.{name}"), &body)
}

/// Gives messages the headers of an atomic batch that ends with the last one.
pub(crate) fn atomic_batch(id: &str, messages: impl IntoIterator<Item = Message>) -> Vec<Message> {
    let mut batch = Vec::from_iter(messages.into_iter().zip(1..).map(|(message, number)| {
        message
            .with("Nats-Batch-Id", id)
            .with("Nats-Batch-Sequence", number)
    }));
    let last = batch.pop().map(|it| it.with("Nats-Batch-Commit", 1));
    batch.extend(last);
    batch
}
