//! Repeating a request for records until it is answered, within the memory of the member.
//!
//! A request is first small, and never waits. Only if that is not enough does it need one of the
//! few permits for large answers.

use super::home::Home;
use super::mail::{Fetch, Label, Purpose, Supply};
use crate::api::SECOND;
use crate::consensus::TICK;
use crate::format::Runs;
use crate::interface::{Member, Nanos};
use crate::runtime::Share;

/// Most large answers that a member waits for at once.
const PERMITS: u64 = 2;

/// Number of answers after which others get a chance to take the permit.
const ANSWERS_PER_TURN: u64 = 32;

/// Time after which a small request is repeated.
const RETRY_DELAY: Nanos = SECOND;

/// Longest wait for a large answer. It doubles up to this, so that a slow line gets few copies.
const TIMEOUT_MAX: Nanos = 16 * SECOND;

/// The attempts of one replica to get records for one purpose.
pub(super) struct Fetcher {
    purpose: Purpose,
    /// See [`Label::nonce`]. It stays for all attempts, so a slow answer still counts.
    nonce: u64,
    due: Nanos,
    /// The member that gets the next request as a large one.
    source: Option<Member>,
    timeout: Nanos,
    permit: Share,
    answers: u64,
}

impl Fetcher {
    pub(super) fn new(purpose: Purpose, home: &Home) -> Self {
        Self {
            purpose,
            nonce: home.runtime().random(),
            due: 0,
            source: None,
            answers: 0,
            timeout: RETRY_DELAY,
            permit: home.account.services().fetch_share(),
        }
    }

    /// Returns when [`ask`](Self::ask) must be called.
    pub(super) fn due(&self) -> Nanos {
        self.due
    }

    /// Sends a small request to all `members`, or a large one to the member that has more.
    pub(super) fn ask(
        &mut self,
        mut members: Vec<Member>,
        wanted: Runs,
        is_losing: bool,
        home: &Home,
    ) {
        let is_large = self.source.is_some();
        if is_large && self.permit.others() >= PERMITS {
            self.due = home.now() + TICK;
            return;
        }
        self.permit.set(is_large.into());
        self.due = home.now() + RETRY_DELAY;
        if let Some(source) = self.source.take() {
            members = vec![source];
            self.timeout = TIMEOUT_MAX.min(2 * self.timeout);
            self.due = home.now() + self.timeout;
        }
        let fetch = Fetch {
            label: Label {
                purpose: self.purpose,
                nonce: self.nonce,
                is_large,
            },
            is_losing,
            wanted,
        };
        for member in members {
            home.group.borrow_mut().send_mail(member, fetch.encode());
        }
    }

    /// Returns whether a supply answers the request with all that could be expected.
    pub(super) fn accept(&mut self, member: &Member, supply: &Supply) -> bool {
        if supply.label.nonce != self.nonce {
            return false;
        }
        if !supply.is_complete && (supply.label.is_large || self.permit.own() == 0) {
            self.source = Some(member.clone());
            self.due = 0;
        }
        supply.is_complete || supply.label.is_large
    }

    /// Lets another request follow at once. Answers to the last one no longer count.
    pub(super) fn go_on(&mut self, home: &Home) {
        self.nonce = home.runtime().random();
        self.timeout = RETRY_DELAY;
        self.due = 0;
        self.answers += 1;
        if self.answers.is_multiple_of(ANSWERS_PER_TURN) && self.permit.others() > 0 {
            self.permit.set(0);
            self.due = home.now() + 2 * TICK;
        }
    }

    /// Lets another request follow after a pause.
    pub(super) fn pause(&mut self, home: &Home) {
        *self = Self::new(self.purpose, home);
        self.due = home.now() + RETRY_DELAY;
    }

    /// Works like [`pause`](Self::pause) for a leader that is about to serve.
    pub(super) fn pause_briefly(&mut self, home: &Home) {
        self.pause(home);
        self.due = home.now() + 2 * TICK;
    }
}
