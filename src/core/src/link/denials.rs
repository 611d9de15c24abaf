//! How the streams learn the deny lists of a requester.
//!
//! Only the server of a client or of a leaf connection knows its permissions. That server adds the
//! denied subjects to the headers of each request that can read stored messages, or can define a
//! stream. The streams obey all such fields. A forged one thus only restricts its own request.

use super::protocol::has_separator;
use crate::permissions::copies::{
    ANSWER_PREFIX, HELD_PREFIX, any_name, any_topics, behind, is_for_sessions,
};
use crate::permissions::{Entry, Permissions};
use crate::proto::headers::{FIRST_LINE, LINE_END, fields};
use crate::proto::mqtt::held_subject;
use crate::subject::{matches_tokens, overlaps_tokens, tokens};

/// Start of the names of the headers of a [mark](Denials::mark).
pub const MARK_START: &str = "Nats-Denied-";
/// Header with patterns whose messages the requester must not get. Blanks separate them.
const SUBSCRIBE: &str = "Nats-Denied-Subscribe";
/// Header with patterns to which the requester must not publish.
const PUBLISH: &str = "Nats-Denied-Publish";
/// Header that says that no MQTT session has sent the request. Only sessions may have wide filters.
const SESSION: &str = "Nats-Denied-Session";

/// Starts of the subjects on which servers talk. They are denied to many users, and overlap each
/// pattern that begins with a wildcard.
const OF_SERVERS: [&[u8]; 2] = [b"$SYS.", b"$JS."];
/// Starts of the subjects on which libraries and servers expect answers. A user who must not
/// publish there still gets its own ones.
const INBOXES: [&str; 6] = [
    "_INBOX",
    "_R_.",
    "$JS.",
    "$JSC.",
    ANSWER_PREFIX,
    "$MQTT.sub.",
];

/// What a request to JetStream can do with messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Power {
    /// The request pulls stored messages from a consumer.
    Pulls,
    /// The request reads stored messages without a consumer, as a get does.
    Reads,
    /// The request defines a stream, a consumer or a backup, which can send stored messages to
    /// other subjects.
    Defines,
}

impl Power {
    /// Returns the power of a message, or `None` if it is no such request. The call can have any
    /// prefix, because only the server behind a leaf connection may know that as an import.
    pub(crate) fn of(subject: &[u8], payload: &[u8]) -> Option<Self> {
        if subject.starts_with(b"$JS.ACK.") {
            return payload.starts_with(b"+NXT").then_some(Power::Pulls);
        }
        let mut previous = &b""[..];
        for token in tokens(subject) {
            return Some(match (std::mem::replace(&mut previous, token), token) {
                // A put is stored with its headers.
                (_, b"$KV" | b"$OBJ") => return None,
                (b"CONSUMER", b"MSG") => Power::Pulls,
                (b"STREAM", b"MSG") | (b"DIRECT", b"GET") => Power::Reads,
                (b"STREAM", b"CREATE" | b"UPDATE" | b"RESTORE" | b"SNAPSHOT")
                | (b"CONSUMER", b"CREATE" | b"DURABLE" | b"RESET") => Power::Defines,
                _ => continue,
            });
        }
        None
    }
}

/// Returns whether `lists` keep a stored message, which has this subject and these headers, from a
/// subscription in the group `queue`.
pub(crate) fn denies_message(
    lists: &Permissions,
    (subject, headers): (&[u8], &[u8]),
    queue: Option<&[u8]>,
) -> bool {
    let mut names = [subject].into_iter().chain(held_subject(subject, headers));
    names.any(|it| lists.denies_delivery(it, queue))
}

/// Returns whether a request with this `reply` subject comes from the session of a device. No
/// client may use such a subject.
pub(crate) fn is_from_session(reply: &[u8]) -> bool {
    reply.starts_with(ANSWER_PREFIX.as_bytes())
}

fn is_inbox(subject: &[u8]) -> bool {
    INBOXES.iter().any(|it| subject.starts_with(it.as_bytes()))
}

