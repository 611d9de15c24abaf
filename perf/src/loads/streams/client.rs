//! Clients of JetStream, which check every answer.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::PollFlags;
use serde_json::{Value, json};

use crate::Result;
use crate::loads::sampler::Random;
use crate::loads::{Load, Stop};
use crate::wire::kept::Message;
use crate::wire::{self, Connection, SMALL_READ_BYTES};

/// Number of digits of the number with which each payload begins.
pub(super) const DIGITS: usize = 10;
/// Number of messages that a consumer asks for, as in nats.go. It asks again after half of them.
pub(super) const BATCH: u64 = 500;
/// Time limit for a pull, and for the server to process acknowledgements.
const PATIENCE: Duration = Duration::from_secs(20);

/// Connection with one subscription for all its answers.
pub(super) struct Client {
    connection: Connection,
    index: usize,
    inbox: String,
    outgoing: Vec<u8>,
    buffer: Vec<u8>,
    /// Number of answers or deliveries that the client waits for.
    in_flight: u64,
}

impl Client {
    /// Connects a client. Its `index` must differ from those of the other clients.
    pub(super) fn connect(load: &Load, index: usize) -> Result<Self> {
        // Clients use the members of a cluster in turn.
        let server = load
            .other_servers
            .get(index % 3)
            .map_or(&load.server, |it| &it.0);
        let mut connection = Connection::connect(server)?;
        let inbox = format!("_INBOX.{index:022}");
        connection.scanner.keep_messages();
        connection.subscribe(&format!("{inbox}.*"), None)?;
        Ok(Client {
            index,
            connection,
            inbox,
            outgoing: Vec::new(),
            buffer: vec![0; SMALL_READ_BYTES],
            in_flight: 0,
        })
    }

    pub(super) fn index(&self) -> usize {
        self.index
    }

    /// Queues a request whose reply subject ends with `number`. Unless `size` is 0, the payload
    /// begins with that number, too.
    pub(super) fn push(&mut self, subject: std::fmt::Arguments<'_>, number: u64, size: usize) {
        let Client {
            inbox, outgoing, ..
        } = self;
        // Writing to a vector does not fail.
        let _ = write!(
            outgoing,
            "PUB {subject} {inbox}.{number:0DIGITS$} {size}\r\n"
        );
        let end = outgoing.len() + size;
        let _ = write!(outgoing, "{number:0DIGITS$}");
        outgoing.resize(end, b'x');
        outgoing.extend_from_slice(b"\r\n");
    }

    /// Queues a line of a service's log as JSON, cut or filled to `size` bytes.
    pub(super) fn push_log_line(&mut self, number: u64, size: usize, random: &mut Random) {
        self.push(format_args!("s.log"), number, size);
        let end = self.outgoing.len() - 2;
        let service = ["cart", "search", "billing"][random.below(3)];
        let status = [200, 200, 404][random.below(3)];
        let [item, ms, high, low] = [100_000, 900, 1 << 32, 1 << 32].map(|it| random.below(it));
        let [minute, second, part] = [number / 60_000 % 60, number / 1000 % 60, number % 1000];
        let _ = write!(
            &mut self.outgoing[end - size..end],
            "{{\"time\": \"2026-03-01T10:{minute:02}:{second:02}.{part:03}Z\", \"level\": \"info\", \
             \"service\": \"{service}\", \"path\": \"/api/v1/items/{item}\", \"status\": {status}, \
             \"ms\": {ms}, \"trace\": \"{high:08x}{low:08x}\"}}"
        );
    }

    /// Queues an atomic batch with the `id`. Only its last message asks for an answer.
    pub(super) fn push_atomic(&mut self, id: u64, count: u64, size: usize) {
        for number in 1..=count {
            let mut headers =
                format!("NATS/1.0\r\nNats-Batch-Id: {id}\r\nNats-Batch-Sequence: {number}\r\n");
            let mut subjects = format!("s.{}.device.{number}.temperature", id % 100);
            if number == count {
                headers += "Nats-Batch-Commit: 1\r\n";
                subjects = format!("{subjects} {}.{id}", self.inbox);
            }
            let head = headers.len() + 2;
            let total = head + size;
            let _ = write!(
                self.outgoing,
                "HPUB {subjects} {head} {total}\r\n{headers}\r\n{number:x<size$}\r\n"
            );
        }
    }

