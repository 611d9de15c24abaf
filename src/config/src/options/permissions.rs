//! Reads the permissions of a user: the subjects for publishing and subscribing.

use std::time::Duration;

use gnatsd_core::duration::{DurationError, parse_go_duration};
use gnatsd_core::permissions::{Entry, Responses};
use gnatsd_core::subject::is_valid_subscription;

use crate::block::{Change, Effect, Opt};
use crate::conf::{Located, Value};
use crate::draft::permissions::{Form, Permissions, PermissionsDraft};
use crate::entries::{self, Unknown};
use crate::error::{PermissionError, Reason};
use crate::findings::Findings;
#[cfg(test)]
use crate::test_support::{fails, reads};
use crate::values;

/// Parses a `permissions` block, or returns `None` if the value is not a map.
pub(crate) fn read(value: &Located, findings: &mut Findings) -> Option<Permissions> {
    let map = findings.take(&value.position, values::map(&value.value))?;
    let mut draft = PermissionsDraft::default();
    let unknown = |key: &str| Reason::Permission(PermissionError::Field(key.to_owned()));
    entries::apply(
        &[BLOCK],
        Unknown::Refuse(unknown),
        map,
        &mut draft,
        findings,
    );
    Some(draft.resolve(value.position.clone()))
}

/// Options in a `permissions` block. `import` and `export` are the names used for cluster routes.
pub(crate) const BLOCK: &[Opt<PermissionsDraft>] = &[
    Opt {
        keys: &["publish", "pub", "import"],
        about: "Subjects to publish to: a list, or a map with allow and deny. A plain list allows only the \
                subjects in it.",
        example: "{deny: \"admin.>\"}",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.publish = read_side(&entry.value, Queues::No, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { permissions: {pub: 'a..b'} }",
            "1:36: Subject \"a..b\" is not a valid subject",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["subscribe", "sub", "export"],
        about: "Subjects to subscribe to, in the same forms. A queue group or a pattern for queue groups can \
                follow a subject.",
        example: "{allow: [\"req.>\", \"jobs workers.*\"], deny: \"req.secret\"}",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.subscribe = read_side(&entry.value, Queues::Yes, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { permissions: {sub: [5]} }",
            "1:37: sub must be a string, a list of subjects, or a block with allow and deny, not a list with a number",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["allow_responses", "publish_allow_responses"],
        about: "Whether responses to received requests are allowed on any subject. `true` means one response \
                within two minutes.",
        example: "{max: 1, expires: \"2m\"}",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.responses = read_responses(&entry.value, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { permissions: {allow_responses: 5} }",
            "1:48: allow_responses must be true or false, or a block with max and expires, not the number 5",
        )],
        ..Opt::NEW
    },
];

/// Whether a permission entry may name a queue group after the subject.
#[derive(Clone, Copy, PartialEq)]
enum Queues {
    No,
    Yes,
}

/// Partially parsed `allow` and `deny` lists for publishing or subscribing.
pub(crate) struct SideDraft {
    queues: Queues,
    allow: Option<Vec<Entry>>,
    deny: Option<Vec<Entry>>,
}

/// What `allow` and `deny` take, in an error message.
const SUBJECTS: &str = "a string or a list of subjects";

/// Options in a `publish` or `subscribe` permission map.
pub(crate) const SIDE: &[Opt<SideDraft>] = &[
    Opt {
        keys: &["allow"],
        about: "Allowed subjects. Without this key, all subjects are allowed.",
        example: "\"req.>\"",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|side, entry, findings| {
            side.allow = read_subjects(&entry.value, SUBJECTS, side.queues, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { permissions: {pub: {allow: 5}} }",
            "1:44: allow must be a string or a list of subjects, not a number",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["deny"],
        about: "Denied subjects, also if they are allowed.",
        example: "\"req.secret\"",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|side, entry, findings| {
            side.deny = read_subjects(&entry.value, SUBJECTS, side.queues, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "authorization { users: [{user: a, password: b, permissions: {pub: {deny: c}}}] }",
            |o| {
                let mut users = o.authorization.users.iter().flatten();
                users.any(|user| {
                    let rules = user.permissions.as_ref();
                    rules.is_some_and(|rules| rules.publish.deny.len() == 1)
                })
            },
        )],
        ..Opt::NEW
    },
];

fn read_side(value: &Located, queues: Queues, findings: &mut Findings) -> Option<Form> {
    let Value::Map(map) = &value.value else {
        let wanted = "a string, a list of subjects, or a block with allow and deny";
        return read_subjects(value, wanted, queues, findings).map(Form::List);
    };
    let mut side = SideDraft {
        queues,
        allow: None,
        deny: None,
    };
    let unknown = |key: &str| Reason::Permission(PermissionError::SideField(key.to_owned()));
    let unknown = Unknown::Refuse(unknown);
    entries::apply(&[SIDE], unknown, map, &mut side, findings);
    Some(Form::Map {
        allow: side.allow,
        deny: side.deny,
    })
}

/// Reads a subject or an array of subjects. Returns `None` for any other value. `wanted` describes
/// what the option takes.
fn read_subjects(
    value: &Located,
    wanted: &'static str,
    queues: Queues,
    findings: &mut Findings,
) -> Option<Vec<Entry>> {
    let items = match &value.value {
        Value::Array(items) => items.as_slice(),
        Value::String(_) => std::slice::from_ref(value),
        other => {
            findings.refuse(&value.position, values::wrong_type(other, wanted));
            return None;
        }
    };
    let mut entries = Vec::new();
    for item in items {
        let text = values::item_text(&item.value, wanted);
        let entry = text.and_then(|text| parse_entry(text, queues).map_err(Reason::Permission));
        entries.extend(findings.take(&item.position, entry));
    }
    Some(entries)
}

/// Parses a permission entry: `subject`, or `subject queue` if queue groups are allowed.
///
/// Any other whitespace is an error, as in nats-server 2.x. gnatsd 1.2.0 accepts such entries but
/// never matches them, which is dangerous in a `deny` list.
fn parse_entry(text: &str, queues: Queues) -> Result<Entry, PermissionError> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let (subject, queue) = match words.as_slice() {
        [subject] if subject.len() == text.len() => (*subject, None),
        [subject, queue] if queues == Queues::Yes => (*subject, Some(*queue)),
        _ => return Err(PermissionError::Subject(text.to_owned())),
    };
    if !is_valid_subscription(subject.as_bytes()) {
        return Err(PermissionError::Subject(subject.to_owned()));
    }
    if let Some(queue) = queue.filter(|queue| !is_valid_subscription(queue.as_bytes())) {
        return Err(PermissionError::Queue(queue.to_owned()));
    }
    Ok(Entry {
        subject: subject.into(),
        queue: queue.map(Into::into),
    })
}

/// Options in the `allow_responses` map.
pub(crate) const RESPONSES: &[Opt<Responses>] = &[
    Opt {
        keys: &["max", "max_msgs", "max_messages", "max_responses"],
        about: "Number of responses to a request. A negative number means no limit.",
        default: "1",
        change: Change::Live,
        effect: Effect::Set(|responses, value| {
            match values::int(value)? {
                0 => {}
                number => responses.max = u64::try_from(number).ok(),
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { permissions: {allow_responses: {max: x}} }",
            "1:54: max must be a whole number, not the string \"x\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["expires", "expiration", "ttl"],
        about: "Time in which responses to a request are allowed. A negative duration means no limit.",
        default: "\"2m\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|responses, value| {
            let Value::String(text) = value else {
                return Err(values::wrong_value(value, "a duration such as \"2m\""));
            };
            match parse_go_duration(text) {
                Ok(Duration::ZERO) => {}
                Ok(duration) => responses.expires = Some(duration),
                Err(DurationError::Negative(_)) => responses.expires = None,
                Err(error) => return Err(Reason::Duration(error)),
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { permissions: {allow_responses: {ttl: 5}} }",
            "1:54: ttl must be a duration such as \"2m\", not the number 5",
        )],
        ..Opt::NEW
    },
];

/// Reads `allow_responses`. `true` allows one response within two minutes.
///
/// In a map, 0 means the default and a negative number means no limit.
fn read_responses(value: &Located, findings: &mut Findings) -> Option<Responses> {
    match &*values::unquoted(&value.value) {
        Value::Bool(false) => None,
        Value::Bool(true) => Some(Responses::default()),
        Value::Map(map) => {
            let mut responses = Responses::default();
            let unknown = |key: &str| Reason::Permission(PermissionError::Field(key.to_owned()));
            let unknown = Unknown::Refuse(unknown);
            entries::apply(&[RESPONSES], unknown, map, &mut responses, findings);
            Some(responses)
        }
        _ => {
            let error = values::wrong_value(
                &value.value,
                "true or false, or a block with max and expires",
            );
            findings.refuse(&value.position, error);
            None
        }
    }
}

#[cfg(test)]
mod tests;
