//! State of a *device*, which is a client that speaks MQTT. It is plain data, so it can move.

use std::mem;
use std::time::Duration;

use crate::time::Time;

/// Start of the subjects that the server uses for MQTT. No device may use them.
pub(crate) const RESERVED_PREFIX: &[u8] = b"$MQTT.";
/// Header block of the messages of devices. Source: nats-server 2.15.
pub(crate) const HEADERS: &[u8] = b"NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n";

/// Message that is published when the connection ends without DISCONNECT.
#[derive(Clone, Debug)]
pub(crate) struct Will {
    pub(crate) subject: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

/// How far a device has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    AwaitingConnect,
    /// The credentials are checked. CONNECT stays in the input until it is answered.
    LoggingIn,
    Connected,
}

/// State of a connection with MQTT.
#[derive(Clone, Debug, Default)]
pub struct Device {
    phase: Phase,
    client_id: Box<str>,
    /// Longest silence, if there is a limit, and the time at which the present one has begun.
    keep_alive: Option<(Duration, Time)>,
    will: Option<Will>,
    /// Codes for the filters that are done, of the packet at the start of the input.
    codes: Vec<u8>,
}

impl Device {
    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the client id, which may be empty.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    pub(crate) fn begin_login(&mut self, client_id: &str) {
        self.phase = Phase::LoggingIn;
        self.client_id = client_id.into();
    }

    /// Ends the login. The server waits one and a half times the keep-alive. [MQTT-3.1.2-24]
    pub(crate) fn connect(&mut self, keep_alive_s: u16, will: Option<Will>, now: Time) {
        let silence_max = Duration::from_millis(1500) * keep_alive_s.into();
        self.phase = Phase::Connected;
        self.keep_alive = (keep_alive_s > 0).then_some((silence_max, now));
        self.will = will;
    }

    #[inline]
    pub(crate) fn note_input(&mut self, now: Time) {
        if let Some((_, since)) = &mut self.keep_alive {
            *since = now;
        }
    }

    /// Returns when the device counts as dead, unless it sends something.
    pub(crate) fn silence_end(&self) -> Option<Time> {
        self.keep_alive
            .map(|(silence_max, since)| since + silence_max)
    }

    pub(crate) fn take_will(&mut self) -> Option<Will> {
        self.will.take()
    }

    /// Returns how many filters of the present packet are done.
    pub(crate) fn filters_done(&self) -> usize {
        self.codes.len()
    }

    pub(crate) fn end_filter(&mut self, code: u8) {
        self.codes.push(code);
    }

    /// Ends the present packet, and returns the codes of its filters.
    pub(crate) fn take_codes(&mut self) -> Vec<u8> {
        mem::take(&mut self.codes)
    }
}
