//! Compares every delivery and every status 503 with the model.
//!
//! The model gives a message *places*: one for each way to an ordinary subscription, and one for
//! each arrival and queue group. Each copy needs a place of its own, and the places that are due
//! must be filled. The others belong to subscriptions or rules that changed at about that time.

use std::collections::BTreeMap;

use super::model::{Arrival, Rule, Rules, View, matches};
use super::record::{Copy, Msg, Record, Sub, TICKET};
use super::replies::{Exchange, request_info, without_ticket};
use crate::history::{Fault, Finding, MsgId, NEVER, SubId, Tick};
use crate::world::Tally;

/// Room for one copy of a message.
#[derive(Debug)]
struct Place {
    /// Subscriptions that may get it, each with the subject that it would see.
    takers: Vec<(SubId, String)>,
    queue: Option<&'static str>,
    /// Accounts in its header `Nats-Request-Info`.
    info: String,
    is_due: bool,
    is_imported: bool,
}

struct Judge<'a> {
    rules: &'a Rules,
    record: &'a Record,
    tally: &'a mut Tally,
    findings: Vec<Finding>,
}

/// Returns all faults in `record`, and counts what was due in `tally`.
pub(super) fn judge(rules: &Rules, record: &Record, tally: &mut Tally) -> Vec<Finding> {
    let mut judge = Judge {
        rules,
        record,
        tally,
        findings: Vec::new(),
    };
    let mut ways_back = BTreeMap::new();
    for (id, msg) in record.msgs.iter().enumerate() {
        let view = record.view(msg.sent);
        let mut fates = judge.fates(msg, &view);
        if msg.answers.is_none() && msg.reply.is_some() {
            judge.check_status(id, &view, &fates);
            let exchange = Exchange::new(rules, record, id, &fates.concat());
            ways_back.extend(exchange.fates());
            judge.check_replies(id, &view, &exchange);
        }
        if let Some(ways) = ways_back.remove(&id).filter(|ways| !ways.is_empty()) {
            let join = |way: Vec<Arrival>| [way, fates[0].clone()].concat();
            fates = ways.into_iter().map(join).collect();
        }
        judge.check_copies(id, &view, &fates);
    }
    judge.check_order();
    judge.findings
}

