//! Reads the blocks and lists inside of an account.

use gnatsd_core::accounts::Kind;
use gnatsd_core::position::Position;

use crate::block::Opt;
use crate::conf::{Entry, Located, Map, Value};
use crate::entries::{self, STRICT};
use crate::error::Reason;
use crate::findings::Findings;
use crate::values;

/// Warning text for the options of message tracing.
pub(super) const NO_TRACING: &str = "only messages with the header Nats-Trace-Dest are traced";

/// Warning for an import or an export without a subject, which nats-server ignores, too.
pub(super) const NO_SUBJECT: &str = "an entry without stream or service has no effect";

/// Applies the options in a block to `into`, and returns whether the block has no errors.
pub(super) fn read_block<T>(
    table: &'static [Opt<T>],
    block: &Located,
    into: &mut T,
    findings: &mut Findings,
) -> bool {
    let before = findings.errors.len();
    if let Some(map) = findings.take(&block.position, values::map(&block.value)) {
        entries::apply(&[table], STRICT, map, into, findings);
    }
    findings.errors.len() == before
}

/// Reads a list of blocks, and returns those without errors. `wanted` describes the list.
pub(super) fn read_list<'a, T: Default>(
    table: &'static [Opt<T>],
    list: &'a Located,
    wanted: &'static str,
    findings: &mut Findings,
) -> Vec<(T, &'a Position)> {
    let items = findings.take(&list.position, values::array(&list.value, wanted));
    let read = |item: &'a Located| {
        if !matches!(item.value, Value::Map(_)) {
            findings.refuse(&item.position, values::wrong_item(&item.value, wanted));
            return None;
        }
        let mut block = T::default();
        read_block(table, item, &mut block, findings).then_some((block, &item.position))
    };
    items.into_iter().flatten().filter_map(read).collect()
}

/// Returns the entries of a block whose keys are names or subjects, without variables. Of equal
/// keys only the last counts, and the others cause a warning if their values differ.
pub(super) fn named_entries<'a>(map: &'a Map, findings: &mut Findings) -> Vec<&'a Entry> {
    let is_last = |entry: &&Entry| match map.entry(&entry.key) {
        Some(last) if !std::ptr::eq(last, *entry) => {
            let (key, again) = (&entry.key, &last.key_position);
            let text = format!("{key:?} counts for nothing, it is given again at {again}");
            if !entries::is_same_value(&entry.value.value, &last.value.value) {
                findings.ignore(&entry.key_position, &text);
            }
            false
        }
        _ => true,
    };
    let entries = map.iter_all().filter(|entry| !entry.is_variable);
    entries.filter(is_last).collect()
}

/// Sets the kind of an import or export, which must not be both a stream and a service.
pub(super) fn set_kind(chosen: &mut Option<Kind>, kind: Kind) -> Result<(), Reason> {
    match chosen.replace(kind) {
        Some(first) if first != kind => Err(Reason::Account(format!(
            "Detected {kind} but already saw a {first}"
        ))),
        _ => Ok(()),
    }
}

/// Reads a share from 0 to 100 percent, with or without `%`. `wanted` describes the option.
pub(super) fn percent(value: &Value, wanted: &'static str) -> Result<u8, Reason> {
    let number = match value {
        Value::Integer(number) => Some(*number),
        Value::String(text) => text.strip_suffix('%').unwrap_or(text).parse().ok(),
        _ => None,
    };
    let number = number.and_then(|number| u8::try_from(number).ok());
    let number = number.filter(|number| *number <= 100);
    number.ok_or_else(|| values::wrong_value(value, wanted))
}
