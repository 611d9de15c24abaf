//! Tests of queue group messages from other servers whose chosen member has gone.

use super::Cluster;

#[test]
fn message_of_another_server_is_not_sent_to_a_server_again() {
    let mut cluster = Cluster::new(2);
    let [publisher, joined, gone] = [0, 0, 1].map(|server| cluster.connect(server, 0));
    cluster.send(gone, "SUB foo q 1\r\n");
    cluster.servers[0].send(publisher.1, "PUB foo 0\r\n\r\n");
    cluster.servers[0].send(joined.1, "SUB foo q 1\r\n");
    cluster.transfer();
    cluster.cluster_shard(1).run_until_idle();
    cluster.servers[1].break_connection(gone.1);
    cluster.run();
    let stats = cluster.servers[1].test_shard(0).engine.stats();
    assert_eq!((stats.crossed_in, stats.rechosen), (1, 0));
    assert_eq!(cluster.received(joined), "");
}