impl Judge<'_> {
    fn report(&mut self, fault: Fault, id: MsgId, text: &str) {
        let msg = &self.record.msgs[id];
        let conn = &self.record.conns[msg.conn];
        let (name, server) = (self.rules.names[conn.account], conn.server);
        let text = format!("message {id} of {name} on server {server}: {text}: {msg:?}");
        self.findings.push(Finding { fault, text });
    }

    /// Returns the arrivals of a message for each subject that a mapping can give it. The last
    /// arrival is that in its own account.
    fn fates(&self, msg: &Msg, view: &View) -> Vec<Vec<Arrival>> {
        let (record, conn) = (self.record, &self.record.conns[msg.conn]);
        let is_handled = conn.left > record.in_effect(msg.conn, msg.sent, msg.conn);
        let fate = |subject| {
            let first = Arrival {
                account: conn.account,
                subject,
                hops: Vec::new(),
                is_imported: false,
                is_certain: is_handled && view.always_has_account(conn.account),
            };
            let mut all = Vec::new();
            self.rules.follow(view, first, &mut all);
            all
        };
        let subjects = self
            .rules
            .map(view, conn.account, &without_ticket(&msg.subject));
        subjects.into_iter().map(fate).collect()
    }

    /// Returns the time by which a message has been delivered to `sub`, if it ever is.
    fn delivered(&self, msg: &Msg, sub: &Sub) -> Tick {
        match sub.queue.is_some() || msg.subject.starts_with(TICKET) {
            true => self.record.rest_after(msg.sent),
            false => self.record.in_effect(msg.conn, msg.sent, sub.conn),
        }
    }

    /// Returns whether the publisher's shard can count on `sub` for a message.
    fn may_get(&self, msg: &Msg, sub: &Sub) -> bool {
        let record = self.record;
        let unnoticed = record.conns[sub.conn].left.min(sub.expired);
        sub.sent < self.delivered(msg, sub)
            && msg.sent < record.rest_after(unnoticed)
            && msg.sent < record.in_effect(sub.conn, sub.ended, msg.conn)
    }

    /// Returns whether `sub` exists during the whole way of a message.
    fn must_get(&self, msg: &Msg, sub: &Sub) -> bool {
        let (record, rest) = (self.record, self.record.rest_after(msg.sent));
        let precedes = |msg: &Msg| msg.conn == sub.conn && sub.sent < msg.sent;
        // A request that a queue group has passed on can overtake the interest in its reply.
        let precedes_request = msg.answers.is_some_and(|(request, copy)| {
            let copy = &record.msgs[request].copies[copy];
            precedes(&record.msgs[request])
                && (copy.has_ticket || record.subs[copy.sub].queue.is_none())
        });
        // A reply through an import passes its requester's server. Between regions, the interest of
        // the responder takes another connection there.
        let overtakes = msg.answers.is_some_and(|(request, copy)| {
            let request = &record.msgs[request];
            request.copies[copy].has_ticket
                && record.region(request.conn) != record.region(msg.conn)
        });
        let is_near = precedes(msg) || record.in_effect(sub.conn, sub.sent, msg.conn) < msg.sent;
        // An answer is not wrapped if its subject also has a queue group.
        let has_group = |it: &Sub| it.queue.is_some() && matches(&it.pattern, &msg.subject);
        let follows_interest = || {
            record.region(sub.conn) != record.region(msg.conn) && record.subs.iter().any(has_group)
        };
        let has_begun = is_near && !overtakes
            || precedes_request && !follows_interest()
            || record.rest_after(sub.sent) < msg.sent;
        has_begun
            && sub.ended > self.delivered(msg, sub)
            && record.conns[sub.conn].left.min(sub.expired) > rest
    }

    /// Returns the places of a message. `has_echo` tells whether its publisher may take one.
    fn places(&self, msg: &Msg, view: &View, fate: &[Arrival], has_echo: bool) -> Vec<Place> {
        let (record, rest) = (self.record, self.record.rest_after(msg.sent));
        let subs = record.subs.iter().enumerate();
        let subs: Vec<_> = subs.filter(|(_, sub)| self.may_get(msg, sub)).collect();
        let mut places = Vec::<Place>::new();
        for arrival in fate {
            let (start, mut lossy_groups) = (places.len(), Vec::new());
            for sight in self.rules.sights(view, arrival) {
                for &(id, sub) in &subs {
                    let (conn, is_own) = (&record.conns[sub.conn], sub.conn == msg.conn);
                    if conn.account != sight.account
                        || !matches(&sub.pattern, &sight.subject)
                        || is_own && !has_echo
                    {
                        continue;
                    }
                    let group = |it: &Place| it.queue.is_some() && it.queue == sub.queue;
                    let at = places[start..].iter().position(group).unwrap_or_else(|| {
                        places.push(Place {
                            takers: Vec::new(),
                            queue: sub.queue,
                            info: request_info(self.rules, &arrival.hops),
                            is_due: false,
                            is_imported: sight != *arrival,
                        });
                        places.len() - 1 - start
                    });
                    let place = &mut places[start + at];
                    place.takers.push((id, sight.subject.clone()));
                    place.is_due |=
                        sight.is_certain && self.must_get(msg, sub) && (conn.has_echo || !is_own);
                    // A member that leaves loses what it has not read.
                    lossy_groups.extend((conn.left < rest).then_some(start + at));
                }
            }
            for at in lossy_groups {
                places[at].is_due = false;
            }
            for place in places[start..].iter_mut().filter(|it| it.queue.is_some()) {
                place.is_due &=
                    !self.has_dead_end(msg, view, place) && !self.may_be_misled(arrival);
            }
        }
        places
    }

    /// Returns whether an imported message may cross a gateway for the importer of a stream, which
    /// does not get it. A gateway shows both kinds of interest alike.
    fn may_be_misled(&self, arrival: &Arrival) -> bool {
        let exports = |it: &Rule| matches!(it, Rule::Stream(it) if it.exporter == arrival.account);
        arrival.is_imported && self.record.has_regions() && self.rules.all.iter().any(exports)
    }

    /// Returns whether a member of a queue group may be gone when a message for it arrives. Only
    /// the server of the publisher sends to other regions, so nobody may take it over.
    fn has_dead_end(&self, msg: &Msg, view: &View, place: &Place) -> bool {
        let (record, rest) = (self.record, self.record.rest_after(msg.sent));
        let is_leaving = |it: &Sub| {
            let end = it.ended.min(it.expired).min(record.conns[it.conn].left);
            it.queue == place.queue && end < rest && record.rest_after(end) == rest
        };
        record.has_regions() && (!view.is_steady() || record.subs.iter().any(is_leaving))
    }

    /// Checks that the copies of a message fit one of its `fates`.
    fn check_copies(&mut self, id: MsgId, view: &View, fates: &[Vec<Arrival>]) {
        let msg = &self.record.msgs[id];
        // A reply on a ticket can lose its publisher on the way.
        let has_echo = self.record.conns[msg.conn].has_echo || msg.subject.starts_with(TICKET);
        let mut fault = None;
        for fate in fates {
            let places = self.places(msg, view, fate, has_echo);
            let fits = |copy: usize, place: usize| is_fit(msg, &msg.copies[copy], &places[place]);
            let due = (0..places.len()).filter(|&place| places[place].is_due);
            // If each side can be matched, one matching serves both.
            if let Some(copy) = unmatched(0..msg.copies.len(), places.len(), &fits) {
                let kind = match (0..places.len()).any(|place| fits(copy, place)) {
                    true => Fault::Duplicate,
                    false => Fault::Unexpected,
                };
                let sub = &self.record.subs[msg.copies[copy].sub];
                fault.get_or_insert((kind, format!("copy {copy} for {sub:?}")));
            } else if let Some(at) = unmatched(due, msg.copies.len(), &|a, b| fits(b, a)) {
                fault = Some((Fault::Gap, format!("no copy for {:?}", places[at])));
            } else {
                return self.count(msg, &places);
            }
        }
        if let Some((kind, text)) = fault {
            self.report(kind, id, &text);
        }
    }

    fn count(&mut self, msg: &Msg, places: &[Place]) {
        for place in places.iter().filter(|place| place.is_due) {
            self.tally.promised[usize::from(place.queue.is_some())] += 1;
            let is_reply = msg.subject.starts_with(TICKET) && !place.takers[0].1.contains(TICKET);
            let kinds = [place.is_imported, !place.info.is_empty(), is_reply];
            for (count, is_one) in self.tally.imported.iter_mut().zip(kinds) {
                *count += u64::from(is_one);
            }
        }
    }

    /// Returns the ordinary subscriptions with which a requester waits for its reply to the end.
    fn inboxes(&self, request: &Msg) -> impl Iterator<Item = SubId> {
        let (record, rest) = (self.record, self.record.rest_after(request.sent));
        let subs = record.conns[request.conn].subs.iter().copied();
        subs.filter(move |&id| {
            let sub = &record.subs[id];
            let is_inbox = |reply| matches(&sub.pattern, reply);
            request.reply.as_deref().is_some_and(is_inbox)
                && sub.queue.is_none()
                && sub.ended > rest
                && self.must_get(request, sub)
        })
    }

    /// Checks that a request gets the status 503 if, and only if, no account has a receiver.
    fn check_status(&mut self, id: MsgId, view: &View, fates: &[Vec<Arrival>]) {
        let msg = &self.record.msgs[id];
        let places = |fate: &[Arrival]| self.places(msg, view, fate, true);
        let is_right = |fate: &Vec<Arrival>, subject: &str| {
            fate.last().is_some_and(|own| own.subject == subject)
                && !places(fate).iter().any(|place| place.is_due)
        };
        let is_due = view.is_steady()
            && !fates.iter().flatten().any(|it| self.may_be_misled(it))
            && self.inboxes(msg).next().is_some()
            && fates.iter().all(|fate| places(fate).is_empty());
        match &msg.statuses[..] {
            [] if is_due => self.report(Fault::MissingNoResponders, id, "nobody subscribes"),
            [subject] if !fates.iter().any(|fate| is_right(fate, subject)) => {
                self.report(Fault::FalseNoResponders, id, "wrong status");
            }
            [] | [_] => self.tally.promised[2] += u64::from(is_due),
            _ => self.report(Fault::Duplicate, id, "several statuses"),
        }
    }

    /// Checks how many replies on tickets have reached a requester.
    fn check_replies(&mut self, id: MsgId, view: &View, exchange: &Exchange<'_>) {
        let (record, request) = (self.record, &self.record.msgs[id]);
        let (replies, least, most) = exchange.bounds();
        let conn = &record.conns[request.conn];
        let Some(inbox) = self.inboxes(request).next().filter(|_| conn.has_echo) else {
            return;
        };
        let is_reply = |it: &Copy| it.sub == inbox && Some(&it.subject) == request.reply.as_ref();
        let has_arrived = |&&reply: &&MsgId| record.msgs[reply].copies.iter().any(is_reply);
        let count = replies.iter().filter(has_arrived).count();
        if count > most {
            self.report(
                Fault::Duplicate,
                id,
                &format!("{count} of {replies:?} arrived"),
            );
        } else if count < least && view.always_has_account(conn.account) {
            self.report(Fault::Gap, id, &format!("none of {replies:?} arrived"));
        }
    }

    /// Checks that each connection gets the messages of a publisher in their order. Replies on a
    /// ticket are only ordered among themselves.
    fn check_order(&mut self) {
        let record = self.record;
        let mut latest = BTreeMap::<_, (Tick, MsgId)>::new();
        for (id, msg) in record.msgs.iter().enumerate() {
            let round = record.rest_after(msg.sent);
            let is_in_round = |time: Tick| time != NEVER && record.rest_after(time) == round;
            let is_changing = |member: &Sub| {
                let left = record.conns[member.conn].left;
                member.queue.is_some()
                    && [member.ended, member.expired, left]
                        .into_iter()
                        .any(is_in_round)
            };
            // A message for a queue group can be passed on if a member leaves.
            let is_calm = record.view(msg.sent).is_steady() && !record.subs.iter().any(is_changing);
            let mut ends = BTreeMap::new();
            for copy in &msg.copies {
                let sub = &record.subs[copy.sub];
                let ticket = Some((&msg.subject, &copy.subject));
                let key = (
                    msg.conn,
                    sub.conn,
                    ticket.filter(|it| it.0.starts_with(TICKET)),
                );
                if sub.queue.is_some() && !is_calm {
                    continue;
                }
                if let Some(&(_, earlier)) = latest.get(&key).filter(|it| it.0 > copy.at) {
                    self.report(Fault::Reorder, id, &format!("{copy:?} precedes {earlier}"));
                }
                ends.insert(key, (copy.at, id));
            }
            latest.extend(ends);
        }
    }
}

