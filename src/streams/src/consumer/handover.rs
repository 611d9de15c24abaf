//! The pulls of a consumer at the end of a reign. They go on under the next leader, or they end.

use std::collections::BTreeMap;

use super::{Consumer, Context, Mode};
use crate::api::{Credit, status};
use crate::format::Reader;
use crate::interface::{LinkId, Nanos};
use crate::links::protocol;

impl Consumer {
    /// See [`Pulls::credits`](super::pulls::Pulls::credits).
    pub(crate) fn credits(&self, now: Nanos) -> BTreeMap<&[u8], Credit> {
        self.pulls().map(|it| it.credits(now)).unwrap_or_default()
    }

    /// Lets all clients pull again, also those whose last answers are in the `dropped` output of a
    /// reign.
    pub(super) fn resign(&mut self, dropped: &BTreeMap<LinkId, Vec<u8>>, context: &mut Context) {
        let unsent = std::mem::take(self.outlet.buffer());
        if let Mode::Pull(pulls) = &mut self.mode {
            let pulls = std::mem::take(&mut **pulls);
            let mut credits = pulls.credits(context.now());
            let lost = self.outlet.link().and_then(|it| dropped.get(&it));
            let lost = lost.into_iter().chain([&unsent]);
            for subject in lost.flat_map(|it| protocol::subjects_in(it)) {
                credits.entry(subject).or_insert(Credit::ONE);
            }
            for (subject, credit) in credits {
                let out = self.outlet.buffer();
                protocol::status(out, subject, status::REQUEST_TIMEOUT, &credit.fields());
            }
        }
        self.outlet.close(context);
    }

    /// Returns the pulls for the next leader. A push consumer has none.
    pub(crate) fn encode_pulls(&self, now: Nanos) -> Vec<u8> {
        let mut out = Vec::new();
        self.pulls().inspect(|it| it.encode(now, &mut out));
        out
    }

    /// Forgets the pulls without a status, because the next leader has them.
    pub(super) fn forget_pulls(&mut self) {
        if let Mode::Pull(pulls) = &mut self.mode {
            **pulls = Default::default();
        }
    }

    /// Goes on with the pulls that the previous leader has [encoded](Self::encode_pulls).
    pub(crate) fn take_over_pulls(&mut self, bytes: &[u8], context: &Context) -> Option<()> {
        if let Mode::Pull(pulls) = &mut self.mode {
            self.pull_bytes_max = pulls.take_over(&mut Reader(bytes), context)?;
        }
        Some(())
    }
}