type Tokens<'a> = std::iter::Copied<std::slice::Iter<'a, &'a [u8]>>;

/// Patterns, each with a blank before it. Any client can send megabytes of them, so they are not
/// compiled, and each question is charged.
#[derive(Clone, Debug, Default)]
struct List(Vec<u8>);

impl List {
    fn of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut list = List::default();
        let patterns = entries.into_iter().map(|it| it.subject.as_bytes());
        patterns
            .filter(|it| !has_separator(it))
            .for_each(|it| list.push(it));
        list
    }

    fn push(&mut self, patterns: &[u8]) {
        self.0.push(b' ');
        self.0.extend_from_slice(patterns);
    }

    fn patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|&byte| byte == b' ').skip(1)
    }

    /// Returns whether `is_related` holds for a pattern and the tokens of `subject`. That is split
    /// only once, so that the cost is the sum of both lengths and not their product.
    fn any(&self, subject: &[u8], is_related: impl Fn(&[u8], Tokens<'_>) -> bool) -> bool {
        let mut given = Vec::new();
        let may_be_related = |own: &&[u8]| match [own.first(), subject.first()] {
            [Some(b'*' | b'>'), _] | [_, Some(b'*' | b'>')] => true,
            [own, other] => own == other,
        };
        self.patterns().filter(may_be_related).any(|it| {
            if given.is_empty() {
                given.extend(tokens(subject));
            }
            is_related(it, given.iter().copied())
        })
    }

    fn has(&self, subject: &[u8]) -> bool {
        !subject.is_empty()
            && any_name(subject, |name| {
                self.any(name, |own, it| matches_tokens(own, it))
            })
    }

    fn overlaps(&self, pattern: &[u8]) -> bool {
        self.any(pattern, |own, it| overlaps_tokens(own, it))
    }

    /// Works like [`overlaps`](Self::overlaps) without the subjects [of servers](OF_SERVERS).
    fn overlaps_ordinary(&self, pattern: &[u8]) -> bool {
        let is_ordinary = |own: &[u8]| !OF_SERVERS.iter().any(|it| own.starts_with(it));
        self.any(pattern, |own, it| {
            is_ordinary(own) && overlaps_tokens(own, it)
        })
    }
}

/// The subjects that a requester is denied.
#[derive(Clone, Debug, Default)]
pub struct Denials {
    subscribe: List,
    publish: List,
    /// Whether the request defines something, and comes from no session.
    is_of_client: bool,
}

impl Denials {
    /// Returns what `lists` deny to a request with this `power` and `reply` subject, if anything.
    ///
    /// # Cost
    /// Linear in the size of the lists.
    pub(crate) fn of(lists: &Permissions, power: Power, reply: &[u8]) -> Option<Self> {
        let rules = lists.rules();
        let mut denials = Denials {
            // A request has no queue group.
            subscribe: List::of(rules.subscribe.deny.iter().filter(|it| it.queue.is_none())),
            publish: List::of(
                rules
                    .publish
                    .deny
                    .iter()
                    .filter(|_| power == Power::Defines),
            ),
            is_of_client: power == Power::Defines && !is_from_session(reply),
        };
        // The requester could have any payload of its own published there.
        if lists.denies_publishing(reply) && !is_inbox(reply) {
            denials.subscribe.push(b">");
        }
        (denials.memory_bytes() > 0).then_some(denials)
    }

    /// Returns the denials of a requester whose lists are unknown, and can have any subject.
    pub(crate) fn all() -> Self {
        let [subscribe, publish] = [(); 2].map(|()| List(b" >".into()));
        Denials {
            subscribe,
            publish,
            is_of_client: true,
        }
    }

    /// Returns the denials that have only these [subscribe patterns](Self::subscribe_patterns).
    pub fn withholding(patterns: &str) -> Self {
        let mut denials = Denials::default();
        denials.subscribe.push(patterns.as_bytes());
        denials
    }

    /// Returns the patterns whose messages the requester must not get. Blanks separate them.
    pub fn subscribe_patterns(&self) -> String {
        String::from_utf8_lossy(self.subscribe.0.trim_ascii_start()).into()
    }

