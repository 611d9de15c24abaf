//! The state of a reader whose consumer is on an [old origin](super::old_origin).

use super::request::Request;
use super::sweep::Sweep;
use crate::commit::Gate;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::services::Account;

/// The last probe of a consumer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Probe {
    #[default]
    Unsent,
    /// The probe was sent at this time, and has no answer yet.
    Open(Nanos),
    /// An [`Inquiry::Retention`] follows it. If that is answered first, the connection is not slow.
    Overdue,
    /// The next one may be sent at this time.
    Closed(Nanos),
}

/// What `Reading` needs for a consumer with acknowledgements.
#[derive(Default)]
pub(super) struct Acks {
    pub(super) probe: Probe,
    pub(super) awaits_check_message: bool,
    /// Subjects of the acknowledgements that wait until the consumers of a search have ended.
    pub(super) held: Vec<Vec<u8>>,
    pub(super) sweep: Option<Sweep>,
}

impl Acks {
    pub(super) fn end(&self, account: &Account) {
        self.sweep.iter().for_each(|it| it.end(account));
    }

    /// Sends an acknowledgement. A probe waits until the origin has no `lag` of further deliveries.
    pub(super) fn send(&mut self, subject: &[u8], request: &Request, lag: u64, gate: &mut Gate) {
        let is_due = match self.probe {
            Probe::Unsent => true,
            Probe::Closed(time) => time <= request.active_at,
            Probe::Open(_) | Probe::Overdue => false,
        };
        let mut message = Message {
            subject,
            ..Message::default()
        };
        if is_due && lag == 0 {
            self.probe = Probe::Open(request.active_at);
            message.reply = request.reply();
        }
        message.publish(gate.events());
    }
}
