//! The requests of a history, and what their answers say.
//!
//! The number of a request marks its effect. It is the payload of a message and the description of
//! a configuration, and it decides the first sequence of a stream.

use gnatsd_streams::interface::Nanos;
use serde_json::{Value, json};

use crate::client::stream_config;
use crate::members::Call;
use crate::message::Message;

/// Number of sequences for each creation.
const SEQUENCES: u64 = 1000;
/// The subject of `S` whose messages stay.
pub(super) const KEPT: &str = "s.kept";
/// The subject of `S` that is purged.
pub(super) const PURGED: &str = "s.purged";
pub(super) const NOT_FOUND: Verdict = Verdict::Refused(10059);

pub(super) type Name = &'static str;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    /// Creates a stream with one subject.
    Create(Name, Name),
    Update(Name, Name),
    Delete(Name),
    /// Deletes all streams.
    PurgeAccount,
    /// Sends the archive of `S` to the inbox of the request.
    Backup,
    Info(Name),
    Names,
    Publish(Name),
    Purge,
    /// Gets the last message on [`KEPT`].
    Get {
        is_direct: bool,
    },
    /// Gets all messages of a stream.
    Read(Name),
    Pull,
    /// Ends the deliveries of a sequence.
    Acknowledge(u64, Message),
    /// A request of which only the number of answers is checked.
    Other(Message),
}