fn is_fit(msg: &Msg, copy: &Copy, place: &Place) -> bool {
    let is_taker = |(sub, subject): &(SubId, String)| {
        *sub == copy.sub && *subject == without_ticket(&copy.subject)
    };
    copy.info == place.info
        && copy.has_ticket == (msg.reply.is_some() && !place.info.is_empty())
        && place.takers.iter().any(is_taker)
}

/// Gives each of `items` a partner of its own below `partners` that `fits`. Returns the first item
/// for which that is impossible.
fn unmatched(
    mut items: impl Iterator<Item = usize>,
    partners: usize,
    fits: &dyn Fn(usize, usize) -> bool,
) -> Option<usize> {
    fn assign(
        item: usize,
        owners: &mut [Option<usize>],
        tried: &mut [bool],
        fits: &dyn Fn(usize, usize) -> bool,
    ) -> bool {
        (0..owners.len()).any(|at| {
            let is_won = fits(item, at)
                && !std::mem::replace(&mut tried[at], true)
                && owners[at].is_none_or(|owner| assign(owner, owners, tried, fits));
            if is_won {
                owners[at] = Some(item);
            }
            is_won
        })
    }
    let mut owners = vec![None; partners];
    items.find(|&item| !assign(item, &mut owners, &mut vec![false; partners], fits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_give_way_to_those_without_another_partner() {
        let fits = |item: usize, partner: usize| item == 0 || partner == 0;
        assert_eq!(unmatched(0..2, 2, &fits), None);
        assert_eq!(unmatched(0..3, 3, &fits), Some(2));
    }
}
