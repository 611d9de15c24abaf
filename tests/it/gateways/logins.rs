//! Passwords and certificates of gateways, and strangers on their port.

use gnatsd_support::{Authority, both_drivers};

use super::*;
use crate::leaves::pair::VIOLATION;
use crate::leaves::tls::{tls, with_files};

const LOGIN: &str = "authorization { user: gate, password: s3cret, timeout: 20 }";

#[test]
fn cluster_needs_the_password_and_no_page_shows_it() {
    let [east, west, north] = ["EAST", "WEST", "NORTH"].map(Region::new);
    let server = start(east, &[], LOGIN, "");
    let conf = west
        .conf(&[east], LOGIN)
        .replace("nats://", "nats://gate:s3cret@");
    let admitted = Server::with(Driver::Epoll)
        .cores(1)
        .monitor()
        .conf(&conf)
        .start();
    expect_both_ways(&server, &admitted);
    let refused = start(north, &[east], &LOGIN.replace("s3cret", "guess"), "");
    refused.wait_log(VIOLATION, TIMEOUT);
    server.wait_gateways(&["WEST"]);
    refused.wait_gateways(&[]);
    for path in ["/varz", "/gatewayz", "/statez", "/metrics"] {
        for server in [&server, &admitted] {
            assert!(!server.http(path).text().contains("s3cret"), "{path}");
        }
    }
}

#[test]
fn both_ends_need_a_trusted_certificate() {
    let authority = Authority::new();
    both_drivers(|driver| {
        let [east, west, north] = ["EAST", "WEST", "NORTH"].map(Region::new);
        let start = |region: Region, others: &[Region], issuer: &Authority| {
            let builder = region.server(driver, others, &tls("timeout: 20"), "");
            with_files(builder.cores(1), &issuer.member(&["127.0.0.1"]), &authority).start()
        };
        let server = start(east, &[], &authority);
        let _refused = start(north, &[east], &authority.impostor());
        expect_both_ways(&server, &start(west, &[east], &authority));
        server.wait_log("handshake error", TIMEOUT);
        assert!(!server.log().contains("NORTH"), "{}", server.log());
    });
}

#[test]
fn stranger_gets_nothing_before_its_login() {
    let [east, bait] = ["EAST", "BAIT"].map(Region::new);
    let server = start(east, &[], LOGIN, "");
    let mut reader = server.raw_client();
    reader.subscribe(">", 1);
    let info = json!({
        "server_id": "B", "gateway": bait.name, "gateway_urls": [bait.address.to_string()],
        "gateway_iom": true, "gateway_nrp": true,
    });
    let message = "RMSG $G x 0\r\n\r\n";
    let after = |connect: &str| format!("CONNECT {connect}\r\nINFO {info}\r\n{message}");
    for opening in [
        format!("INFO {info}\r\n"),
        message.to_owned(),
        "RS+ $G x\r\n".to_owned(),
        "PUB x 0\r\n\r\n".to_owned(),
        after(r#"{"gateway":"BAIT"}"#),
        after(r#"{"gateway":"BAIT","user":"gate","pass":"guess"}"#),
        after(r#"{"user":"gate","pass":"s3cret"}"#),
    ] {
        let mut stranger = RawClient::connect(east.address);
        stranger.send(&opening);
        let answer = String::from_utf8(stranger.read_to_end()).unwrap();
        assert!(
            answer.lines().all(|it| it.starts_with("-ERR")),
            "{opening}: {answer}"
        );
    }
    assert_eq!(reader.messages_until_pong(), []);
    let known = wait_state(&server, "a sample", |_| true);
    assert_eq!(known["gateways"], json!([]));
}