    /// Queues the subscription for the last answer to each fast batch.
    pub(super) fn await_fast_batches(&mut self) {
        let _ = write!(self.outgoing, "SUB {}.*.*.*.*.3.$FI 99\r\n", self.inbox);
    }

    /// Queues a fast batch with the `id`, and a further message that ends it.
    pub(super) fn push_fast(&mut self, id: u64, count: u64, size: usize) {
        for number in 1..=count + 1 {
            let operation = if number > count {
                3
            } else {
                u8::from(number > 1)
            };
            let _ = write!(
                self.outgoing,
                "PUB s.{}.device.{number}.temperature {}.{id}.100.fail.{number}.{operation}.$FI {size}\r\n{number:x<size$}\r\n",
                self.index, self.inbox
            );
        }
    }

    fn push_json(&mut self, call: &str, body: &Value) -> Result<()> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let (inbox, size) = (&self.inbox, body.len());
        Ok(write!(
            self.outgoing,
            "PUB $JS.API.{call} {inbox}.api {size}\r\n{body}\r\n"
        )?)
    }

    /// Sends the queued requests, followed by `more`.
    pub(super) fn flush(&mut self, more: &[u8]) -> Result<()> {
        self.outgoing.extend_from_slice(more);
        self.connection.send(&self.outgoing)?;
        self.outgoing.clear();
        Ok(())
    }

    /// Reads once. `visit` gets each answer, and the buffer for what the client sends next.
    fn receive(
        &mut self,
        mut visit: impl FnMut(Message<'_>, &mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        self.connection.receive_some(&mut self.buffer)?;
        self.connection.scanner.take_messages(|message| {
            if message.headers.starts_with(b"NATS/1.0 ") {
                return Err(refusal(message.headers));
            }
            self.in_flight = self.in_flight.checked_sub(1).ok_or("an answer too many")?;
            visit(message, &mut self.outgoing)
        })
    }

    /// Calls the JetStream API, and waits for the answer.
    pub(super) fn call(&mut self, call: &str, body: &Value) -> Result<Value> {
        self.push_json(call, body)?;
        self.flush(&[])?;
        self.in_flight += 1;
        let mut answer = Value::Null;
        while self.in_flight > 0 {
            self.receive(|message, _| {
                answer = serde_json::from_slice(message.payload)?;
                Ok(())
            })?;
        }
        match answer.get("error") {
            Some(error) => Err(format!("{call}: {error}").into()),
            None => Ok(answer),
        }
    }

    /// Pulls the messages with these `numbers`, which must arrive in order. `visit` gets the reply
    /// subject of each, and the buffer for what the client sends next.
    pub(super) fn fetch(
        &mut self,
        mut numbers: std::ops::Range<u64>,
        mut visit: impl FnMut(&str, &mut Vec<u8>),
    ) -> Result<()> {
        while !numbers.is_empty() {
            let batch = BATCH.min(numbers.end - numbers.start) - self.in_flight;
            if batch > 0 && self.in_flight <= BATCH / 2 {
                let pull = json!({"batch": batch, "expires": PATIENCE.as_nanos()});
                self.push_json("CONSUMER.MSG.NEXT.S.c", &pull)?;
                self.in_flight += batch;
            }
            self.flush(&[])?;
            self.receive(|message, outgoing| {
                visit(message.reply, outgoing);
                expect("delivery", leading_number(message.payload), numbers.next())
            })?;
        }
        self.flush(&[])
    }

    /// Waits until the server has processed the acknowledgements of `count` deliveries.
    pub(super) fn wait_for_floor(&mut self, count: u64) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let info = self.call("CONSUMER.INFO.S.c", &Value::Null)?;
            let floor = info["ack_floor"]["consumer_seq"].as_u64();
            if floor == Some(count) || Instant::now() > deadline {
                return expect("acknowledged deliveries", floor, Some(count));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Lets each client keep up to `window` requests in flight until `stop`, and waits for all answers.
/// Returns their number. `push` queues one request, and `check` gets each answer.
pub(super) fn exchange(
    clients: &mut [Client],
    window: u64,
    stop: Stop,
    mut push: impl FnMut(&mut Client),
    mut check: impl FnMut(Message<'_>) -> Result<()>,
) -> Result<u64> {
    let (begin, mut sent) = (Instant::now(), 0);
    loop {
        let goal = match stop {
            Stop::After(time) if begin.elapsed() >= time => sent,
            Stop::After(_) => u64::MAX,
            Stop::Messages(count) => count,
        };
        for client in clients.iter_mut().filter(|it| it.in_flight <= window / 2) {
            let count = (window - client.in_flight).min(goal - sent);
            (0..count).for_each(|_| push(client));
            client.in_flight += count;
            sent += count;
            client.flush(&[])?;
        }
        if clients.iter().all(|client| client.in_flight == 0) {
            return Ok(sent);
        }
        let all: Vec<_> = clients
            .iter()
            .map(|it| (&it.connection, PollFlags::IN))
            .collect();
        for (ready, client) in wire::wait_for(&all)?.into_iter().zip(&mut *clients) {
            if !ready.is_empty() {
                client.receive(|message, _| check(message))?;
            }
        }
    }
}

/// Appends the acknowledgement of a delivery.
pub(super) fn acknowledge(reply: &str, outgoing: &mut Vec<u8>) {
    for part in ["PUB ", reply, " 4\r\n+ACK\r\n"] {
        outgoing.extend_from_slice(part.as_bytes());
    }
}

/// Returns the sequence in the answer to a published message.
pub(super) fn sequence_of(answer: &[u8]) -> Result<u64> {
    const KEY: &[u8] = b"\"seq\":";
    let at = answer.windows(KEY.len()).position(|it| it == KEY);
    let sequence = at.and_then(|at| leading_number(answer[at + KEY.len()..].trim_ascii_start()));
    sequence.filter(|it| *it > 0).ok_or_else(|| refusal(answer))
}

/// Checks that the answer to a get has the value that was stored for its key.
pub(super) fn check_value(answer: Message<'_>) -> Result<()> {
    let key = answer.subject.rsplit('.').next().unwrap_or_default();
    expect("value", leading_number(answer.payload), Some(key.parse()?))
}

fn leading_number(bytes: &[u8]) -> Option<u64> {
    let digits = bytes.split(|byte| !byte.is_ascii_digit()).next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

fn refusal(answer: &[u8]) -> Box<dyn std::error::Error> {
    format!("the server answers {}", answer.escape_ascii()).into()
}

/// Returns an error that names `what` unless the two values are equal.
pub(super) fn expect<T: PartialEq + std::fmt::Debug>(
    what: &str,
    found: T,
    wanted: T,
) -> Result<()> {
    match found == wanted {
        true => Ok(()),
        false => Err(format!("{what}: {found:?} instead of {wanted:?}").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_message_is_an_error() {
        assert_eq!(sequence_of(br#"{"stream":"S", "seq": 17}"#).unwrap(), 17);
        assert!(sequence_of(br#"{"error":{"code":503},"stream":"S","seq":0}"#).is_err());
        assert!(sequence_of(b"").is_err());
    }

    #[test]
    fn value_of_another_key_is_an_error() {
        let answer = |payload| Message {
            subject: "_INBOX.1.0000000042",
            reply: "",
            headers: b"",
            payload,
        };
        assert!(check_value(answer(b"0000000042xx")).is_ok());
        assert!(check_value(answer(b"0000000043xx")).is_err());
        assert!(check_value(answer(b"")).is_err());
    }
}
