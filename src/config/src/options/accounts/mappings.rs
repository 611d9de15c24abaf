//! Options of subject mappings.

use gnatsd_core::accounts::{DestinationSpec, MappingSpec, Part};

use super::blocks::{named_entries, percent, read_block, read_list};
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Located, Value};
use crate::draft::accounts::AccountDraft;
use crate::error::Reason;
use crate::findings::Findings;
#[cfg(test)]
use crate::test_support::{fails, reads};
use crate::values::{self, text};

/// Destination of a mapping while it is read.
#[derive(Default)]
pub(crate) struct DestinationDraft {
    subject: Option<String>,
    weight: Option<u8>,
    cluster: Option<String>,
}

/// Options of a destination.
pub(crate) const DESTINATION: &[Opt<DestinationDraft>] = &[
    Opt {
        keys: &["destination", "dest"],
        about: "New subject, which may contain `$1` and functions.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|destination, value| {
            destination.subject = Some(text(value)?.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "mappings { a: {weight: 5} }",
            "1:15: a destination needs both destination and weight",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["weight"],
        about: "Share of the messages that get this subject, in percent.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|destination, value| {
            let wanted = "a number from 0 to 100, or a string such as \"50%\"";
            destination.weight = Some(percent(value, wanted)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "mappings { a: [{dest: b, weight: 70%}, {dest: c, weight: 31}] }",
            "1:12: Error adding mapping for \"a\": total weight needs to be <= 100",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["cluster"],
        about: "Name of the only cluster in which the destination applies. That cluster uses no destinations \
                without its name.",
        change: Change::Live,
        effect: Effect::Set(|destination, value| {
            let name = Some(text(value)?).filter(|name| !name.is_empty());
            destination.cluster = name.map(str::to_owned);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "mappings { a: [{dest: b, weight: 100}, {dest: c, weight: 100, cluster: C}] }",
            |o| {
                let destinations = &o.accounts.accounts[0].mappings[0].destinations;
                destinations[1].cluster.as_deref() == Some("C")
            },
        )],
        ..Opt::NEW
    },
];

/// Reads the block `mappings` of an account.
pub(super) fn read(account: &mut AccountDraft, entry: &Entry, findings: &mut Findings) {
    let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value)) else {
        return;
    };
    for entry in named_entries(map, findings) {
        let first = findings.errors.len();
        let destinations = read_destinations(&entry.value, findings);
        findings.name_key(first, &entry.key);
        let part = Part::Mapping(account.spec.mappings.len());
        account.positions.push((part, entry.key_position.clone()));
        account.spec.mappings.push(MappingSpec {
            source: entry.key.clone(),
            destinations,
        });
    }
}

fn read_destinations(found: &Located, findings: &mut Findings) -> Vec<DestinationSpec> {
    let wanted = "a subject or a list of blocks such as {destination: b, weight: 50%}";
    let drafts = match &found.value {
        Value::String(subject) => return vec![DestinationSpec::new(subject, 100)],
        Value::Map(_) => {
            let mut draft = DestinationDraft::default();
            let is_valid = read_block(DESTINATION, found, &mut draft, findings);
            Vec::from_iter(is_valid.then_some((draft, &found.position)))
        }
        _ => read_list(DESTINATION, found, wanted, findings),
    };
    let mut destinations = Vec::new();
    for (draft, position) in drafts {
        let (Some(subject), Some(weight)) = (draft.subject, draft.weight) else {
            let text = "a destination needs both destination and weight";
            findings.refuse(position, Reason::Account(text.into()));
            continue;
        };
        destinations.push(DestinationSpec {
            subject,
            weight,
            cluster: draft.cluster,
        });
    }
    destinations
}
