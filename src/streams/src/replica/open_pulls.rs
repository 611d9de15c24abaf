//! The pulls of a leader that fails. Their clients wait until a status lets them pull again.
//!
//! A leader mails their reply subjects and credits to the other replicas, which keep them in
//! memory. When another reign has begun without taking the pulls over, the first of these ends
//! them, and tells the others so:
//!
//! 1. the old leader, if it has stepped down,
//! 2. its successor,
//! 3. each follower, because the successor may have restarted.

use super::home::Home;
use super::mail::{self, PULLS_ENDED, PullList};
use crate::api::{Credit, MILLISECOND, SECOND, status};
use crate::format::{Reader, Revision, put_all, put_bytes};
use crate::interface::Nanos;
use crate::links::protocol;
use crate::runtime::NEVER;
use crate::stream::Stream;

/// Most bytes of reply subjects in a list. The clients of further pulls wait for their timeouts.
const LIST_BYTES_MAX: usize = 1 << 20;

/// Most lists of different reigns that a replica keeps.
const LISTS_MAX: usize = 4;

/// Shortest average time between two looks at the pulls.
const LOOK_PERIOD: Nanos = 20 * MILLISECOND;

/// Further time between two looks for each byte of the list, which allows 1 MB/s.
const TIME_PER_BYTE: Nanos = 1000;

/// Further time between two looks for each consumer.
const TIME_PER_CONSUMER: Nanos = 10_000;

/// Time by which a look may come early if the number of pulls has changed.
const BURST: Nanos = 8 * LOOK_PERIOD;

/// Time after which an unchanged list is sent again, because mail can be lost.
const REPEAT_PERIOD: Nanos = SECOND;

/// Time for which a replica leaves the pulls to each one that comes before it.
const PATIENCE: Nanos = 3 * SECOND / 2;

/// The list of the own reign, and the schedule of its mail.
struct Announcement {
    /// The list as it was last sent. It is empty before the first mail.
    list: PullList,
    /// The number of receivers at the last look.
    receivers: usize,
    /// Time from which the next look is within the rate limit.
    paid_at: Nanos,
    /// Time at which a list that is not empty is sent again.
    repeat_at: Nanos,
    has_sent: bool,
}

impl Announcement {
    fn new(reign: u64) -> Self {
        Self {
            list: PullList {
                revision: Revision { reign, count: 0 },
                is_leaving: false,
                subjects: Vec::new(),
            },
            receivers: 0,
            paid_at: 0,
            repeat_at: NEVER,
            has_sent: false,
        }
    }

    /// Sends the list if it has changed, and the rate limit allows it. Returns the time of the next
    /// call, if no turn comes earlier.
    fn update(&mut self, is_leaving: bool, stream: &Stream, home: &Home) -> Nanos {
        let now = home.now();
        let consumers = stream.consumer_table();
        let receivers = consumers.receiver_count();
        let is_news = is_leaving != self.list.is_leaving;
        let due = self.paid_at
            - if receivers == self.receivers {
                0
            } else {
                BURST
            };
        if consumers.count() == 0 && self.list.subjects.is_empty() {
            return NEVER;
        } else if now < due && !is_news {
            return due;
        }
        let mut subjects = Vec::new();
        for (subject, credit) in consumers.credits(now) {
            if subjects.len() + subject.len() < LIST_BYTES_MAX {
                put_bytes(&mut subjects, subject);
                put_all(&mut subjects, &[credit.messages, credit.bytes]);
            }
        }
        let cost = LOOK_PERIOD
            + TIME_PER_BYTE * (subjects.len() as u64).cast_signed()
            + TIME_PER_CONSUMER * (consumers.count() as u64).cast_signed();
        self.paid_at = self.paid_at.max(now) + cost;
        self.receivers = receivers;
        self.list.is_leaving = is_leaving;
        if subjects != self.list.subjects || self.repeat_at <= now || (is_news && self.has_sent) {
            self.repeat_at = match subjects.is_empty() {
                true => NEVER,
                false => now + REPEAT_PERIOD.max(10 * cost),
            };
            self.list.subjects = subjects;
            self.list.revision.count = stream.replicator().ledger().lineage().revision().count;
            self.has_sent = true;
            home.send_to_all(&self.list.encode());
        }
        self.repeat_at
    }
}

