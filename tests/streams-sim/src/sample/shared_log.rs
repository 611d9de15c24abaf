//! A store whose last messages are only in the shared log, and the load that gets them there.

use gnatsd_streams::simulated::SimulatedDisk;
use serde_json::json;

use super::{DESCRIPTION, add_files, describe};
use crate::message::Message;
use crate::server::Server;

/// Number of streams. Their commits are enough for the shared log.
pub const STREAMS: usize = 18;

/// Returns the payload of a stream's message.
pub fn text(stream: usize, round: usize) -> String {
    format!("<{stream} {round}>")
}

/// Sends one message to each stream at once, and returns how many of them are acknowledged.
pub fn publish(server: &mut Server, round: usize) -> usize {
    server.set_disk_hanging(true);
    let message = |it| Message::new(&format!("s{it}.a"), text(it, round));
    let inboxes = Vec::from_iter((0..STREAMS).map(|it| server.ask(message(it))));
    server.settle();
    server.set_disk_hanging(false);
    server.advance(crate::MILLISECOND);
    let answers = inboxes.into_iter().flat_map(|it| server.take(it));
    answers
        .filter(|it| it.json()["seq"].is_u64() && it.json()["error"].is_null())
        .count()
}

/// Adds the streams `S0` and so on, with `rounds` messages each. From the sixth on, they are
/// logged.
pub fn add_streams(server: &mut Server, rounds: usize) {
    for stream in 0..STREAMS {
        server.add_stream(&format!("S{stream}"), json!({}));
    }
    for round in 0..rounds {
        assert_eq!(publish(server, round), STREAMS);
    }
}

/// Returns the files after a power failure, and the [`DESCRIPTION`] from before it.
pub fn create() -> SimulatedDisk {
    let mut server = Server::default();
    add_streams(&mut server, 7);
    let sample = SimulatedDisk::default();
    sample.put(
        DESCRIPTION,
        format!("{:#}\n", describe(&mut server)).as_bytes(),
    );
    server.kill();
    server.disk().lose_unsynced();
    add_files(&sample, "", server.disk());
    sample
}
