//! The deliveries that may repeat copied messages, and the *trial* of a mirror.
//!
//! A mirror cannot go back, because it keeps the sequences. Its origin may fetch the lost messages
//! again, so it reads them without storing anything, and goes on if all deliveries up to its own
//! end are repeats. Only the result of a trial is stored.

use std::cmp::Ordering;

use super::prints::{Change, Print};
use super::refetched::{Match, has_lasting_input};
use super::{Sources, position};
use crate::commit::Committer;
use crate::contents::{Contents, Origin};
use crate::format::Record;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::store::Fault;

impl Sources {
    /// Handles a delivery with a lost sequence or during a trial. Returns `false` if its `record`
    /// must be stored.
    #[cold]
    pub(super) async fn passes_doubted(
        &mut self,
        index: usize,
        message: Message<'_>,
        (sequence, time): (u64, Nanos),
        record: &Record<'_>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Result<bool, Fault> {
        let result = self
            .is_refetched(index, message, sequence, record, contents)
            .await;
        let reader = &mut self.readers[index];
        let is_refetched = result.inspect_err(|_| reader.stop(&self.account))?;
        let is_trial = self.trial.is_some();
        let position = position(&mut self.trial, contents, index);
        if is_refetched {
            position.note_passed(sequence, time);
        }
        if is_trial {
            self.go_on_with_trial(message, (sequence, time), is_refetched, contents, committer);
        } else if is_refetched {
            reader.note_copied(message, position, committer);
        } else if self.recent.is_some() {
            position.note_overtaken();
        }
        Ok(is_trial || is_refetched)
    }

    /// Returns whether an origin that has lost its end has fetched a copied message again.
    ///
    /// After one delivery counts as new, all later ones from the same source of the origin do, too.
    /// Otherwise an old value of a key could be stored after the latest one.
    async fn is_refetched(
        &mut self,
        index: usize,
        message: Message<'_>,
        sequence: u64,
        record: &Record<'_>,
        contents: &mut Contents,
    ) -> Result<bool, Fault> {
        let position = position(&mut self.trial, contents, index);
        let lost = position.lost();
        let place = position.compare_place(message.headers);
        if !lost.contains(&sequence) || place == Some(Ordering::Greater) {
            return Ok(false);
        }
        let reader = &mut self.readers[index];
        let source = reader.source();
        let has_start = source.opt_start_seq > 0 || source.opt_start_time.is_some();
        // The messages of an unknown input can also be new. Only a mirror would stop at them.
        let is_before_start = place.map_or(
            has_start && reader.is_mirror() && position.may_get_repeats(),
            Ordering::is_lt,
        );
        let mut is_new_input = position.shows_new_input(message.headers, message.payload);
        let may_be_restored = matches!(position.origin(), Origin::SeenAt(_));
        let is_lasting = !may_be_restored && has_lasting_input(message.headers, lost.start);
        // An import knows no inputs. Nor does a mirror after a failed trial, which must stay so.
        let may_guess =
            place.is_some() || is_before_start || !(position.knows_inputs() || reader.is_mirror());
        let mut is_surely_new =
            lost.start == 1 && !may_guess && position.has_epoch_after_loss(message.headers);
        if let Some(place) = position.input_place(message.headers) {
            self.account.runtime().pace(self.prints.work()).await;
            let key = reader.key();
            let print = Print::new(key, place, message);
            let change = self.prints.compare((key, place[0]), print, lost.start == 1);
            is_new_input |= change.is_some();
            is_surely_new |= change == Some(Change::Surplus);
        }
        let recent = self.recent.get_or_insert_default();
        match recent.find(record, lost.start, contents).await? {
            // The hashes of a mirror include the place.
            Match::Unique(_) if reader.is_mirror() => return Ok(true),
            Match::Unique(copied) if !is_surely_new && (is_lasting || copied == sequence) => {}
            _ if is_new_input || !(is_lasting && may_guess) => return Ok(false),
            // The origin may have removed it before the copy came there.
            Match::Gap if source.filters().is_empty() => {}
            Match::Missing | Match::Gap if !is_before_start => return Ok(false),
            _ => {}
        }
        if reader.note_guess() {
            log::warn!(
                "{} passes the sequences from {sequence} to about {} of its source {:?}, which \
                 seems to fetch lost messages again. They can be new ones if the streams that it \
                 copies have lost messages, too",
                contents.name(),
                lost.end - 1,
                reader.key()
            );
        }
        Ok(true)
    }

    /// Handles a delivery during the trial of a mirror.
    fn go_on_with_trial(
        &mut self,
        message: Message,
        (sequence, time): (u64, Nanos),
        is_refetched: bool,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let Some(mut trial) = self.trial.take() else {
            return;
        };
        let reader = &mut self.readers[0];
        let last = contents.store().last();
        let is_repeat = is_refetched
            || (sequence <= last
                && (trial.passes_repeat(sequence, time, message.headers)
                    || trial.passes_earlier(sequence, time)));
        if is_repeat && sequence < last {
            reader.note_copied(message, &mut trial, committer);
            self.trial = Some(trial);
            return;
        }
        let position = contents.positions().get(0);
        if is_repeat || sequence > last {
            trial.set_last(last, time);
            *position = trial;
            log::info!(
                "{} goes on, because it has all messages that its origin has fetched again",
                contents.name()
            );
        } else {
            // A later trial could miss this message, and would then hide the difference.
            position.forget_inputs();
            reader.note_failed_trial();
        }
        reader.forget_consumer(&self.account);
        committer.demand_sync();
    }
}