impl Intent {
    pub(super) fn message(
        &self,
        number: usize,
        replicas: [usize; 4],
        avoided: Option<(Name, usize)>,
    ) -> Message {
        let api = |call: &str, name: &str, body| Message::api(&format!("{call}.{name}"), &body);
        match self {
            Self::Create(name, subject) | Self::Update(name, subject) => {
                let mut config = stream_config(
                    name,
                    json!({
                        "subjects": [subject],
                        "description": number.to_string(),
                        "num_replicas": replicas["SXY".find(name).expect("a known stream")],
                    }),
                );
                if matches!(self, Self::Update(..)) {
                    if let Some((_, member)) = avoided.filter(|it| it.0 == *name) {
                        config["placement"] = json!({"tags": [format!("!n{member}")]});
                    }
                    return api("STREAM.UPDATE", name, config);
                }
                config["first_seq"] = json!(number as u64 * SEQUENCES + 1);
                api("STREAM.CREATE", name, config)
            }
            Self::Delete(name) => api("STREAM.DELETE", name, Value::Null),
            Self::PurgeAccount => api("ACCOUNT.PURGE", "A", Value::Null),
            Self::Backup => api(
                "STREAM.SNAPSHOT",
                "S",
                json!({"deliver_subject": format!("_INBOX.{number}"), "chunk_size": 1024}),
            ),
            Self::Info(name) => api("STREAM.INFO", name, Value::Null),
            Self::Names => Message::api("STREAM.NAMES", &Value::Null),
            Self::Publish(subject) => Message::new(subject, number.to_string()),
            Self::Purge => api("STREAM.PURGE", "S", json!({"filter": PURGED})),
            Self::Get { is_direct } => {
                let call = if *is_direct {
                    "DIRECT.GET"
                } else {
                    "STREAM.MSG.GET"
                };
                api(call, "S", json!({"last_by_subj": KEPT}))
            }
            Self::Read(name) => api(
                "DIRECT.GET",
                name,
                json!({"seq": 1, "batch": SEQUENCES, "next_by_subj": ">"}),
            ),
            Self::Pull => api(
                "CONSUMER.MSG.NEXT",
                "S.C",
                json!({"batch": 50, "no_wait": true}),
            ),
            Self::Acknowledge(_, message) | Self::Other(message) => message.clone(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    /// An error code or a status.
    Refused(u64),
    /// Silence or 10008. The request may take effect at any later time.
    Open,
}

fn parse(answer: &Message) -> (Verdict, Value) {
    let body: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
    let status = answer.status().get(..3).and_then(|it| it.parse().ok());
    let verdict = match body["error"]["err_code"].as_u64().or(status) {
        None => Verdict::Done,
        Some(10008) => Verdict::Open,
        Some(code) => Verdict::Refused(code),
    };
    (verdict, body)
}

/// Returns the number of the request that has created the stream with this sequence.
pub(super) fn creation_of(sequence: u64) -> usize {
    (sequence / SEQUENCES) as usize
}

/// A request with its first answer other than 10008.
pub(super) struct Record<'a> {
    pub(super) number: usize,
    pub(super) intent: &'a Intent,
    pub(super) is_calm: bool,
    /// Whether `S` has a mirror, and may have been away for so long that this answers for it.
    pub(super) may_reach_mirror: bool,
    pub(super) answers: &'a [Message],
    /// Number of answers other than 10008.
    pub(super) answer_count: usize,
    pub(super) start: Nanos,
    /// Time of the answer. An open request never ends.
    pub(super) end: Nanos,
    pub(super) verdict: Verdict,
    pub(super) body: Value,
    /// The last sequence of the stream that the answer shows.
    pub(super) sequence: Option<u64>,
    /// The number of the request whose configuration the answer shows.
    pub(super) version: Option<usize>,
}

impl<'a> Record<'a> {
    pub(super) fn new(
        number: usize,
        (intent, is_calm): &'a (Intent, bool),
        call: &'a Call,
    ) -> Self {
        let mut firm = call
            .answers
            .iter()
            .map(|it| (it.received_at, parse(it)))
            .filter(|it| it.1.0 != Verdict::Open);
        let (end, (verdict, body)) = firm
            .next()
            .unwrap_or((Nanos::MAX, (Verdict::Open, Value::Null)));
        let sequence = match intent {
            _ if verdict != Verdict::Done => None,
            Intent::Publish(_) => body["seq"].as_u64(),
            Intent::Get { is_direct: true } => call.answers[0].number("Nats-Sequence"),
            Intent::Get { .. } => body["message"]["seq"].as_u64(),
            Intent::Other(_) => None,
            _ => body["state"]["last_seq"].as_u64(),
        };
        Self {
            number,
            intent,
            is_calm: *is_calm,
            may_reach_mirror: false,
            answers: &call.answers,
            answer_count: usize::from(verdict != Verdict::Open) + firm.count(),
            start: call.sent_at,
            end,
            verdict,
            sequence,
            version: body["config"]["description"]
                .as_str()
                .filter(|_| !matches!(intent, Intent::Other(_)))
                .and_then(|it| it.parse().ok()),
            body,
        }
    }

    pub(super) fn deletes(&self, name: &str) -> bool {
        *self.intent == Intent::PurgeAccount
            || matches!(self.intent, Intent::Delete(other) if *other == name)
    }

    /// Returns whether the mirror has answered a get for `S` with a message.
    pub(super) fn is_from_mirror(&self) -> bool {
        let is_of_mirror = |it: &Message| it.header("Nats-Stream") == Some("M");
        self.stream() == Some("S") && self.answers.iter().any(is_of_mirror)
    }

    /// Returns whether the answer may have the older state of the mirror. A status names no stream.
    pub(super) fn may_lag(&self) -> bool {
        self.may_reach_mirror && (self.is_from_mirror() || self.verdict == Verdict::Refused(404))
    }

    pub(super) fn may_act(&self) -> bool {
        !matches!(self.verdict, Verdict::Refused(_))
    }

    /// Returns the number of the request that has created the answering stream.
    pub(super) fn creation(&self) -> Option<usize> {
        self.sequence.map(creation_of)
    }

    /// Returns the stream that the request names, or that has acknowledged it.
    pub(super) fn stream(&self) -> Option<&str> {
        match self.intent {
            Intent::Create(name, _)
            | Intent::Update(name, _)
            | Intent::Delete(name)
            | Intent::Info(name)
            | Intent::Read(name) => Some(name),
            Intent::Purge | Intent::Backup | Intent::Get { .. } => Some("S"),
            _ => self.body["stream"].as_str(),
        }
    }

    /// Returns the subject that the request gives to a stream.
    pub(super) fn grant(&self) -> Option<Name> {
        match self.intent {
            Intent::Create(_, subject) | Intent::Update(_, subject) if self.may_act() => {
                Some(subject)
            }
            _ => None,
        }
    }

    /// Returns the stored messages that the answers show, as sequence and number of the publish.
    pub(super) fn messages(&self) -> Vec<(u64, usize)> {
        if let Intent::Publish(_) = self.intent {
            return Vec::from_iter(self.sequence.map(|it| (it, self.number)));
        }
        let shown = self
            .answers
            .iter()
            .filter(|it| it.status().is_empty())
            .filter_map(|it| {
                let sequence = it
                    .delivery()
                    .map(|it| it.sequence)
                    .or(it.number("Nats-Sequence"))?;
                Some((
                    sequence,
                    it.text().parse().expect("the number of a publish"),
                ))
            });
        shown.collect()
    }
}

impl std::fmt::Display for Record<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        let verdicts = Vec::from_iter(self.answers.iter().map(|it| parse(it).0));
        write!(f, "#{} {:?} {verdicts:?}", self.number, self.intent)
    }
}
