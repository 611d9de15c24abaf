//! How an imported source finds its position if nats-server has removed its last copies.
//!
//! The messages of the origin that are older than those copies are *in doubt*. The source finds
//! their end with a [search](super::search), and skips them, because a repeat cannot be undone.
//! Even a work queue can keep copied jobs: for a worker, or on replicas before 2.11.

use serde::Deserialize;
use serde_json::Value;

use super::{Sources, start_of};
use crate::api::Time;
use crate::commit::Committer;
use crate::contents::{Contents, Origin};

impl Sources {
    /// Moves the start of an imported source back to the end of its origin, which `info` tells.
    pub(super) fn handle_end(
        &mut self,
        index: usize,
        info: &Value,
        named: Option<Origin>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let start = reader.source().opt_start_seq;
        let last = start_of(info);
        let position = contents.positions().get(index);
        if start.saturating_sub(1) <= last || !position.has_undecided_start() {
            position.keep_start();
            committer.demand_journal();
            return reader.forget_consumer(&self.account);
        }
        let now = Time::deserialize(info.get("ts").unwrap_or(&info["created"]));
        let now = now.unwrap_or_default().0;
        position.drop_start(now);
        log::warn!(
            "{} moves the opt_start_seq {start} of its source {:?} back to the end {last}, as \
             nats-server does before 2.14",
            contents.name(),
            reader.key()
        );
        // The origin can be younger than the last message of the stream.
        let origin = named.or(Some(Origin::SeenAt(now)));
        self.skip_doubt(index, (last, last), origin, contents, committer);
    }

    /// Goes on after `place`, and warns of the skipped messages up to the sequence `last`.
    pub(super) fn skip_doubt(
        &mut self,
        index: usize,
        (place, last): (u64, u64),
        named: Option<Origin>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let position = contents.positions().get(index);
        let before = position.sequence;
        let start = position.binding_start(reader.source().opt_start_seq);
        position.skip_doubt(place);
        position.set_origin(named.unwrap_or_default());
        let first = reader.origin_start().max(before + 1).max(start);
        if first <= last {
            let detour = match first == start {
                true => ". If it has that start already, first update the stream without it",
                false => "",
            };
            log::warn!(
                "{} skips the sequences {first} to {last} of its source {:?}, which nats-server \
                 may have copied. If it has never copied some of them, set opt_start_seq of that \
                 source to the first{detour}",
                contents.name(),
                reader.key()
            );
        }
        reader.outwait_inquiries(&self.account);
        self.go_on(index, before, contents, committer);
    }
}
