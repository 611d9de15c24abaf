//! The *timer* of a session of MQTT 5, by which it expires and its will is delayed.
//!
//! A timer is a push consumer of [`TIMER_STREAM`] that matches no message. Its session subscribes
//! to it, so the stream knows whether the device is connected, also if its server has died. The
//! stream notes in the metadata since when it is not. It then publishes the will and removes the
//! session. A deleted timer ends its session, so that publishes the will, too.
//!
//! nats-server only deletes the consumer after its `inactive_threshold`. The next CONNECT then
//! discards the session.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::api::{Answer, code};
use super::headers::{self, FROM, decode};
use super::names::{Names, Stream, is_token};
use super::record::{Consumer, Record};
use super::will::Will;
use crate::link::dead_letter::WILL_KEY;

/// Name of the stream that has the timers, and the records.
pub const TIMER_STREAM: &str = Stream::Sessions.name();
/// Expiry of a session that never ends.
pub(crate) const NEVER: u32 = u32::MAX;

/// Keys in the metadata, besides [`WILL_KEY`] for the subject of the will.
const RECORD_KEY: &str = "gnatsd.mqtt.record";
const EXPIRY_KEY: &str = "gnatsd.mqtt.expiry_s";
const ABSENT_KEY: &str = "gnatsd.mqtt.absent_since_ms";
const DELAY_KEY: &str = "gnatsd.mqtt.will_delay_s";
const MESSAGE_KEY: &str = "gnatsd.mqtt.will_message";

/// Metadata of a consumer.
pub type Metadata = BTreeMap<String, String>;

/// What a device has asked for.
#[derive(Clone, Debug)]
pub(super) struct Wishes {
    /// Seconds for which the session outlasts the connection.
    pub(super) expiry_s: u32,
    /// A will with a delay.
    pub(super) will: Option<Box<Will>>,
}

impl Wishes {
    pub(super) fn metadata(&self, names: &Names) -> Metadata {
        let mut all = vec![
            (RECORD_KEY, names.record()),
            (EXPIRY_KEY, self.expiry_s.to_string()),
        ];
        if let Some(will) = &self.will {
            all.push((WILL_KEY, String::from_utf8_lossy(&will.subject).into()));
            all.push((DELAY_KEY, will.delay_s().to_string()));
            all.push((MESSAGE_KEY, headers::encode(&will.encode())));
        }
        all.into_iter().map(|it| (it.0.to_owned(), it.1)).collect()
    }

    /// Returns the body of the request that sets `timer`, with an `action` such as `update`.
    pub(super) fn request(&self, timer: &Consumer, names: &Names, action: &str) -> Value {
        let seconds = u64::from(self.expiry_s.max(1)) * u64::from(self.expiry_s != NEVER);
        let config = json!({
            "durable_name": timer.name,
            "deliver_subject": timer.deliver_subject,
            "filter_subject": format!("{}timer", Stream::Sessions.prefix()),
            "deliver_policy": "new",
            "ack_policy": "none",
            "inactive_threshold": seconds * 1_000_000_000,
            "metadata": self.metadata(names),
        });
        json!({"stream_name": TIMER_STREAM, "config": config, "action": action})
    }
}

/// The metadata of a timer. All times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Timer<'a>(&'a Metadata);

impl<'a> Timer<'a> {
    /// Returns `None` unless a consumer with this metadata is a timer.
    pub fn new(metadata: &'a Metadata) -> Option<Self> {
        metadata.contains_key(RECORD_KEY).then_some(Timer(metadata))
    }