    /// Returns `headers` with the fields for these subjects.
    pub fn mark(&self, headers: &[u8]) -> Vec<u8> {
        // These fields come first, so that no malformed line of the client hides them.
        let mut out = FIRST_LINE.to_vec();
        for (name, List(list)) in [(SUBSCRIBE, &self.subscribe), (PUBLISH, &self.publish)] {
            if !list.is_empty() {
                out.extend([name.as_bytes(), b":", list, LINE_END].concat());
            }
        }
        if self.is_of_client {
            out.extend([SESSION.as_bytes(), b": true", LINE_END].concat());
        }
        let rest = memchr::memchr(b'\n', headers).map(|end| &headers[end + 1..]);
        out.extend_from_slice(rest.filter(|it| !it.is_empty()).unwrap_or(LINE_END));
        out
    }

    /// Reads the [marks](Self::mark) in the headers of a request. Returns `None` if there are none.
    #[inline]
    pub fn parse(headers: &[u8]) -> Option<Self> {
        (headers.len() > PUBLISH.len()).then(|| Self::search(headers))?
    }

    fn search(headers: &[u8]) -> Option<Self> {
        let mut denials = Denials::default();
        for (name, value) in fields(headers) {
            if name == SUBSCRIBE.as_bytes() {
                denials.subscribe.push(value);
            } else if name == PUBLISH.as_bytes() {
                denials.publish.push(value);
            }
            denials.is_of_client |= name == SESSION.as_bytes();
        }
        (denials.memory_bytes() > 0).then_some(denials)
    }

