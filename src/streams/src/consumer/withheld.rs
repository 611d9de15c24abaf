//! Keeps a push consumer from delivering what is denied to the user who has defined it.
//!
//! That user has chosen the receiver, which can be in another account, and have no deny list.

use gnatsd_core::link::denials::Denials;
use gnatsd_core::quote::Printable;

use super::Context;
use crate::api::ConsumerConfig;
use crate::format::Record;
use crate::services::StreamName;

/// The subjects that a push consumer does not deliver.
pub(super) struct Withheld {
    denials: Denials,
    has_warned: bool,
}

impl Withheld {
    pub(super) fn of(config: &ConsumerConfig) -> Option<Box<Self>> {
        Some(Box::new(Withheld {
            denials: Denials::withholding(config.denied_patterns()?),
            has_warned: false,
        }))
    }

    /// Returns whether the consumer with this `name` must not send a message. The log tells of the
    /// first one.
    #[inline(never)]
    pub(super) fn refuses(&mut self, record: &Record, name: &str, context: &Context) -> bool {
        context.runtime().charge(self.denials.work());
        let is_denied = self.denials.withholds(record.subject, record.headers);
        if is_denied && !std::mem::replace(&mut self.has_warned, true) {
            log::warn!(
                "{} stops its consumer {} at sequence {}, whose subject is denied to the user who has \
                 defined it. Narrow its filter, or update it as a user who may get the message",
                StreamName::new(context.account().name(), &context.stream().name),
                Printable(name.as_bytes()),
                record.sequence
            );
        }
        is_denied
    }
}
