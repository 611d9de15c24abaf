//! Applies the permissions of a client or a leaf connection to the messages of streams.
//!
//! The subject on which such a message travels is not its own one. A delivery is checked at its
//! receiver. A request takes the [deny lists](crate::link::denials) to its stream, and a schedule
//! keeps only subjects that its publisher may use.

use super::drops::WARNING_INTERVAL;
use super::{Connection, Connections};
use crate::engine::Level;
use crate::engine::context::Context;
use crate::engine::schedule::prices::OPERATION_BYTE_WORK;
use crate::interest::{ConnKey, Sub};
use crate::link::denials::{Denials, Power, denies_message, is_from_session};
use crate::permissions::Permissions;
use crate::permissions::copies::is_for_sessions;
use crate::proto::Publish;
use crate::proto::headers::may_get_total;
use crate::proto::route::split_stream_reply;
use crate::proto::schedule::{Use, may_name_subjects};
use crate::proto::server_headers::without_foreign_schedule;
use crate::quote::Quoted;

impl Connection {
    /// Returns whether the deny list keeps a stored message from `sub`.
    pub(crate) fn is_denied(&self, sub: &Sub, subject: &[u8], headers: &[u8]) -> bool {
        // A session checks the topic of a stored message itself.
        !self.is_for_session(sub.subject())
            && (self.permissions())
                .is_some_and(|it| denies_message(it, (subject, headers), sub.queue()))
    }

    /// Returns whether a message that goes to `subject` needs [`Connections::restricted_headers`].
    #[inline]
    pub(crate) fn restricts_headers(&self, subject: &[u8], publish: &Publish<'_>) -> bool {
        (self.has_permissions() || self.client.has_denials)
            && self.is_about_streams(subject, publish)
    }

    fn is_about_streams(&self, subject: &[u8], publish: &Publish<'_>) -> bool {
        let (headers, payload) = publish.body.split_at(publish.header_bytes().len());
        self.client.has_denials && (Power::of(subject, payload).is_some() || may_get_total(headers))
            || !headers.is_empty() && may_name_subjects(headers)
    }

    /// Returns whether the peer may make a stream use `subject` in this way. `denials` has all its
    /// deny lists.
    fn may_schedule(&self, denials: Option<&Permissions>, usage: Use, subject: &[u8]) -> bool {
        match usage {
            Use::Target | Use::Scheduler => self.may_always_publish(subject),
            // An allow list for subscribing often has only inboxes.
            Use::Source => {
                denials.is_none_or(|it| !it.denies_receiving(subject) && !is_for_sessions(subject))
                    && (self.may_always_publish(subject)
                        || self.permissions().is_none_or(|it| it.may_receive(subject)))
            }
        }
    }
}

impl Connections {
    /// Returns the headers with which a message of `key` must go to `subject`, unless it keeps its
    /// own ones.
    #[inline]
    pub(crate) fn restricted_headers(
        &self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        publish: &Publish<'_>,
    ) -> Option<Vec<u8>> {
        (self[key].restricts_headers(subject, publish))
            .then(|| self.restrict(cx, key, subject, publish))?
    }

    /// Works like [`restricted_headers`](Self::restricted_headers) for any connection, also that of
    /// a leaf. `publish` has the subject with which it has arrived.
    #[inline]
    pub(crate) fn translated_headers(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        publish: &Publish<'_>,
    ) -> Option<Vec<u8>> {
        let headers = self.restricted_headers(cx, key, subject, publish);
        match self[key].peer.is_leaf() {
            true => self.restrict_alias(cx, key, subject, publish, headers),
            false => headers,
        }
    }

    /// Denies everything to a request that only this server can tell from an ordinary message. The
    /// server of its client has then added no deny lists. A nats-server never adds them.
    #[inline(never)]
    fn restrict_alias(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        publish: &Publish<'_>,
        changed: Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let (headers, payload) = publish.body.split_at(publish.header_bytes().len());
        let is_hidden = |power| Power::of(publish.subject, payload) != Some(power);
        let is_alias = Power::of(subject, payload).is_some_and(is_hidden);
        let Some(wire) = self.wires.get_mut(key).filter(|it| is_alias && it.has_via) else {
            return changed;
        };
        cx.quota
            .charge(headers.len() * OPERATION_BYTE_WORK + payload.len());
        if wire.next_warning <= cx.now {
            wire.next_warning = cx.now + WARNING_INTERVAL;
            let [old, new] = [publish.subject, subject].map(Quoted);
            let text = format_args!(
                "Requests on {old} get no stored messages, because their server cannot know that \
                 its deny lists apply to them. Map them at that server, to its name for {new}"
            );
            cx.log.add(Level::Warn, &self[key].peer, text);
        }
        Some(Denials::all().mark(changed.as_deref().unwrap_or(headers)))
    }

    #[inline(never)]
    fn restrict(
        &self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        publish: &Publish<'_>,
    ) -> Option<Vec<u8>> {
        let (peer, reply) = (&self[key], publish.reply.unwrap_or_default());
        let (headers, payload) = publish.body.split_at(publish.header_bytes().len());
        let lists = match self.wires.get(key) {
            Some(wire) => wire.denials.as_deref(),
            None => peer.permissions().map(|it| &**it),
        };
        // A delivery shows the headers that its message was stored with, and no stream obeys them.
        let is_delivery = split_stream_reply(reply).is_some();
        let changed = match is_delivery {
            true => None,
            false => {
                without_foreign_schedule(headers, |usage, it| peer.may_schedule(lists, usage, it))
            }
        };
        // A session leaves out the denied topics itself, so that its filters can be wider. For one
        // behind a leaf connection, that connection empties the deliveries.
        let is_exempt = |power: &Power| {
            peer.is_for_session(reply) || *power == Power::Pulls && is_from_session(reply)
        };
        let gets_total = !is_delivery && !reply.is_empty() && may_get_total(headers);
        let power = Power::of(subject, payload).or(gets_total.then_some(Power::Reads));
        let power = power.filter(|it| !is_exempt(it));
        let denials = lists
            .zip(power)
            .and_then(|(it, power)| Denials::of(it, power, reply));
        let marked = denials.map(|it| it.mark(changed.as_deref().unwrap_or(headers)));
        let checked_bytes = marked.as_ref().map_or(headers.len(), Vec::len);
        cx.quota
            .charge(checked_bytes * OPERATION_BYTE_WORK + payload.len());
        marked.or(changed)
    }
}