    /// Returns the memory of the lists in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.subscribe.0.len() + self.publish.0.len()
    }

    /// Returns the work for one question, in units of about 10 ns.
    pub fn work(&self) -> usize {
        10 + self.memory_bytes() / 4
    }

    /// Returns whether a request for a consumer can come from the session of a device.
    pub fn may_be_of_session(&self) -> bool {
        !self.is_of_client
    }

    /// Returns whether the requester must not get some messages.
    pub fn withholds_any(&self) -> bool {
        !self.subscribe.0.is_empty()
    }

    /// Returns whether the requester must not get a stored message. The answer to a session can
    /// have the message of any topic.
    pub fn withholds(&self, subject: &[u8], headers: &[u8]) -> bool {
        self.subscribe.has(subject)
            || held_subject(subject, headers).is_some_and(|it| self.subscribe.has(it))
            || subject.starts_with(ANSWER_PREFIX.as_bytes()) && self.withholds_ordinary(b">")
    }

    /// Returns whether the requester must not get some of the messages that match `pattern`.
    pub fn withholds_some(&self, pattern: &[u8]) -> bool {
        let hides_topics = |prefix| behind(pattern, prefix).is_some();
        self.subscribe.overlaps(pattern)
            || any_topics(pattern, |it| self.withholds_ordinary(it))
            || [HELD_PREFIX, ANSWER_PREFIX].into_iter().any(hides_topics)
                && self.withholds_ordinary(b">")
    }

    /// Returns whether the list for subscribing has some of the subjects that match `pattern`,
    /// apart from those on which servers talk.
    pub fn withholds_ordinary(&self, pattern: &[u8]) -> bool {
        self.subscribe.overlaps_ordinary(pattern)
    }

    /// Returns whether the requester must not have a stream send its messages to `subject`.
    pub fn forbids_deliveries(&self, subject: &[u8]) -> bool {
        self.publish.has(subject) && !is_inbox(subject)
    }

    /// Returns whether the requester must not publish to some of the subjects that match `pattern`.
    pub fn forbids_publishing(&self, pattern: &[u8]) -> bool {
        self.publish.overlaps(pattern)
            || pattern.starts_with(b"$") && any_topics(pattern, |it| self.publish.overlaps(it))
            || is_for_sessions(pattern) && !self.publish.0.is_empty()
    }

    /// Works like [`forbids_publishing`](Self::forbids_publishing) for messages that are only
    /// stored, and so reach no server.
    pub fn forbids_storing(&self, pattern: &[u8]) -> bool {
        match pattern {
            [b'*' | b'>', ..] => self.publish.overlaps_ordinary(pattern),
            _ => self.forbids_publishing(pattern),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denials(publish: &[&str], subscribe: &[&str], power: Power, reply: &str) -> Option<Denials> {
        let entry = |it: &&str| Entry {
            subject: (*it).into(),
            queue: None,
        };
        let [publish, subscribe] = [publish, subscribe].map(|it| it.iter().map(entry).collect());
        Denials::of(
            &Permissions::denying(publish, subscribe),
            power,
            reply.as_bytes(),
        )
    }

    #[test]
    fn only_requests_have_a_power() {
        for (subject, payload, power) in [
            ("$JS.API.STREAM.CREATE.S", "", Some(Power::Defines)),
            (
                "$JS.hub.API.DIRECT.GET.KV_b.$KV.b.k",
                "",
                Some(Power::Reads),
            ),
            ("any.prefix.STREAM.MSG.GET.S", "", Some(Power::Reads)),
            ("$JS.API.CONSUMER.MSG.NEXT.S.c", "", Some(Power::Pulls)),
            ("$JS.ACK.S.c.1.1.1.1.0", "+NXT", Some(Power::Pulls)),
            ("$JS.ACK.S.c.1.1.1.1.0", "+ACK", None),
            ("$JS.API.STREAM.INFO.S", "", None),
            ("$JS.hub.API.$KV.b.STREAM.CREATE", "", None),
        ] {
            assert_eq!(
                Power::of(subject.as_bytes(), payload.as_bytes()),
                power,
                "{subject}"
            );
        }
    }

    #[test]
    fn no_header_of_a_client_hides_a_mark_and_marks_add_up() {
        let first = denials(&["w"], &["a.>"], Power::Defines, "").unwrap();
        let second = denials(&["x"], &["b"], Power::Reads, "").unwrap();
        for headers in [
            "",
            "x",
            "\n",
            "NATS/1.0\r\n\r\n",
            "NATS/1.0\r\nNats-Denied-Subscribe: \r\n\r\n",
            "\r\n\r\n more\r\nNats-Denied-Subscribe: other\r\n",
        ] {
            let both = Denials::parse(&second.mark(&first.mark(headers.as_bytes()))).unwrap();
            let is_withheld = |it: &str| both.withholds(it.as_bytes(), b"");
            assert_eq!(["a.1", "b", "c"].map(is_withheld), [true, true, false]);
            assert!(both.forbids_publishing(b"w") && !both.forbids_publishing(b"x"));
        }
    }

    #[test]
    fn request_gets_no_message_on_a_reply_subject_that_is_denied_and_no_inbox() {
        let lists = ["w", "_INBOX.>"];
        assert!(denials(&lists, &[], Power::Reads, "_INBOX.1").is_none());
        assert!(
            denials(&lists, &[], Power::Reads, "w")
                .unwrap()
                .withholds(b"own", b"")
        );
    }

    #[test]
    fn copies_of_devices_count_unless_only_subjects_of_servers_are_denied() {
        let denying = |subject| denials(&[], &[subject], Power::Reads, "").unwrap();
        for pattern in [
            "$MQTT.msgs.>",
            "$MQTT.rmsgs.*.b",
            "$MQTT.qos2.in.>",
            "$MQTT.JSA.x.>",
        ] {
            assert!(denying("a.b").withholds_some(pattern.as_bytes()));
            assert!(!denying("$SYS.>").withholds_some(pattern.as_bytes()));
        }
        assert!(!denying("a.b").withholds_some(b"$MQTT.msgs.c.>"));
        let held = b"NATS/1.0\r\nNmqtt-Subject:a.b\r\n\r\n";
        assert!(denying("a.b").withholds(b"$MQTT.qos2.in.id.1", held));
        assert!(!denying("a.c").withholds(b"$MQTT.qos2.in.id.1", held));
        assert!(denying("a.c").withholds(b"$MQTT.JSA.x.1.2", b""));
    }
}
