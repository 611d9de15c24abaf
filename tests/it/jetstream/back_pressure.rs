//! Publishers that are faster than their stream in a cluster.

use std::thread;

use gnatsd_support::{Frozen, Members, TIMEOUT, heavy, on_shards, wait_until};

use super::*;

#[test]
fn flood_through_another_member_waits_for_a_hanging_disk_and_loses_nothing() {
    const BYTES: usize = 256 << 10;
    // These exceed all that a stream keeps for senders that cannot be held.
    const COUNT: usize = 640;
    on_shards(&[4], |driver, cores| {
        let members = Members::new(driver, cores, 3);
        let all = members.start();
        let mut client = login(&all[1], "");
        for (name, storage) in [("S", "file"), ("M", "memory")] {
            let config = json!({"name": name, "storage": storage, "placement": {"tags": ["n0"]}});
            let subject = format!("$JS.API.STREAM.CREATE.{name}");
            let answer = request(&mut client, &subject, &config.to_string());
            assert_eq!(answer["config"]["name"], name, "{answer}");
        }
        let _heavy = heavy();
        let Some(frozen) = Frozen::new(&all[0], "disk-") else {
            return;
        };
        let mut publisher = login(&all[1], "");
        let flood = thread::spawn(move || {
            let message = format!("PUB S {BYTES}\r\n{}\r\n", "x".repeat(BYTES));
            (0..COUNT).for_each(|_| publisher.send(&message));
            publisher
        });
        // Each answer takes the same route as the flood, which moves meanwhile unless it is held.
        let (mut read, mut calm_rounds) = (Value::Null, 0);
        wait_until(TIMEOUT, "the hold", || {
            assert!(request(&mut client, "M", "")["seq"].is_u64());
            let megabytes = json!(all[1].varz()["in_bytes"].as_u64().unwrap() >> 20);
            let is_calm = megabytes.as_u64() >= Some(8) && megabytes == read;
            (read, calm_rounds) = (megabytes, if is_calm { calm_rounds + 1 } else { 0 });
            calm_rounds == 5
        });
        assert!(!flood.is_finished());
        drop(frozen);
        let _publisher = flood.join().unwrap();
        all[1].wait_stream("S", |it| it["state"]["messages"] == COUNT);
    });
}
