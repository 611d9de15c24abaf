//! Requests of clients, and their connections. An inbox stays open, so that no answer is missed.

use gnatsd_sim::Hosts;
use gnatsd_streams::interface::Nanos;

use crate::message::{Message, text_of};

/// The time of a request, and all its answers.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) sent_at: Nanos,
    pub(crate) answers: Vec<Message>,
}

/// The connection of a client.
pub(crate) struct Connection {
    pub(super) member: usize,
    pub(super) account: &'static str,
    socket: usize,
    input: Vec<u8>,
}

fn publication(message: &Message, reply: &str) -> Vec<u8> {
    let Message {
        subject,
        headers,
        payload,
        ..
    } = message;
    let line = match headers.len() {
        0 => format!("PUB {subject} {reply} {}", payload.len()),
        len => format!("HPUB {subject} {reply} {len} {}", len + payload.len()),
    };
    [format!("{line}\r\n{headers}").as_bytes(), payload, b"\r\n"].concat()
}

impl Connection {
    pub(crate) fn open(hosts: &mut Hosts, member: usize, account: &'static str) -> Self {
        Self {
            member,
            account,
            socket: hosts.connect(member, account),
            input: Vec::new(),
        }
    }

    pub(crate) fn write(&self, hosts: &mut Hosts, bytes: impl AsRef<[u8]>) {
        hosts.write(self.member, self.socket, bytes.as_ref());
    }

    /// Subscribes to an inbox with the sid `number`, and sends a request.
    pub(super) fn send(&self, hosts: &mut Hosts, number: usize, request: &Message) {
        let inbox = format!("_INBOX.{number}");
        let start = format!("SUB {inbox} {number}\r\n");
        self.write(
            hosts,
            [start.into_bytes(), publication(request, &inbox)].concat(),
        );
    }

    /// Sends a message with a reply subject, unless that is empty.
    pub(crate) fn publish(&self, hosts: &mut Hosts, message: &Message, reply: &str) {
        self.write(hosts, publication(message, reply));
    }

    /// Returns the next message with its sid.
    pub(crate) fn receive(&mut self, hosts: &mut Hosts) -> Option<(usize, Message)> {
        hosts.read(self.member, self.socket, &mut self.input);
        loop {
            let start = self.input.iter().position(|it| *it == b'\n')? + 1;
            let line = text_of(&self.input[..start]);
            let words = Vec::from_iter(line.split_whitespace());
            let (subject, sid, reply, header_len, total) = match words[..] {
                ["MSG", subject, sid, ref reply @ .., total] => (subject, sid, reply, "0", total),
                ["HMSG", subject, sid, ref reply @ .., len, total] => {
                    (subject, sid, reply, len, total)
                }
                ["INFO" | "PING", ..] => {
                    self.input.drain(..start);
                    continue;
                }
                _ => panic!("a client gets {line}"),
            };
            let [sid, header_len, total] =
                [sid, header_len, total].map(|it| it.parse::<usize>().expect("a number"));
            let body = self.input.get(start..start + total + 2)?;
            let message = Message {
                reply: reply.concat(),
                headers: text_of(&body[..header_len]),
                ..Message::new(subject, &body[header_len..total])
            };
            self.input.drain(..start + total + 2);
            return Some((sid, message));
        }
    }
}
