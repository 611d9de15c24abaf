//! Recognizing the messages that an origin fetches again after it has lost its end.
//!
//! Such an origin knows of no loss, and so adds no origin headers. A copied place in one of its
//! inputs proves no repeat, because that input can have lost its end, too. The copy therefore looks
//! for the same content among its last messages.

use std::cmp::Ordering;

use super::calls::SourceCalls;
use super::delivery::Delivery;
use super::prints::{Change, Print};
use super::recent::Match;
use crate::api::PublishHeaders;
use crate::contents::Origin;
use crate::format::Record;
use crate::store::Fault;

impl SourceCalls<'_> {
    /// Returns whether an origin that has lost its end has fetched a copied message again.
    ///
    /// After one delivery counts as new, all later ones from the same source of the origin do, too.
    /// Otherwise an old value of a key could be stored after the latest one.
    pub(super) async fn is_refetched(
        &mut self,
        delivery: &Delivery<'_>,
        record: &Record<'_>,
    ) -> Result<bool, Fault> {
        let Delivery {
            message, sequence, ..
        } = *delivery;
        let stored = self.contents.positions().get(self.index);
        let position = self.repeats.trial.as_ref().unwrap_or(stored);
        let lost = position.lost();
        let place = position.compare_place(message.headers);
        if !lost.contains(&sequence) || place == Some(Ordering::Greater) {
            return Ok(false);
        }
        let spec = self.reader.spec();
        let source = spec.source();
        let has_start = source.opt_start_seq > 0 || source.opt_start_time.is_some();
        // The messages of an unknown input can also be new. Only a mirror would stop at them.
        let is_before_start = place.map_or(
            has_start && spec.is_mirror() && position.may_get_repeats(),
            Ordering::is_lt,
        );
        let mut is_new_input = position.shows_new_input(message.headers, message.payload);
        let may_be_restored = matches!(position.origin(), Origin::SeenAt(_));
        let is_lasting = !may_be_restored && has_lasting_input(message.headers, lost.start);
        // An import knows no inputs. Nor does a mirror after a failed trial, which must stay so.
        let may_guess =
            place.is_some() || is_before_start || !(position.knows_inputs() || spec.is_mirror());
        let mut is_surely_new =
            lost.start == 1 && !may_guess && position.has_epoch_after_loss(message.headers);
        if let Some(place) = position.input_place(message.headers) {
            self.account
                .runtime()
                .pace(self.repeats.prints.work())
                .await;
            let key = spec.key();
            let print = Print::new(key, place, message);
            let change = self
                .repeats
                .prints
                .compare(key, place[0], print, lost.start == 1);
            is_new_input |= change.is_some();
            is_surely_new |= change == Some(Change::Surplus);
        }
        let recent = self.repeats.recent.get_or_insert_default();
        match recent.find(record, lost.start, self.contents).await? {
            // The hashes of a mirror include the place.
            Match::Unique(_) if spec.is_mirror() => return Ok(true),
            Match::Unique(copied) if !is_surely_new && (is_lasting || copied == sequence) => {}
            _ if is_new_input || !(is_lasting && may_guess) => return Ok(false),
            // The origin may have removed it before the copy came there.
            Match::Gap if source.filters().is_empty() => {}
            Match::Missing | Match::Gap if !is_before_start => return Ok(false),
            _ => {}
        }
        if self.reader.comparison().note_guess() {
            self.warn(|key| {
                format!(
                    "passes the sequences from {sequence} to about {} of its source {key:?}, which \
                 seems to fetch lost messages again. They can be new ones if the streams that it \
                 copies have lost messages, too",
                    lost.end - 1
                )
            });
        }
        Ok(true)
    }
}

/// Returns whether the input of a delivery has probably outlasted the loss of the sequences from
/// `first` on. An origin without any old message is usually in memory. Otherwise, only an
/// `external` input can be expected on another volume.
fn has_lasting_input(headers: &[u8], first: u64) -> bool {
    let parts = PublishHeaders::parse(headers).origin_parts();
    let api = parts.and_then(|([name, _], _)| name.split(|it| *it == b':').nth(1));
    first == 1 || api.is_some_and(|it| !it.starts_with(b"C="))
}
