//! The headers with which a message makes its stream use further subjects.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::headers::{lines, possible_fields, split_field};

/// Start of the names of all these headers.
const START: &str = "Nats-Schedule";
/// Names of the headers, in the order of [`Use`].
pub(super) const NAMES: [&str; 3] = [
    "Nats-Schedule-Target",
    "Nats-Schedule-Source",
    "Nats-Scheduler",
];

/// What a stream does with a subject that a header names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    /// The stream stores the scheduled messages under the subject.
    Target,
    /// The stream copies the last message of the subject at each run.
    Source,
    /// The stream removes the schedule that is stored under the subject.
    Scheduler,
}

/// Returns whether `headers` can name such a subject.
#[inline(never)]
pub(crate) fn may_name_subjects(headers: &[u8]) -> bool {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(START));
    FINDER.find(headers).is_some()
}

/// Returns whether each subject that `headers` name `is_allowed`. A schedule needs each header only
/// once, so more of them are refused without the cost of a check.
pub(super) fn names_only(headers: &[u8], mut is_allowed: impl FnMut(Use, &[u8]) -> bool) -> bool {
    let mut named = named_subjects(headers);
    let mut checked = named.by_ref().take(2 * NAMES.len());
    checked.all(|(usage, subject)| is_allowed(usage, subject)) && named.next().is_none()
}

/// Iterates over the subjects that `headers` name, each in two readings. A malformed line counts,
/// too, because an import would mend it. So does each reading of a value with a CR in it.
fn named_subjects(headers: &[u8]) -> impl Iterator<Item = (Use, &[u8])> {
    let all = possible_fields(headers).chain(lines(headers).filter_map(split_field));
    all.filter(|it| !it.1.is_empty())
        .filter_map(|(name, value)| {
            let place = NAMES.iter().position(|it| it.as_bytes() == name)?;
            Some(([Use::Target, Use::Source, Use::Scheduler][place], value))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_malformed_line_hides_a_subject() {
        for block in [
            "Nats-Schedule-Target: a\r\n\r\n",
            "NATS/1.0\r\n\r\nNats-Schedule-Target: a",
            "NATS/1.0\r\nNats-Schedule-Target: b\r\nNats-Schedule-Target:a \n\r\n",
            "NATS/1.0\r\nNats-Schedule-Target:\ra\r\n\r\n",
        ] {
            let mut named = named_subjects(block.as_bytes());
            assert!(named.any(|it| it == (Use::Target, b"a")), "{block:?}");
        }
    }

    #[test]
    fn each_header_is_allowed_once() {
        let all = NAMES.map(|it| format!("{it}: a\r\n")).concat();
        for (count, is_allowed) in [(1, true), (2, false)] {
            let block = format!("NATS/1.0\r\n{}\r\n", all.repeat(count));
            assert_eq!(names_only(block.as_bytes(), |_, _| true), is_allowed);
        }
    }
}
