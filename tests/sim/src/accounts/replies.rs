//! Where the replies on a ticket go: back through the service imports of their request.

use super::model::{Arrival, RuleId, Rules};
use super::record::{Msg, Record, TICKET};
use crate::history::MsgId;

/// Stands for any ticket. It has as many tokens as a real one.
const ANY_TICKET: &str = "_R_.t.t.t";

/// Replaces a ticket at the end of `subject` with the one that the model uses for all.
pub(super) fn without_ticket(subject: &str) -> String {
    match subject.split_once(TICKET) {
        Some((prefix, _)) => format!("{prefix}{ANY_TICKET}"),
        None => subject.to_owned(),
    }
}

/// Returns the accounts that `Nats-Request-Info` names after these imports.
pub(super) fn request_info(rules: &Rules, hops: &[RuleId]) -> String {
    let name = |&hop: &RuleId| rules.names[rules.import(hop).importer];
    match hops {
        [] => String::new(),
        [only] => name(only).to_owned(),
        [first, .., last] => format!("{} {}", name(first), name(last)),
    }
}

/// Replies on the tickets of one request.
pub(super) struct Exchange<'a> {
    rules: &'a Rules,
    record: &'a Record,
    request: &'a Msg,
    /// Each reply, with the chains of imports that its ticket may stand for.
    replies: Vec<(MsgId, Vec<Vec<RuleId>>)>,
}

impl<'a> Exchange<'a> {
    /// Collects the replies to the request `id`, which can have had these `arrivals`.
    pub(super) fn new(
        rules: &'a Rules,
        record: &'a Record,
        id: MsgId,
        arrivals: &[Arrival],
    ) -> Self {
        let (request, mut replies) = (&record.msgs[id], Vec::new());
        for (reply, msg) in record.msgs.iter().enumerate().skip(id) {
            let Some((_, copy)) = msg.answers.filter(|it| it.0 == id) else {
                continue;
            };
            let (copy, account) = (&request.copies[copy], record.conns[msg.conn].account);
            let explains = |it: &&Arrival| {
                request_info(rules, &it.hops) == copy.info
                    && it.account == account
                    && it.subject == copy.subject
            };
            let chain = |it: &Arrival| it.hops.clone();
            if copy.has_ticket {
                replies.push((reply, arrivals.iter().filter(explains).map(chain).collect()));
            }
        }
        Exchange {
            rules,
            record,
            request,
            replies,
        }
    }

    /// Returns each reply with its possible fates: the arrivals that its ticket causes.
    pub(super) fn fates(&self) -> impl Iterator<Item = (MsgId, Vec<Vec<Arrival>>)> {
        let fates = |reply, chains: &[Vec<RuleId>]| {
            let each = chains.iter().map(|hops| self.way_back(reply, hops));
            each.collect()
        };
        self.replies
            .iter()
            .map(move |(reply, chains)| (*reply, fates(*reply, chains)))
    }

    fn is_streamed(&self, hop: RuleId) -> bool {
        self.rules.streams_replies[self.rules.import(hop).exporter]
    }

    /// Returns whether nothing but other replies can stop `reply` on its way through `hops`.
    fn is_open(&self, reply: MsgId, hops: &[RuleId]) -> bool {
        let (record, msg) = (self.record, &self.record.msgs[reply]);
        let view = record.view(self.request.sent);
        let is_kept = |&hop: &RuleId| {
            let import = self.rules.import(hop);
            view.always_applies(hop)
                && view.always_has_account(import.importer)
                && view.always_has_account(import.exporter)
        };
        record.conns[msg.conn].left > record.rest_after(msg.sent) && hops.iter().all(is_kept)
    }

    /// Follows a reply back through `hops`.
    fn way_back(&self, reply: MsgId, hops: &[RuleId]) -> Vec<Arrival> {
        let (msgs, mut arrivals) = (&self.record.msgs, Vec::new());
        // An empty reply cannot be recognized behind an import.
        let mut is_certain = self.is_open(reply, hops) && msgs[reply].len > 0;
        for (depth, &hop) in hops.iter().enumerate().rev() {
            for (other, chains) in self.replies.iter().filter(|it| it.0 != reply) {
                let (this, that) = (&msgs[reply], &msgs[*other]);
                let is_last = !self.is_streamed(hop) || that.len == 0;
                if this.conn == that.conn && this.subject == that.subject {
                    if is_last && *other < reply {
                        return arrivals;
                    }
                } else if is_last && chains.iter().any(|it| it.starts_with(&hops[..=depth])) {
                    is_certain = false;
                }
            }
            let inbox = self.request.reply.as_deref().filter(|_| depth == 0);
            arrivals.push(Arrival {
                account: self.rules.import(hop).importer,
                subject: inbox.unwrap_or(ANY_TICKET).to_owned(),
                hops: Vec::new(),
                is_imported: true,
                is_certain,
            });
        }
        arrivals
    }

    /// Returns the replies, and how many of them reach the requester's inbox at least and at most.
    /// Which of several rivals wins is open.
    pub(super) fn bounds(&self) -> (Vec<MsgId>, usize, usize) {
        let is_sure = |(reply, chains): &(MsgId, Vec<Vec<RuleId>>)| {
            let is_open = |hops: &Vec<RuleId>| self.is_open(*reply, hops);
            !chains.is_empty() && chains.iter().all(is_open)
        };
        let chains = self.replies.iter().flat_map(|(_, chains)| chains);
        let mut firsts: Vec<_> = chains.filter_map(|hops| hops.first().copied()).collect();
        firsts.sort_unstable();
        firsts.dedup();
        let most = match firsts.iter().any(|&hop| self.is_streamed(hop)) {
            true => usize::MAX,
            false => firsts.len(),
        };
        let least = usize::from(self.replies.iter().any(is_sure));
        (self.replies.iter().map(|it| it.0).collect(), least, most)
    }
}