/// The list of another replica.
struct Received {
    list: PullList,
    /// When this replica has first seen a later reign.
    replaced_at: Option<Nanos>,
}

/// What a replica knows of the pulls of all leaders.
#[derive(Default)]
pub(super) struct OpenPulls {
    own: Option<Announcement>,
    /// The oldest first.
    received: Vec<Received>,
}

impl OpenPulls {
    /// Replaces the earlier list of the same reign.
    pub(super) fn receive(&mut self, list: PullList) {
        self.forget(&[list.revision.reign]);
        if !list.subjects.is_empty() && list.subjects.len() <= 2 * LIST_BYTES_MAX {
            let surplus = (self.received.len() + 1).saturating_sub(LISTS_MAX);
            self.received.drain(..surplus);
            self.received.push(Received {
                list,
                replaced_at: None,
            });
        }
    }

    /// Forgets the pulls of these reigns.
    pub(super) fn forget(&mut self, reigns: &[u64]) {
        self.received
            .retain(|it| !reigns.contains(&it.list.revision.reign));
    }

    /// Tells the other replicas of the pulls of this leader. Returns the time of the next call.
    pub(super) fn announce(&mut self, stream: &Stream, home: &Home) -> Nanos {
        let view = home.view();
        if view.reign == 0 {
            return NEVER;
        }
        if let Some(old) = self.own.take_if(|it| it.list.revision.reign != view.reign)
            && old.has_sent
            && old.list.is_leaving
        {
            // The start of a reign has sent the farewells of the previous one.
            home.send_to_all(&mail::about(PULLS_ENDED, &[old.list.revision.reign]));
        }
        // An ill leader may be stuck before it can end its pulls.
        let is_leaving = !view.may_serve && !home.account.services().health().own().is_ill();
        self.own
            .get_or_insert_with(|| Announcement::new(view.reign))
            .update(is_leaving, stream, home)
    }

    /// Ends the pulls of past reigns that nobody else has ended. Returns the time of the next call.
    pub(super) fn end_abandoned(&mut self, stream: &mut Stream, home: &Home) -> Nanos {
        let leads = stream.replicator().leads();
        let mut ended = Vec::new();
        if !leads && !stream.gate().has_farewells() {
            let own = self.own.take_if(|it| it.has_sent && it.list.is_leaving);
            ended.extend(own.map(|it| it.list.revision.reign));
        }
        let applied = stream.replicator().ledger().lineage().revision();
        let mut timer = NEVER;
        let mut out = Vec::new();
        self.received.retain_mut(|Received { list, replaced_at }| {
            // A client pulls again at once, so a successor must serve by now.
            if applied.reign == list.revision.reign || applied.count <= list.revision.count {
                return true;
            }
            let rank = Nanos::from(list.is_leaving) + Nanos::from(!leads);
            let due = *replaced_at.get_or_insert(home.now()) + rank * PATIENCE;
            if home.now() < due {
                timer = timer.min(due);
                return true;
            }
            if home.account.is_enabled() {
                let mut reader = Reader(&list.subjects);
                while let Some(subject) = reader.bytes()
                    && let Some((messages, bytes)) = reader.number().zip(reader.number())
                {
                    let credit = Credit { messages, bytes }.fields();
                    protocol::status(&mut out, subject, status::REQUEST_TIMEOUT, &credit);
                }
                ended.push(list.revision.reign);
            }
            false
        });
        if !out.is_empty() {
            let links = home.account.services().links();
            let link = home.account.control();
            // After the PONG, each member knows where the next pull must go.
            links.send_after(vec![links.ping(link)], link, out);
        }
        if !ended.is_empty() {
            home.send_to_all(&mail::about(PULLS_ENDED, &ended));
        }
        timer
    }
}
