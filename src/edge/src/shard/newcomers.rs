//! Limits the connections to the ports for other servers that have not sent CONNECT.
//!
//! `max_connections` does not cover them, so strangers could take all file descriptors.

use std::collections::VecDeque;

use gnatsd_core::interest::ConnKey;
use gnatsd_core::port::{PortKind, Ports};
use rustix::process::{Resource, getrlimit};

/// Most accepted routes or gateways in each stage before their CONNECT.
const ROUTES_MAX: u64 = 1024;
/// Replaces [`ROUTES_MAX`] for leaf nodes, of which thousands may come back at once.
const LEAVES_MAX: u64 = 8192;

/// Returns how many connections of a port may be in their handshakes. As many may wait for their
/// CONNECT, so each port takes at most a quarter of the file descriptors.
pub(super) fn limit(kind: PortKind) -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let max = if kind == PortKind::Leaf {
        LEAVES_MAX
    } else {
        ROUTES_MAX
    };
    max.min(files / 8) as usize
}

/// Keys and ids of the latest connections of each port, oldest first.
#[derive(Debug, Default)]
pub(super) struct Newcomers(Ports<VecDeque<(ConnKey, u64)>>);

impl Newcomers {
    /// Adds a connection. Returns an older one that must have sent its CONNECT by now.
    pub(super) fn add(&mut self, kind: PortKind, key: ConnKey, cid: u64) -> Option<(ConnKey, u64)> {
        let latest = self.0.slot(kind).get_or_insert_default();
        latest.push_back((key, cid));
        (latest.len() > limit(kind)).then(|| latest.pop_front())?
    }
}
