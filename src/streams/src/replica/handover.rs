//! The old leader in a planned handover, from its last commit until its successor has the
//! [`Relay`]. `succession.rs` has the other side.
//!
//! | step | old leader | successor |
//! | --- | --- | --- |
//! | 1 | joins the tally, and waits until all servers know that | |
//! | 2 | ends its reign, stays subscribed, and sends an *offer* | |
//! | 3 | | is elected, subscribes, and sends a *claim* when all servers know that |
//! | 4 | takes what was sent only to it, unsubscribes, and sends the relay | |
//! | 5 | | takes its own copies of that input, and starts to serve |
//!
//! The old leader starts no disk job meanwhile, because its successor would wait for that job.

use super::home::Home;
use super::mail::{self, CLAIM, Mail, OFFER, PULLS_ENDED, RELAYED};
use crate::api::{MILLISECOND, SECOND};
use crate::interface::{Member, Nanos};
use crate::links::{Flush, Ping};
use crate::stream::{Relay, Stream};

/// Longest time from the end of a reign until its relay is given up. It covers the election, and
/// the waits of both leaders for the routes.
const TIME_MAX: Nanos = 10 * SECOND;

/// Time between two looks at the log and the mail.
pub(super) const POLL_PERIOD: Nanos = 2 * MILLISECOND;

/// The wait before a handover, after which each further message has a copy in the tally.
pub(super) struct TallyStart {
    flush: Flush,
    /// Requests do not overtake messages, so after this PONG the mailbox has all earlier ones.
    ping: Option<Ping>,
}

impl TallyStart {
    pub(super) fn new(stream: &mut Stream, home: &Home) -> Self {
        stream.relay_parts().set_tally(true);
        Self {
            flush: home.account.flush(),
            ping: None,
        }
    }

    /// Returns whether the wait has ended. If not, the current task is woken when it may have.
    pub(super) fn has_ended(&mut self, home: &Home) -> bool {
        let services = home.account.services();
        let links = services.links();
        let ping = || links.ping(services.api_link());
        self.flush.has_ended(links) && links.is_confirmed(*self.ping.get_or_insert_with(ping))
    }
}

/// How far a handover is.
enum Phase {
    /// No successor has claimed the relay.
    Vacant,
    /// After this flush, each further message also reaches the successor.
    Meeting(Member, Flush),
    /// After this flush, no further message arrives.
    Parting(Member, Flush),
    Sent,
    TakenOver,
}

/// A handover of this replica.
pub(super) struct Handover {
    /// The reign that has ended, and its term.
    reign: u64,
    term: u64,
    deadline: Nanos,
    phase: Phase,
    relay: Relay,
}

impl Handover {
    /// Ends a reign whose changes are all committed.
    pub(super) fn start(stream: &mut Stream, home: &Home) -> Self {
        let reign = home.view().reign;
        home.send_to_all(&mail::about(OFFER, &[reign]));
        let term = home.group.borrow().term();
        let relay = Relay::open(stream.relay_parts());
        stream.resign(None);
        Self {
            reign,
            term,
            deadline: home.now() + TIME_MAX,
            phase: Phase::Vacant,
            relay,
        }
    }

    pub(super) fn relay(&mut self) -> &mut Relay {
        &mut self.relay
    }

    fn read_mail(&mut self, home: &Home) {
        for kind in [CLAIM, PULLS_ENDED] {
            let all = home.group.borrow_mut().take_mail_of(kind);
            for (member, bytes) in all {
                match (Mail::decode(&bytes), &self.phase) {
                    (Some(Mail::Claim(reign)), Phase::Vacant) if reign == self.reign => {
                        self.phase = Phase::Meeting(member, home.account.flush());
                    }
                    (Some(Mail::Claim(reign)), _) => refuse_claim(member, reign, home),
                    (Some(Mail::PullsEnded(reigns)), _) if reigns.contains(&self.reign) => {
                        self.phase = Phase::TakenOver;
                    }
                    _ => {}
                }
            }
        }
    }

    /// Does the steps that are due. The relay must have all input so far. Returns whether the
    /// handover must end.
    pub(super) fn advance(&mut self, stream: &mut Stream, home: &Home) -> bool {
        self.read_mail(home);
        let links = home.account.services().links();
        match &mut self.phase {
            // A successor that claims the relay does so before it proposes its first entry.
            Phase::Vacant if home.group.borrow().has_reign_after(self.term) => return true,
            // A cluster that stops as a whole must not wait for a successor.
            Phase::Vacant if !home.group.borrow().has_fit_peer() => return true,
            Phase::Meeting(successor, flush) => {
                if flush.has_ended(links) {
                    self.relay.unsubscribe(&mut stream.relay_parts());
                    self.phase = Phase::Parting(successor.clone(), home.account.flush());
                }
            }
            Phase::Parting(successor, flush) => {
                if flush.has_ended(links) {
                    let mut out = mail::about(RELAYED, &[self.reign]);
                    self.relay.encode(home.now(), &mut out);
                    home.group.borrow_mut().send_mail(successor.clone(), out);
                    self.phase = Phase::Sent;
                }
            }
            Phase::TakenOver => return true,
            Phase::Vacant | Phase::Sent => {}
        }
        // A replica that leads again must read its files first.
        let group = home.group.borrow();
        group.may_begin_reign(false) || group.is_closed() || self.deadline <= home.now()
    }

    /// Drops the relay, whether or not a successor has it.
    pub(super) fn end(self, stream: &mut Stream, home: &Home) {
        let has_taken_over = matches!(self.phase, Phase::TakenOver);
        if !has_taken_over && self.relay.input_bytes() > 0 {
            log::warn!(
                "{} drops the input of its handover, because no successor has taken it",
                stream.contents().name()
            );
        }
        self.relay.end(has_taken_over, stream.relay_parts());
        if !home.view().may_serve {
            stream.gate().send_farewells();
        }
        if let Phase::Meeting(successor, _) | Phase::Parting(successor, _) = self.phase {
            refuse_claim(successor, self.reign, home);
        }
    }
}

/// Tells a successor not to wait for the relay of a reign.
pub(super) fn refuse_claim(successor: Member, reign: u64, home: &Home) {
    let mut group = home.group.borrow_mut();
    group.send_mail(successor, mail::about(RELAYED, &[reign]));
}
