//! The JSON that each release has stored, and that the last one sends to other members.
//!
//! Each line of a file in `texts/` has a kind, a blank, and a text from the serializer of that
//! release. Each field has a value other than its default somewhere, so no decoder can ignore it.
//! **Never change a text.** A new variant or field gets its text in a new file.

use serde::Serialize;
use serde_json::Value;

use super::entry::{Item, Stage};
use super::messages::{Consent, Message, Progress};
use super::registrar::questions::{Answer, Content, Envelope, Question};
use crate::files::rescue::{self, CONSENT, REQUEST, STOP_MARK, request_rescue};
use crate::go_format::Takings;
use crate::interface::Member;
use crate::services::Obstacle;
use crate::simulated::SimulatedDisk;

/// The files with the recorded texts.
const FILES: [&str; 3] = [
    include_str!("texts/76a216fd.txt"),
    include_str!("texts/0bec63f5.txt"),
    include_str!("texts/2.14.1.txt"),
];

/// Asserts that each pattern matches one of the values. It compiles only if the patterns are
/// exhaustive, so a new variant needs a text.
macro_rules! assert_each_occurs {
    ($values:expr, $($pattern:pat),+ $(,)?) => {{
        let found = Vec::from_iter($values.map(|it| match it {
            $($pattern => stringify!($pattern),)+
        }));
        for pattern in [$(stringify!($pattern)),+] {
            assert!(found.contains(&pattern), "no text has {pattern}");
        }
    }};
}

/// Compares two values. The objects of a later version may have more fields.
fn assert_contains(actual: &Value, recorded: &Value, path: &str) {
    match (actual, recorded) {
        (Value::Object(actual), Value::Object(recorded)) => {
            for (name, value) in recorded {
                assert!(actual.contains_key(name), "{path}/{name} is missing");
                assert_contains(&actual[name], value, &format!("{path}/{name}"));
            }
        }
        (Value::Array(actual), Value::Array(recorded)) if actual.len() == recorded.len() => {
            for (index, value) in recorded.iter().enumerate() {
                assert_contains(&actual[index], value, &format!("{path}/{index}"));
            }
        }
        _ => assert_eq!(actual, recorded, "{path}"),
    }
}

/// Decodes all texts of a kind, and asserts that encoding them again keeps each field.
fn decode_all<T: Serialize>(kind: &str, decode: impl Fn(&str) -> Option<T>) -> Vec<T> {
    let lines = FILES.into_iter().flat_map(str::lines);
    let texts = lines.filter_map(|it| it.strip_prefix(kind)?.strip_prefix(' '));
    let all = Vec::from_iter(texts.map(|text| {
        let value = decode(text).unwrap_or_else(|| panic!("cannot decode {text}"));
        let encoded = serde_json::to_value(&value).unwrap();
        assert_contains(&encoded, &serde_json::from_str(text).unwrap(), kind);
        value
    }));
    assert!(!all.is_empty(), "no text has the kind {kind}");
    all
}

/// Works like [`decode_all`] for the file with this name in the store of a member.
fn read_all<T: Serialize>(name: &str, read: impl Fn(&SimulatedDisk) -> Option<T>) {
    decode_all(name, |text| {
        let disk = SimulatedDisk::default();
        disk.put(&format!("streams-gnatsd/{name}"), text.as_bytes());
        read(&disk)
    });
}

#[test]
fn recorded_messages_keep_all_fields() {
    let messages = decode_all("Message", |text| {
        let message = Message::decode(format!("\0{text}").as_bytes())?;
        Message::decode(&message.encode())
    });
    assert_each_occurs!(
        messages.iter(),
        Message::Pulse(_),
        Message::Holdings(_),
        Message::Changes(_),
        Message::Survey(..),
        Message::Findings(..),
        Message::Letters { .. },
        Message::Outcome(..),
        Message::Deposit { .. },
        Message::Deposited { .. },
        Message::Volume(..),
        Message::Sequels(..),
        Message::Comparison(..),
    );
    let holdings = messages.iter().flat_map(|it| match it {
        Message::Holdings(all) => &all[..],
        _ => &[],
    });
    assert_each_occurs!(
        holdings.map(|it| &it.progress),
        Progress::Waiting,
        Progress::Prepared(_),
        Progress::Following(_),
        Progress::Serving(_),
        Progress::Stranded(_),
        Progress::Gone(_),
    );
    let refusals = messages.iter().filter_map(|it| match it {
        Message::Outcome(_, outcome) => outcome.refusal.as_ref(),
        _ => None,
    });
    assert_each_occurs!(
        refusals.map(|it| &it.0),
        Obstacle::Size(_),
        Obstacle::Storage,
        Obstacle::Moved,
        Obstacle::Target,
    );
}

#[test]
fn recorded_messages_of_other_clusters_keep_all_fields() {
    let all = decode_all("Envelope", |text| {
        serde_json::from_str::<Envelope>(text).ok()
    });
    assert_each_occurs!(
        all.iter().map(|it| &it.content),
        Content::Question(_, Question::Listing(_)),
        Content::Question(_, Question::Reserve { .. }),
        Content::Question(_, Question::Changed(..)),
        Content::Question(_, Question::Infos(_)),
        Content::Question(_, Question::Usage),
        Content::Answer(Answer::Listing(_)),
        Content::Answer(Answer::Noted),
        Content::Answer(Answer::Held),
        Content::Answer(Answer::Contested),
        Content::Answer(Answer::Refused(_)),
        Content::Answer(Answer::Infos(_)),
        Content::Answer(Answer::Usage(_)),
    );
}

#[test]
fn recorded_items_of_the_catalogue_keep_all_fields() {
    let items = decode_all("Item", |text| serde_json::from_str::<Item>(text).ok());
    assert_each_occurs!(
        items.iter(),
        Item::Stream(_),
        Item::Member(_),
        Item::Rescued(_),
        Item::Consumer(..),
        Item::Cluster(_),
        Item::Foreign(_),
    );
    let stages = items.iter().filter_map(|it| match it {
        Item::Stream(entry) => Some(entry.stage),
        _ => None,
    });
    assert_each_occurs!(
        stages,
        Stage::Planned,
        Stage::Growing,
        Stage::Live,
        Stage::Deleting,
        Stage::Deleted,
    );
}

#[test]
fn recorded_files_of_a_member_keep_all_fields() {
    read_all("takeover", |disk| Takings::read(disk).ok());
    read_all("stopped", |disk| {
        rescue::read::<bool>(disk, STOP_MARK).ok()?
    });
    read_all("rescue-consent", |disk| {
        rescue::read::<Consent>(disk, CONSENT).ok()?
    });
    read_all("rescue-request", |disk| {
        let lost: Vec<String> = rescue::read(disk, REQUEST).ok()??;
        disk.put_directory("streams-gnatsd/$CLUSTER.n0.0000000000000001.replica");
        request_rescue(disk, &lost).ok()?;
        rescue::read::<Vec<Member>>(disk, REQUEST).ok()?
    });
}
