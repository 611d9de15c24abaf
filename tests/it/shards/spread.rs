//! X4: the distribution of connections over the shards.

use std::net::TcpStream;
use std::time::Instant;

use gnatsd_support::{Case, RawClient, Report, Server, on_shards, wait_until};

use super::LIMIT;

const CONNECTIONS: usize = 1000;

/// Connections must stay balanced across shards. Opens 1000, then closes and replaces half of
/// those on the last shard.
#[test]
fn x4_connections_are_spread() {
    on_shards(&[2, 4], |driver, cores| {
        let builder = Server::with(driver).cores(cores).monitor();
        let server = builder.ulimit_nofile(4096).start();
        let begin = Instant::now();
        let connect = || TcpStream::connect(server.address()).expect("connect");
        let mut clients: Vec<TcpStream> = (0..CONNECTIONS).map(|_| connect()).collect();
        let counted = || server.shard_connections().iter().sum::<u64>();
        wait_until(LIMIT, "all counted", || counted() == CONNECTIONS as u64);
        let first = server.shard_connections();
        println!(
            "X4 {} x{cores}: {first:?} after {:.1?}",
            driver.name(),
            begin.elapsed()
        );
        // No connection has been closed yet, so the shards have received them in turn.
        assert!(
            first
                .iter()
                .all(|count| *count == (CONNECTIONS / cores) as u64),
            "{first:?}"
        );

        let others = clients.split_off(CONNECTIONS / 2);
        let mut at = 0;
        clients.retain(|_| {
            at += 1;
            at % cores != 0
        });
        let remaining = clients.len() + others.len();
        wait_until(LIMIT, "those that left counted off", || {
            counted() == remaining as u64
        });
        let uneven = server.shard_connections();
        let spread = uneven.iter().max().zip(uneven.iter().min());
        assert!(
            spread.is_some_and(|(max, min)| max - min > 50),
            "{uneven:?}"
        );
        clients.extend((remaining..CONNECTIONS).map(|_| connect()));
        wait_until(LIMIT, "all counted again", || {
            counted() == CONNECTIONS as u64
        });
        let second = server.shard_connections();
        println!("X4 {} x{cores}: {uneven:?}, then {second:?}", driver.name());
        assert_eq!(second, first);

        let mut probe = RawClient::connect(server.address());
        probe.connect_quiet();
        let worst = begin.elapsed();
        let case = Case {
            id: "X4",
            driver,
            cores,
            inputs: CONNECTIONS as u64,
            worst,
        };
        case.finish(&server, &Report::default());
    });
}
