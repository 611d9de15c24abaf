//! The table that decides what damage means. FORMAT.md has a row for each of its arms.

/// State of the record of a message in the segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// A valid record.
    Intact,
    /// A valid copy from another stream, behind a damaged record after the
    /// [mark](crate::format::Journal::mark).
    CopyBehindGap,
    /// A valid record that lacks the rest of its atomic batch, or an increment in its total.
    Unchained,
    /// A valid record, but another segment covers its sequence.
    Displaced,
    /// No record, and the records before and after it are neighbours in one segment.
    Skipped,
    /// No record, and no sign of a cause. A whole segment may be missing.
    Absent,
    /// The remains of the last record of a segment, which is cut or has no head.
    Torn,
    /// Other bytes that are invalid or cannot be read.
    Damaged,
}

/// State of a message in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JournalState {
    /// The message must exist.
    Expected,
    /// The message has been reported as lost, and nobody has removed it.
    Lost,
    /// A client or a limit has removed the message.
    Removed,
    /// The message has been reported as lost, and counts as removed.
    LostAndRemoved,
    /// The message is newer than the journal.
    AfterMark,
}

/// How a stream uses its sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamKind {
    /// Each sequence gets a record.
    Dense,
    /// A message without a consumer uses a sequence, but gets no record.
    Interest,
    /// The sequences are those of the origin, which can send a message again.
    Mirror,
}

/// Decision of recovery about a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The stream has the message.
    Keep,
    /// The stream has the message again, and no longer reports it as lost.
    Return,
    /// The stream does not have the message, and nothing is wrong.
    Removed,
    /// The stream does not have the message, but a copy of its file is kept.
    SetAside,
    /// The message was probably never confirmed. It is logged, and its sequence stays used.
    TornWrite,
    /// The message is reported as lost, and its sequence stays used.
    Lost,
    /// The message stays lost, and is not reported again.
    StillLost,
    /// The message is dropped, and fetched from its origin again.
    FetchAgain,
}

/// Decides about one message, for recovery and for the check of a store.
pub(super) fn judge(finding: Finding, place: JournalState, kind: StreamKind) -> Verdict {
    use Finding::{Absent, CopyBehindGap, Damaged, Displaced, Intact, Skipped, Torn, Unchained};
    match (finding, place, kind) {
        // A confirmed removal stays in effect, whatever the files still have.
        (_, JournalState::Removed, _) => Verdict::Removed,
        // Older servers recorded each loss as a removal, so somebody may still want the record.
        (Intact | Unchained | CopyBehindGap | Displaced, JournalState::LostAndRemoved, _) => {
            Verdict::SetAside
        }
        (Skipped | Absent | Torn | Damaged, JournalState::LostAndRemoved, _) => Verdict::Removed,
        // A sequence is served from one segment only, and its content must never change.
        (Displaced, _, _) => Verdict::SetAside,
        (Intact | Unchained | CopyBehindGap, JournalState::Expected, _) => Verdict::Keep,
        (Intact | Unchained | CopyBehindGap, JournalState::Lost, _) => Verdict::Return,
        // The segments are synced before the journal, so no torn write explains these.
        (Skipped | Absent | Torn | Damaged, JournalState::Expected, _) => Verdict::Lost,
        (Skipped | Absent | Torn | Damaged, JournalState::Lost, _) => Verdict::StillLost,
        // A put is confirmed after the sync of its segment alone.
        (Intact, JournalState::AfterMark, _) => Verdict::Keep,
        // A chain is confirmed only after the journal has it.
        (Unchained, JournalState::AfterMark, _) => Verdict::TornWrite,
        // The position in the origin would otherwise pass the message in the gap.
        (CopyBehindGap, JournalState::AfterMark, _) => Verdict::FetchAgain,
        (Torn | Damaged, JournalState::AfterMark, StreamKind::Mirror) => Verdict::FetchAgain,
        (Skipped, JournalState::AfterMark, _) => Verdict::Removed,
        // These streams skip sequences, also between two segments.
        (Absent, JournalState::AfterMark, StreamKind::Interest | StreamKind::Mirror) => {
            Verdict::Removed
        }
        (Torn, JournalState::AfterMark, _) => Verdict::TornWrite,
        // The message may have been confirmed.
        (Absent | Damaged, JournalState::AfterMark, _) => Verdict::Lost,
    }
}

#[cfg(test)]
mod tests {
    use super::Finding::*;
    use super::Verdict::*;
    use super::*;

    #[test]
    fn each_combination_has_its_verdict() {
        let places = [
            JournalState::Expected,
            JournalState::Lost,
            JournalState::Removed,
            JournalState::LostAndRemoved,
        ];
        let kinds = [StreamKind::Dense, StreamKind::Interest, StreamKind::Mirror];
        let missing = [Lost, StillLost, Removed, Removed];
        // A row has the verdicts for each place up to the mark, and for each kind after it.
        let table = [
            (Intact, [Keep, Return, Removed, SetAside], [Keep; 3]),
            (Unchained, [Keep, Return, Removed, SetAside], [TornWrite; 3]),
            (
                CopyBehindGap,
                [Keep, Return, Removed, SetAside],
                [FetchAgain; 3],
            ),
            (
                Displaced,
                [SetAside, SetAside, Removed, SetAside],
                [SetAside; 3],
            ),
            (Skipped, missing, [Removed; 3]),
            (Absent, missing, [Lost, Removed, Removed]),
            (Torn, missing, [TornWrite, TornWrite, FetchAgain]),
            (Damaged, missing, [Lost, Lost, FetchAgain]),
        ];
        for (finding, up_to_mark, after_mark) in table {
            for (kind, expected) in kinds.into_iter().zip(after_mark) {
                let verdicts = places.map(|place| judge(finding, place, kind));
                assert_eq!(verdicts, up_to_mark, "{finding:?} in {kind:?}");
                let verdict = judge(finding, JournalState::AfterMark, kind);
                assert_eq!(verdict, expected, "{finding:?} in {kind:?}");
            }
        }
    }
}