    /// Returns the subject of the session's record.
    pub fn record(self) -> &'a str {
        &self.0[RECORD_KEY]
    }

    fn seconds(self, key: &str) -> Option<u32> {
        self.0.get(key)?.parse().ok().filter(|it| *it != NEVER)
    }

    fn after(self, key: &str) -> Option<u64> {
        let ms = 1000 * u64::from(self.seconds(key)?);
        Some(self.absent_since()?.saturating_add(ms))
    }

    /// Returns whether an absence has consequences.
    pub fn is_needed(self) -> bool {
        self.seconds(EXPIRY_KEY)
            .or(self.seconds(DELAY_KEY))
            .is_some()
    }

    /// Returns since when the device is gone, if the stream has noted that.
    pub fn absent_since(self) -> Option<u64> {
        self.0.get(ABSENT_KEY)?.parse().ok()
    }

    /// Returns when the will is due or the session ends, whichever is first.
    pub fn due_at(self) -> Option<u64> {
        [DELAY_KEY, EXPIRY_KEY]
            .into_iter()
            .filter_map(|it| self.after(it))
            .min()
    }

    /// Returns whether the absence has been too long for the session.
    pub fn has_expired(self, now: u64) -> bool {
        self.after(EXPIRY_KEY).is_some_and(|end| end <= now)
    }

    /// Returns whether the next connection gets a new session.
    pub(super) fn is_over(self, now: u64) -> bool {
        self.seconds(EXPIRY_KEY) == Some(0) || self.has_expired(now)
    }

    /// Returns whether it has what a session would write now.
    pub(super) fn is_set_to(self, wanted: &Metadata) -> bool {
        let own = self.0.iter().filter(|it| it.0.starts_with("gnatsd.mqtt."));
        own.eq(wanted)
    }

    /// Returns whether it has a will, which may be invalid.
    pub fn has_will(self) -> bool {
        self.0.contains_key(DELAY_KEY)
    }

    /// Returns the will, if it has a valid one.
    pub fn will(self) -> Option<Will> {
        let mut will = Will::decode(self.0.get(WILL_KEY)?, &decode(self.0.get(MESSAGE_KEY)?))?;
        let hash = self.record().rsplit('.').next().filter(|it| is_token(it))?;
        headers::push_line(&mut will.lines, FROM, |it| it.extend(hash.bytes()));
        Some(will)
    }

    /// Returns the metadata for a device that is absent `since` a time, or is connected.
    pub fn with_absence(self, since: Option<u64>) -> Metadata {
        let mut all = self.0.clone();
        all.remove(ABSENT_KEY);
        all.extend(since.map(|it| (ABSENT_KEY.to_owned(), it.to_string())));
        all
    }

    /// Returns the metadata after the will.
    pub fn without_will(self) -> Metadata {
        let mut all = self.0.clone();
        all.retain(|key, _| ![WILL_KEY, DELAY_KEY, MESSAGE_KEY].contains(&&**key));
        all
    }
}

/// Returns the streams and names of the other consumers of a session. Returns `None` unless
/// `record` is that of the `timer` with this name. A nats-server drops the name when the device
/// connects to it.
pub fn other_consumers(record: &[u8], timer: &str) -> Option<Vec<(&'static str, String)>> {
    let (record, _) = Record::parse(record)?;
    record.timer.as_ref().filter(|it| *it.name == *timer)?;
    let others = record.own_consumers().filter(|it| it.0 != Stream::Sessions);
    Some(others.map(|it| (it.0.name(), it.1.to_owned())).collect())
}

/// Returns whether the answer to `CONSUMER.DELETE` says that the consumer is gone.
pub fn confirms_deletion(answer: &[u8]) -> bool {
    let gone = [code::NO_CONSUMER, code::NO_STREAM];
    !answer.is_empty() && Answer::parse(b"", answer).check("", &gone).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn will_comes_after_its_delay_or_at_the_end_of_the_session() {
        let will = Will::decode("gone", b"\x03\0\0\0\x05\x18\0\0\0\x07x").unwrap();
        for (expiry_s, due_at) in [(NEVER, 8000), (60, 8000), (2, 3000)] {
            let wishes = Wishes {
                expiry_s,
                will: Some(Box::new(will.clone())),
            };
            let set = wishes.metadata(&Names::new("truck", ""));
            let absent = Timer(&set).with_absence(Some(1000));
            assert_eq!(
                (Timer(&set).due_at(), Timer(&absent).due_at()),
                (None, Some(due_at))
            );
            assert_eq!(Timer(&absent).has_expired(due_at), expiry_s == 2);
            assert_eq!(Timer(&absent).will().unwrap().encode(), will.encode());
            assert!(Timer(&set).is_set_to(&set) && !Timer(&absent).is_set_to(&set));
            let rest = Timer(&absent).without_will();
            assert_eq!(Timer(&rest).is_needed(), expiry_s != NEVER);
        }
    }

    #[test]
    fn stored_will_cannot_name_a_subject_of_the_server() {
        for subject in ["$JS.API.STREAM.DELETE.A", "$MQTT.sess.x", "a b", "a.*", ""] {
            assert_eq!(Will::decode(subject, b"\0\0\0\0\0"), None);
        }
    }
}
