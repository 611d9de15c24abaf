//! The deliveries that may repeat copied messages, and the *trial* of a mirror.
//!
//! A mirror cannot go back, because it keeps the sequences. Its origin may fetch the lost messages
//! again, so it reads them without storing anything, and goes on if all deliveries up to its own
//! end are repeats. Only the result of a trial is stored.

use super::{Sources, position, refetched};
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
        let has_place = position.has_place(message.headers);
        if !lost.contains(&sequence) || has_place == Some(false) {
            return Ok(false);
        }
        let may_be_new = matches!(position.origin(), Origin::SeenAt(_));
        // After an import, the places of the earlier copies are unknown.
        let is_probable = (has_place.is_some() || !position.may_get_repeats())
            && !may_be_new
            && refetched::has_lasting_input(message.headers, lost.start);
        let recent = self.recent.get_or_insert_default();
        let is_stored = recent.has(record, lost.start, contents).await?;
        let reader = &mut self.readers[index];
        if is_stored.is_none() && is_probable && reader.note_guess() {
            log::warn!(
                "{} passes the sequences from {sequence} to about {} of its source {:?}, which \
                 seems to fetch lost messages again. They are new ones if the streams that it \
                 copies have lost messages, too",
                contents.name(),
                lost.end - 1,
                reader.key()
            );
        }
        Ok(is_stored.unwrap_or(is_probable))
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
