//! WebSocket clients move to another shard with their frames, compression and TLS.

use std::time::Instant;

use gnatsd_support::{Authority, TIMEOUT, TlsClient, both_drivers};

use super::client::{DEFLATE, WebClient, compressed, publish};
use super::{TLS, address, builder, with_certificates};

#[test]
fn two_clients_that_talk_come_together_and_lose_nothing() {
    both_drivers(|driver| {
        for has_tls in [false, true] {
            let authority = Authority::new();
            let keys = format!("compression: true\n{}", if has_tls { TLS } else { "" });
            let server = with_certificates(builder(driver, &keys, ""), &authority)
                .cores(2)
                .start();
            let tls = has_tls.then(|| TlsClient::new(&authority).config());
            let open = || WebClient::try_open(address(&server), tls.as_ref(), DEFLATE).unwrap();
            let [mut a, mut b] = ["a", "b"].map(|subject| open().subscribed("", subject));
            assert_eq!(server.shard_connections(), [1, 1]);
            let (start, mut has_moved) = (Instant::now(), false);
            for round in 0.. {
                for number in 0..20 {
                    let payload = format!("{round}.{number} ").repeat(100).into_bytes();
                    a.write(&compressed(&publish("b", &payload)));
                    assert_eq!(b.message().payload, payload);
                    b.send(publish("a", &payload));
                    assert_eq!(a.message().payload, payload);
                }
                if has_moved {
                    break;
                }
                assert!(start.elapsed() < TIMEOUT, "the clients stay apart");
                has_moved = server.shard_connections().contains(&2);
            }
        }
    });
}
