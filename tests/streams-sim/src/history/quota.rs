//! An account with a small quota tries to fill the disk with everything but its messages.

use gnatsd_streams::interface::{Durability, Mutant};
use gnatsd_streams::simulated::Random;
use serde_json::json;

use super::world::Tally;
use crate::client::{consumer_request, stream_config};
use crate::message::Message;
use crate::server::{SECOND, Server, Settings};

/// Quota of the account in bytes.
const QUOTA: u64 = 32 << 10;

/// Bytes by which the state of an account may exceed its quota in a simulation.
const BASE_BYTES: u64 = 128 << 10;

/// Factor between these two and the files, as the manual states it.
const FACTOR: u64 = 8;

/// Sends the requests of one kind, which may be refused.
fn occupy(server: &mut Server, kind: u64, random: &mut Random) {
    let name = format!("N{}", random.number());
    let metadata = json!({"filler": "x".repeat(random.pick(&[10, 3000, 60_000]))});
    let config = |name| stream_config(name, json!({"max_msgs": 1, "metadata": metadata}));
    match kind {
        0 => {
            for _ in 0..100 {
                let id = format!("{:01$}", random.number(), random.pick(&[1, 64, 500]));
                server.send(&Message::new("s.a", "").with("Nats-Msg-Id", id));
            }
        }
        1 => server.send(&consumer_request("S", &name, json!({"metadata": metadata}))),
        2 => server.send(&Message::api("STREAM.UPDATE.S", &config("S"))),
        _ => {
            server.request(Message::api(
                &format!("STREAM.CREATE.{name}"),
                &config(&name),
            ));
            for length in [15_000, 15_000, 15_000, 0] {
                server.send(&Message::new(
                    &format!("{}.a", name.to_lowercase()),
                    vec![1; length],
                ));
            }
        }
    }
}

/// Runs the history of each eighth seed, because it writes much more than the others.
pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, tally: &mut Tally) {
    if !seed.is_multiple_of(8) {
        return;
    }
    let mut random = Random::new(seed);
    let mut settings = Settings {
        seed,
        mutant,
        is_traced,
        size_divisor: 128,
        ..Settings::default()
    };
    settings.options.durability =
        random.pick(&[Durability::Always, Durability::Interval(120 * SECOND)]);
    settings
        .options
        .accounts
        .get_mut("A")
        .expect("an account")
        .max_storage = Some(QUOTA);
    let mut server = Server::new(settings);
    server.add_stream("S", json!({"max_msgs": 1}));
    let kinds = [random.below(4), random.below(4)];
    for _ in 0..40 {
        occupy(&mut server, random.pick(&kinds), &mut random);
        server.advance(random.pick(&[SECOND / 10, 2 * SECOND]));
        let bytes = server.disk().used_bytes();
        assert!(
            bytes <= FACTOR * (QUOTA + BASE_BYTES),
            "the account has {bytes} bytes of files"
        );
        if random.chance(3) {
            server.crash();
        }
    }
    *tally.entry("accounts at their quota").or_default() += 1;
}
