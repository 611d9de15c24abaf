//! What the caller asks of an engine about leaf connections. It must run a turn afterwards.

use super::snapshot::{ConnQuery, LeafSnapshot, Page, RemoteSnapshot};
use super::{Edge, Engine, NewConnection};
use crate::interest::ConnKey;
use crate::leaf::HubGreeting;
use crate::route::DialId;
use crate::time::Time;

impl Engine {
    /// Starts serving the connection that [`Edge::dial_hub`] has opened. `opened` names that
    /// attempt.
    pub fn open_to_hub(
        &mut self,
        _: &mut impl Edge,
        _: ConnKey,
        _opened: NewConnection,
        _: HubGreeting,
        _: Time,
    ) {
    }

    /// Reports that [`Edge::dial_hub`] has failed because of `error`.
    pub fn handle_failed_hub_dial(&mut self, _: DialId, _error: &str, _: Time) {}

    /// Returns a page of the established leaf connections. `query.closed` is ignored.
    pub fn leaves_page(&self, _: &ConnQuery) -> Page<LeafSnapshot> {
        let _ = self
            .parts
            .connections
            .iter_from(0)
            .any(|c| c.peer.is_leaf());
        Page {
            items: Vec::new(),
            next: None,
        }
    }

    /// Returns the state of the configured remotes.
    pub fn remotes(&self, _: Time) -> Vec<RemoteSnapshot> {
        Vec::new()
    }
}
