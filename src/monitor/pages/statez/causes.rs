//! Finds the reasons why a server is not well.
//!
//! A text does not change while its cause lasts, so that it stands still on the page.

use std::time::Duration;

use gnatsd_core::engine::snapshot::ConnSnapshot;
use gnatsd_core::route::{DownRoute, MemberState, MemberStatus};
use gnatsd_core::time::Time;
use jiff::Timestamp;
use serde::Serialize;

use crate::monitor::pages::members::url;
use crate::monitor::{ActiveConfig, format};

/// Time for which a closed slow consumer is a cause.
const SLOW_CONSUMER_TIME: Duration = Duration::from_secs(60);
/// Time before its expiry from which a certificate is a cause, in seconds. The log warns from the
/// same time on.
const CERTIFICATE_TIME_S: i64 = 30 * 24 * 60 * 60;
/// Share of `max_connections` from which the number of connections is a cause, in percent.
const CONNECTIONS_PERCENT: u64 = 90;
/// Number of missing members that have a cause of their own. One more cause counts the others.
const NAMED_MEMBERS_MAX: usize = 5;

/// Reason why a server is not well.
#[derive(Debug, Serialize)]
pub(super) struct Cause {
    /// Name for programs.
    kind: &'static str,
    /// Sentence for people.
    text: String,
}

/// What is known about the server at one time.
pub(super) struct Facts<'a> {
    pub(super) config: &'a ActiveConfig,
    pub(super) now: Time,
    pub(super) connections: u64,
    pub(super) members: &'a [MemberStatus],
    /// Configured routes that are down, except those to the missing `members`.
    pub(super) down_routes: &'a [&'a DownRoute],
    /// Last closed connections, newest first.
    pub(super) closed: &'a [ConnSnapshot],
    /// Kinds and texts of the causes that concern streams.
    pub(super) of_streams: &'a [(&'static str, String)],
}

impl Facts<'_> {
    /// Returns the state in one word, and its causes with the most urgent first.
    pub(super) fn state(&self) -> (&'static str, Vec<Cause>) {
        let mut causes = Vec::new();
        let mut add = |kind, text: String| causes.push(Cause { kind, text });
        let is_draining = self.config.info.ldm;
        if is_draining {
            add(
                "lame_duck",
                "The server is in lame duck mode. It closes its clients and stops.".into(),
            );
        }
        for (kind, text) in self.of_streams {
            add(kind, text.clone());
        }
        let mut missing = self.members.iter().filter_map(describe_missing);
        for text in missing.by_ref().take(NAMED_MEMBERS_MAX) {
            add("member_missing", text);
        }
        if let more @ 1.. = missing.count() {
            add(
                "member_missing",
                format!("Further missing members: {more}."),
            );
        }
        for route in self.down_routes {
            let url = url(&route.address);
            let end = sentence_end(route.last_error.as_deref());
            add("route_down", format!("The route to {url} is down{end}"));
        }
        if self.config.has_failed_reload {
            // The errors may quote the file, so only the log has them.
            let text = "The last reload has failed, so the previous configuration is in use.";
            add("reload_failed", format!("{text} The log has the reason."));
        }
        for (listener, tls) in self.config.certificates() {
            let (subject, at) = (format!("The {listener} certificate"), tls.not_after_text());
            match tls.not_after().saturating_sub(Timestamp::now().as_second()) {
                ..=0 => add(
                    "certificate_expired",
                    format!("{subject} has expired at {at}."),
                ),
                1..=CERTIFICATE_TIME_S => add(
                    "certificate_expiring",
                    format!("{subject} expires at {at}."),
                ),
                _ => {}
            }
        }
        if let Some(who) = self.last_slow_consumer() {
            add(
                "slow_consumers",
                format!("The slow consumer {who} was closed in the last minute."),
            );
        }
        if let Ok(max) = u64::try_from(self.config.options.max_connections)
            && self.connections.saturating_mul(100) >= max.saturating_mul(CONNECTIONS_PERCENT)
        {
            let text = format!(
                "At least {CONNECTIONS_PERCENT} % of the {max} allowed connections are in use."
            );
            add("connection_limit", text);
        }
        let state = match (is_draining, causes.is_empty()) {
            (true, _) => "draining",
            (false, true) => "ok",
            (false, false) => "degraded",
        };
        (state, causes)
    }

    /// Names the slow consumer that was closed last, if that was recently.
    fn last_slow_consumer(&self) -> Option<String> {
        let is_recent = |(at, _)| self.now.since(at) <= SLOW_CONSUMER_TIME;
        let mut slow = self
            .closed
            .iter()
            .filter(|conn| super::is_closed_as_slow(conn));
        let conn = slow
            .next()
            .filter(|conn| conn.stop.is_some_and(is_recent))?;
        Some(match &*conn.name {
            "" => format!("with the id {}", conn.cid),
            name => format!("\"{}\"", format::cut(name)),
        })
    }
}

/// Says what is wrong with a member, or returns `None` if it is not missing.
fn describe_missing(member: &MemberStatus) -> Option<String> {
    let what = match member.state {
        MemberState::Up | MemberState::Leaving | MemberState::Left => return None,
        MemberState::Silent => "does not answer",
        MemberState::Lost => "is lost",
        MemberState::Unreachable => "has routes to other members, but none to this one",
    };
    let (name, address) = (&member.identity.name, member.identity.address.as_ref());
    let place = address.map_or_else(String::new, |at| format!(" at {}", url(at)));
    // The error of an attempt tells what to mend. The reason for the end of a route rarely does.
    let is_dialled = member.state == MemberState::Unreachable || !member.urls.is_empty();
    let end = sentence_end(member.last_error.as_deref().filter(|_| is_dialled));
    Some(format!("The member {name}{place} {what}{end}"))
}

/// Returns the end of a sentence, with the error behind a colon if there is one.
fn sentence_end(error: Option<&str>) -> String {
    error.map_or(".".into(), |error| {
        format!(": {}.", format::cut(error).trim_end_matches('.'))
    })
}
