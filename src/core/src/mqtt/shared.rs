//! Keeps a device that hangs from collecting the messages of its shared filters.

use std::time::Duration;

use super::api::Api;
use super::outgoing::Outgoing;
use super::record::Record;
use crate::time::Time;

/// Time without an acknowledgement after which a full device leaves its groups.
const PATIENCE: Duration = Duration::from_secs(1);

/// Whether a session listens to the consumers of its shared filters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Membership {
    #[default]
    Active,
    /// Deliveries wait for the device, which leaves at this time unless it acknowledges one.
    Full(Time),
    /// The device returns with its next acknowledgement.
    Away,
}

impl Membership {
    pub(super) fn deadline(self) -> Time {
        match self {
            Membership::Full(time) => time,
            _ => Time::NEVER,
        }
    }

    /// Notes whether deliveries wait, and whether the device owes something.
    #[inline]
    pub(super) fn follow(
        &mut self,
        api: &mut Api,
        now: Time,
        record: &Record,
        (is_full, is_behind): (bool, bool),
    ) {
        match (*self, is_full) {
            (Membership::Active, true) => *self = Membership::Full(now + PATIENCE),
            (Membership::Full(_), false) => *self = Membership::Active,
            (Membership::Away, _) if !is_behind => self.note_progress(api, record),
            _ => {}
        }
    }

    pub(super) fn check_time(
        &mut self,
        api: &mut Api,
        now: Time,
        record: &Record,
        outgoing: &mut Outgoing,
    ) {
        if self.deadline() <= now {
            *self = Membership::Away;
            let shared = record.owners().filter(|it| it.queue().is_some());
            shared.for_each(|it| api.unsubscribe(&it.sid()));
            outgoing.give_back(api, false);
        }
    }

    /// Notes that the device has acknowledged a delivery.
    #[inline]
    pub(super) fn note_progress(&mut self, api: &mut Api, record: &Record) {
        if std::mem::take(self) == Membership::Away {
            let shared = record.owners().filter(|it| it.queue().is_some());
            shared.for_each(|it| api.listen(record, &it));
        }
    }
}
