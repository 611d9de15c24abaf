//! State of a *device*, which is a client that speaks MQTT. It is plain data, so it can move.

use std::mem;
use std::time::Duration;

use crate::mqtt::{Asked, Session, Terms};
use crate::proto::mqtt::{Fault, Reason};
use crate::time::Time;

/// Most topic aliases of a device.
pub(crate) const ALIASES_MAX: u16 = 64;

/// How far a device has come.
#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    AwaitingConnect,
    /// The credentials are checked. CONNECT stays in the input until the session begins.
    LoggingIn,
    InSession(Box<Session>),
}

/// The operation that the engine handles for a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    #[default]
    Idle,
    /// A plain message has had to wait, and must go on before any command.
    Publishing,
    /// A command of the session runs. It needs no permission to publish.
    Command,
}

/// State of a connection with MQTT.
#[derive(Clone, Debug, Default)]
pub struct Device {
    phase: Phase,
    client_id: Box<str>,
    /// Longest silence, if there is a limit, and the time at which the present one has begun.
    keep_alive: Option<(Duration, Time)>,
    /// The filters that are done, of the packet at the start of the input.
    filters: Vec<Asked>,
    /// The subject for each topic alias from 1 on, or empty.
    aliases: Vec<Box<[u8]>>,
    pub(crate) terms: Terms,
    pub(crate) activity: Activity,
    /// Number of the subscriptions that the session has for itself. They count for no limit.
    pub(crate) own_subscriptions: usize,
}

impl Device {
    pub(crate) fn awaits_connect(&self) -> bool {
        matches!(self.phase, Phase::AwaitingConnect)
    }

    #[inline]
    pub(crate) fn session(&mut self) -> Option<&mut Session> {
        match &mut self.phase {
            Phase::InSession(session) => Some(session),
            _ => None,
        }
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
    pub(crate) fn begin_session(&mut self, session: Session, keep_alive_s: u16, now: Time) {
        let silence_max = Duration::from_millis(1500) * keep_alive_s.into();
        self.phase = Phase::InSession(Box::new(session));
        self.keep_alive = (keep_alive_s > 0).then_some((silence_max, now));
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

    /// Applies a topic alias to the subject from `start` to the end of `text`. An empty subject is
    /// replaced, and any other one is noted.
    ///
    /// # Errors
    /// Returns why the alias is not valid.
    pub(crate) fn use_alias(
        &mut self,
        alias: u32,
        text: &mut Vec<u8>,
        start: usize,
    ) -> Result<(), Fault> {
        if !(1..=ALIASES_MAX.into()).contains(&alias) {
            return Err(Fault::new(
                Reason::InvalidAlias,
                "a topic alias is out of range",
            ));
        }
        self.aliases
            .resize(self.aliases.len().max(alias as usize), Box::default());
        match (&mut self.aliases[alias as usize - 1], &text[start..]) {
            (known, []) if known.is_empty() => {
                return Err(Fault::violation("a topic alias is unknown"));
            }
            (known, []) => text.extend_from_slice(known),
            (known, subject) if **known != *subject => *known = subject.into(),
            _ => {}
        }
        Ok(())
    }

    /// Returns how many filters of the present packet are done.
    pub(crate) fn filters_done(&self) -> usize {
        self.filters.len()
    }

    pub(crate) fn end_filter(&mut self, filter: Asked) {
        self.filters.push(filter);
    }

    /// Ends the present packet, and returns its filters.
    pub(crate) fn take_filters(&mut self) -> Vec<Asked> {
        mem::take(&mut self.filters)
    }
}
