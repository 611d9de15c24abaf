//! Compressed leaf connections.

use std::io::{Read, Write};
use std::net::TcpStream;

use gnatsd_support::{Authority, Driver, TIMEOUT, both_drivers};

use super::pair::{expect_path, hub, leaf, url};
use super::tls::{tls, with_files};

#[test]
fn modes_of_both_ends_decide() {
    for (of_hub, of_leaf, expected) in [
        ("s2_fast", "{rtt: ['1m']}", ["s2_fast", "s2_uncompressed"]),
        ("accept", "s2_best", ["s2_fast", "s2_fast"]),
        ("off", "s2_fast", ["off", "off"]),
        ("s2_auto", "{rtt: ['1m']}", ["off", "off"]),
        (
            "{rtt: ['1m']}",
            "{rtt: ['1ns']}",
            ["s2_uncompressed", "s2_fast"],
        ),
    ] {
        let hub = hub(Driver::Epoll, &format!("compression: {of_hub}"), "")
            .monitor()
            .start();
        let leaf = leaf(
            Driver::Epoll,
            &url("nats://", &hub),
            &format!("compression: {of_leaf}"),
        );
        let leaf = leaf.monitor().start();
        expect_path(&mut leaf.raw_client(), &mut hub.raw_client());
        let modes =
            [&hub, &leaf].map(|it| it.http("/leafz").json()["leafs"][0]["compression"].clone());
        assert_eq!(modes, expected, "{of_hub} {of_leaf}");
    }
}

#[test]
fn messages_of_all_sizes_cross_above_each_layer() {
    let authority = Authority::new();

    both_drivers(|driver| {
        for (scheme, keys) in [("nats://", String::new()), ("tls://", tls(""))] {
            let keys = format!("compression: s2_fast, {keys}");
            let start = |builder| with_files(builder, &authority.server(), &authority).start();
            let hub = start(hub(driver, &keys, ""));
            let url = url(scheme, &hub);
            let leaf = start(leaf(driver, &url, &keys));
            let mut clients = [hub.raw_client(), leaf.raw_client()];
            for subject in ["down", "up"] {
                let [from, to] = &mut clients;
                to.subscribe(subject, 1);
                expect_path(from, to);
                let bodies = [0, 101, 65_537, 1_000_000, 1_000_000, 7].map(|size: usize| {
                    String::from_iter(
                        (0..size).map(|at| char::from(b'a' + (at * at / 999 % 26) as u8)),
                    )
                });
                let line =
                    |verb: &str, body: &String| format!("{verb} {}\r\n{body}\r\n", body.len());
                bodies
                    .iter()
                    .for_each(|it| from.send(line(&format!("PUB {subject}"), it)));
                bodies
                    .iter()
                    .for_each(|it| to.expect(line(&format!("MSG {subject} 1"), it)));
                clients.reverse();
            }
        }
    });
}

#[test]
fn connection_over_websocket_is_not_compressed() {
    let keys = "compression: s2_fast";
    let websocket = "websocket { listen: '127.0.0.1:-1', no_tls: true }";
    let hub = hub(Driver::Epoll, keys, websocket).monitor().start();
    let port = hub.wait_address("Listening for websocket clients on ", TIMEOUT);
    let leaf = leaf(
        Driver::Epoll,
        &format!("ws://127.0.0.1:{}", port.unwrap()),
        keys,
    )
    .monitor()
    .start();
    expect_path(&mut leaf.raw_client(), &mut hub.raw_client());
    for server in [&hub, &leaf] {
        assert_eq!(
            server.http("/leafz").json()["leafs"][0]["compression"],
            "off"
        );
    }
}

#[test]
fn stranger_cannot_have_a_large_block_unpacked() {
    let hub = hub(Driver::Epoll, "", "").start();
    let mut stranger = TcpStream::connect(url("", &hub)).unwrap();
    stranger.set_read_timeout(Some(TIMEOUT)).unwrap();
    stranger
        .write_all(b"INFO {\"compression\":\"s2_fast\"}\r\n")
        .unwrap();
    let mut received = Vec::new();
    while !received.ends_with(b"S2sTwO") {
        received.push(0);
        stranger
            .read_exact(received.last_chunk_mut::<1>().unwrap())
            .unwrap();
    }
    stranger.write_all(b"\xff\x06\0\0S2sTwO\0\0\0\x10").unwrap();
    hub.wait_log("read error: a block is too large", TIMEOUT);
}
