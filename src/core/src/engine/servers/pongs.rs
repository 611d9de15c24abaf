//! Answers the PINGs of routes and leaf connections.
//!
//! In a handover, such a PONG must promise that each further message has a copy for the
//! [tally](crate::link::members::TALLY_GROUP). A suspended shard can still hold messages that it
//! has matched without that group, so the PONG waits for a roll call.

use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::proto::encode;

/// Notes that another server has joined a tally.
pub(super) fn note_tally(parts: &mut Parts) {
    parts.connections.wires_mut().tally_roll_call = parts.peers.plan_roll_call();
}

pub(crate) fn answer_ping(parts: &mut Parts, key: ConnKey) {
    let server = parts.connections[key].id();
    let wires = parts.connections.wires_mut();
    if wires.tally_roll_call <= parts.peers.ended_roll_call() {
        parts.connections.send(&mut parts.cx, key, encode::PONG);
    } else {
        let waiting = (wires.tally_roll_call, server);
        *wires.owed_pongs.entry(waiting).or_default() += 1;
    }
}

/// Sends the PONGs whose roll calls have ended.
///
/// # Cost
/// Linear in their number. Their PINGs were charged.
pub(crate) fn send_owed_pongs(parts: &mut Parts) {
    let ended = parts.peers.ended_roll_call();
    let owed = &mut parts.connections.wires_mut().owed_pongs;
    for ((_, server), count) in Vec::from_iter(owed.extract_if(.., |it, _| it.0 <= ended)) {
        if parts.connections.find_open(server).is_some() {
            let pongs = encode::PONG.repeat(count);
            parts.connections.send(&mut parts.cx, server.key(), &pongs);
        }
    }
}
