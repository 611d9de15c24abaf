//! Tests of large messages to and from other servers.

use super::{Cluster, join};
use crate::engine::tests::shared_messages::{payload, pending_body_address};

const LEN: usize = 600_000;
const HEADERS: &str = "NATS/1.0\r\n\r\n";

#[test]
fn receivers_share_a_large_message_of_another_server() {
    let (payload, size) = (payload(LEN), HEADERS.len() + LEN);
    let tails = [
        ("", format!("re {LEN}\r\n{payload}\r\n")),
        (
            "H",
            format!("{} {size}\r\n{HEADERS}{payload}\r\n", HEADERS.len()),
        ),
    ];
    for ((h, tail), queue) in tails.iter().flat_map(|tail| [(tail, ""), (tail, "q ")]) {
        let mut cluster = Cluster::new(2);
        let readers = [0, 1].map(|shard| cluster.connect(1, shard));
        for (reader, queue) in readers.into_iter().zip(["", queue]) {
            cluster.send(reader, &format!("SUB a {queue}1\r\n"));
            cluster.servers[1].set_room(reader.1, 0);
        }
        let publisher = cluster.connect(0, 0);
        cluster.send(publisher, &format!("{h}PUB a {tail}"));
        let addresses = readers.map(|(server, (shard, key))| {
            let shard = cluster.servers[server].test_shard(shard);
            let address = pending_body_address(shard, key);
            shard.accept_bytes(key, 2 * LEN);
            assert!(shard.received(key) == format!("{h}MSG a 1 {tail}"));
            address
        });
        assert_eq!(addresses[0], addresses[1]);
    }
}

#[test]
fn server_without_headers_gets_the_payload_of_a_large_message() {
    let mut cluster = Cluster::new(1);
    let route = join(&mut cluster, "OLD", 0);
    cluster.cluster_shard(0).send(route, "SUB a RSID:1:1\r\n");
    cluster.run();
    cluster.cluster_shard(0).received(route);
    let publisher = cluster.connect(0, 0);
    let (payload, size) = (payload(LEN), HEADERS.len() + LEN);
    let line = format!("HPUB a re {} {size}\r\n", HEADERS.len());
    cluster.send(publisher, &format!("{line}{HEADERS}{payload}\r\n"));
    let expected = format!("MSG a RSID:1:1 re {LEN}\r\n{payload}\r\n");
    assert!(cluster.cluster_shard(0).received(route) == expected);
}
