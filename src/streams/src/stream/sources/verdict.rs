//! What becomes of a delivery that has arrived in order. No other file of the sources skips one.
//!
//! The stream's own rules then apply, as to a published message: `Intake::accept_copy` leaves out a
//! duplicate `Nats-Msg-Id`, and a sequence beyond which a purge has moved a mirror.
//!
//! **Without proof, a source stores a message again and warns, and a mirror stops and says why.** A
//! case that ends in one of these ways is finished, and gets no further row here.

use super::calls::SourceCalls;
use super::delivery::Delivery;
use super::reader::Successor;
use crate::contents::SourcePosition;
use crate::format::Record;
use crate::store::Fault;

/// What the stream does with a delivery.
#[derive(Clone, Copy)]
pub(super) enum Verdict {
    Store,
    Skip(Evidence),
    /// It is a *suspected repeat*, about which only [its content](SourceCalls::judge_content) can
    /// decide.
    Suspect,
    /// It shows that the origin has another history. The reader begins anew from a position that
    /// fits, so that it is delivered again.
    Restart(Successor),
}

/// Why a delivery needs no copy. The proofs by time rely on the clock of the origin.
/// [`SameContent`](Self::SameContent) can be a guess, which is logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The position is beyond it. A durable consumer repeats what it has no confirmation for.
    Position,
    /// It is the last copy, which the reader has asked for as its check message.
    CheckMessage,
    /// Its time shows that the stream behind a named consumer has kept a copied message.
    KeptBySuccessor,
    /// Its origin headers show that the origin has fetched it again after a rollback.
    OriginHeaders,
    /// An operator has set a start for an unknown position, and it lies before that start, or among
    /// the messages that were copied meanwhile.
    OperatorsStart,
    /// Its sequence and time lie in a span that was copied from an earlier history.
    Span,
    /// The origin has lost its end, and the content or the input sequence suggests a repeat.
    SameContent,
}

impl Evidence {
    /// Returns the proof that a position has a delivery from before a rollback of its origin.
    #[inline]
    fn of_origin_headers(delivery: &Delivery, position: &SourcePosition) -> Option<Self> {
        position
            .is_repeat(delivery.time, delivery.message.headers)
            .then_some(Self::OriginHeaders)
    }

    #[inline]
    fn of_spans(delivery: &Delivery, position: &SourcePosition) -> Option<Self> {
        position
            .is_in_earlier_span(delivery.sequence, delivery.time)
            .then_some(Self::Span)
    }

    /// Notes a skipped delivery in a position. Returns whether the origin must get a confirmation.
    pub(super) fn advance(self, delivery: &Delivery, position: &mut SourcePosition) -> bool {
        match self {
            Self::Position | Self::CheckMessage | Self::KeptBySuccessor => return false,
            Self::OriginHeaders | Self::SameContent => {
                position.note_passed(delivery.sequence, delivery.time)
            }
            Self::OperatorsStart => position.pass_decided(delivery.sequence),
            Self::Span => position.set_last(delivery.sequence, delivery.time),
        }
        true
    }
}

impl SourceCalls<'_> {
    /// Decides about a delivery. The first row that matches holds. It changes nothing.
    #[inline]
    pub(super) fn judge(&mut self, delivery: &Delivery) -> Verdict {
        let Delivery { sequence, time, .. } = *delivery;
        let is_trial = self.repeats.trial.is_some();
        let copied = self.reading_parts().1.sequence;
        let (reader, position, _) = self.parts();
        let source = reader.spec().source();
        // A durable consumer keeps its position when the start changes.
        let is_before_start = || match (source.opt_start_seq, source.opt_start_time) {
            (0, Some(start)) => time < start.0,
            (start, _) => sequence < start,
        };
        if let Some(successor) = reader
            .successor()
            .filter(|it| it.must_compare(sequence, copied))
        {
            // The sequences of a named consumer prove nothing until a time has confirmed them.
            match successor.has_kept(delivery, position, reader.origin().clock_margin(position)) {
                true => Verdict::Skip(Evidence::KeptBySuccessor),
                false => Verdict::Restart(successor),
            }
        } else if sequence < copied || (sequence == copied && !reader.awaits_check_message()) {
            Verdict::Skip(Evidence::Position)
        } else if is_trial {
            // A mirror in a trial has these sequences already, and stores nothing.
            Verdict::Suspect
        } else if sequence == copied {
            Verdict::Skip(Evidence::CheckMessage)
        } else if let Some(evidence) = Evidence::of_origin_headers(delivery, position) {
            Verdict::Skip(evidence)
        } else if position.is_outside_decided_start(sequence, is_before_start) {
            Verdict::Skip(Evidence::OperatorsStart)
        } else if let Some(evidence) = Evidence::of_spans(delivery, position) {
            Verdict::Skip(evidence)
        } else if position.lost().contains(&sequence) {
            // The origin does not know that it has lost this sequence, and so adds no headers.
            Verdict::Suspect
        } else {
            Verdict::Store
        }
    }

    /// Decides about a suspected repeat, which would be stored as `record`. `None` means that it is
    /// a new message.
    #[cold]
    pub(super) async fn judge_content(
        &mut self,
        delivery: &Delivery<'_>,
        record: &Record<'_>,
    ) -> Result<Option<Evidence>, Fault> {
        if self.is_refetched(delivery, record).await? {
            return Ok(Some(Evidence::SameContent));
        }
        // In a trial, the rows for these proofs have not had their turn yet.
        let is_stored = delivery.sequence <= self.contents.store().last();
        let trial = self.repeats.trial.as_ref().filter(|_| is_stored);
        Ok(trial.and_then(|it| {
            Evidence::of_origin_headers(delivery, it).or(Evidence::of_spans(delivery, it))
        }))
    }
}
