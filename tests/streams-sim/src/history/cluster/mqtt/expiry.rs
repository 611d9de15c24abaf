//! What a device knows about the expiry of its session.

use gnatsd_streams::interface::Nanos;

use super::abandoned::REQUEST_TIME;
use super::connection::Connection;
use super::health::Health;
use crate::server::SECOND;

/// Time by which a server can end a connection before its device notices that.
pub(super) const SLACK: Nanos = SECOND / 10;
/// Time in which a healthy stream notices an absence, with a margin. It can take a heartbeat.
pub(super) const NOTICE_TIME: Nanos = SECOND + 2 * SLACK;
/// Time in which a healthy stream stores the start of an absence. No later fault changes that.
const NOTE_TIME: Nanos = NOTICE_TIME + SECOND;

/// What CONNACK must say about a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Kept,
    Gone,
    Unknown,
}

/// The last accepted connection, and the CONNECT packets after it.
#[derive(Default)]
pub(super) struct Expiry {
    opened_at: Nanos,
    left_at: Nanos,
    /// Whether the servers have been told that the device has no connection left.
    is_noticed: bool,
    /// The shortest and the longest expiry that can be in effect. A CONNECT without an answer can
    /// take effect late.
    seconds: Option<(u32, u32)>,
    /// The expiry of the last CONNECT.
    asked_s: u32,
    /// Number of the CONNECT packets since the accepted one.
    attempts: usize,
    /// Whether one without an answer may still take effect.
    has_stray: bool,
    /// Whether the accepted connection had the expiry 0. Its messages must then not be repeated.
    pub(super) has_ended_with_connection: bool,
}

impl Expiry {
    pub(super) fn connect(&mut self, expiry_s: u32) {
        self.asked_s = expiry_s;
        self.attempts += 1;
    }

    fn include(&mut self, expiry_s: u32) {
        let (low, high) = self.seconds.unwrap_or((expiry_s, expiry_s));
        self.seconds = Some((low.min(expiry_s), high.max(expiry_s)));
    }

    /// Takes a CONNACK. `is_alone` says whether all abandoned connections are closed.
    pub(super) fn accept(
        &mut self,
        health: &Health,
        opened_at: Nanos,
        expiry_s: u32,
        is_alone: bool,
    ) {
        self.has_stray &= !is_alone || health.calm_until(opened_at) == opened_at;
        if !self.has_stray {
            self.seconds = None;
        }
        self.include(expiry_s);
        self.has_ended_with_connection = expiry_s == 0;
        (self.opened_at, self.attempts) = (opened_at, 0);
    }

    pub(super) fn leave(&mut self, connection: &Connection, now: Nanos, is_noticed: bool) {
        if connection.give_up_at.is_some() {
            self.has_stray = true;
            self.include(self.asked_s);
        } else {
            (self.left_at, self.is_noticed) = (now, is_noticed);
        }
    }

    /// Returns whether a CONNECT without an answer may have begun a new session after an expiry.
    pub(super) fn may_be_renewed(&self) -> bool {
        self.has_stray
    }

    /// Returns what a connection must find that was opened at a time, and is accepted `now`.
    pub(super) fn presence(&self, health: &Health, opened_at: Nanos, now: Nanos) -> Presence {
        let (low, high) = self.seconds.expect("an accepted connection");
        let [low, high] = [low, high].map(|it| Nanos::from(it) * SECOND);
        // During a fault, the streams can take a connected device for an absent one.
        let absent_from = self.left_at.min(health.calm_until(self.opened_at));
        // A connection lasts until its last requests are answered, which a fault can have lost.
        let is_hit = health.calm_until(self.left_at) < self.left_at + NOTE_TIME;
        let wait = Nanos::from(is_hit) * REQUEST_TIME;
        let noted_from = (health.next_calm(self.left_at, wait + NOTE_TIME)).map(|it| it + wait);
        let is_late = noted_from.is_some_and(|it| it + high + NOTICE_TIME < opened_at);
        if now + SLACK < absent_from + low {
            Presence::Kept
        } else if high == 0 || is_late && self.is_noticed && self.attempts == 1 {
            Presence::Gone
        } else {
            Presence::Unknown
        }
    }
}
