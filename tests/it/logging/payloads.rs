//! `trace_headers` keeps payloads out of the trace, whichever way a message takes.

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::gateways::two_clusters;
use gnatsd_support::{Driver, RawClient, Server, TIMEOUT};

use crate::leaves::pair::{expect_path, hub_conf, url};
use crate::reload::reload;

const ON: &str = "trace_headers: true";
/// Line of the trace about the headers in [`MESSAGES`].
const HEADERS: &str = "->> MSG_PAYLOAD: [NATS/1.0\\r\\nShown: yes]";
/// One message without headers, and one with them.
const MESSAGES: &str =
    "PUB a 6\r\ns3cret\r\nHPUB a 24 30\r\nNATS/1.0\r\nShown: yes\r\n\r\ns3cret\r\n";

fn publisher(server: &Server) -> RawClient {
    server.login(r#"{"verbose":false,"headers":true}"#)
}

/// Checks that the messages from one server to the other leave only their headers in both logs.
fn check_way(from: &Server, to: &Server) {
    let (mut publisher, mut subscriber) = (publisher(from), to.raw_client());
    subscriber.subscribe("a", 1);
    expect_path(&mut publisher, &mut subscriber);
    publisher.send(MESSAGES);
    for _ in 0..2 {
        assert_eq!(subscriber.message().payload, b"s3cret");
    }
    for server in [from, to] {
        server.wait_log(HEADERS, TIMEOUT);
        assert!(!server.log().contains("s3cret"), "{}", server.log());
    }
}

#[test]
fn routes_leaves_and_gateways_show_only_headers() {
    let start = |conf: &str| Server::with(Driver::Epoll).cores(1).conf(conf).start();
    let seed = start(&(cluster_conf(&[], "") + ON));
    let routes = cluster_conf(&[format!("nats://{}", seed.route_address())], "");
    check_way(&seed, &start(&(routes + ON)));

    let hub = start(&hub_conf("", ON));
    let remote = url("nats://", &hub);
    let leaf = start(&format!(
        "leafnodes {{ remotes: [{{url: '{remote}'}}] }}\n{ON}"
    ));
    check_way(&hub, &leaf);

    let [east, west] = two_clusters(Driver::Epoll, 1, ON);
    check_way(&east, &west);
}

#[test]
fn reload_hides_the_payloads_of_connected_clients_and_devices() {
    let conf = |more| format!("mqtt {{ listen: '127.0.0.1:-1' }}\n{more}");
    let server = Server::with(Driver::Epoll).monitor();
    let server = server.conf(&conf("trace: true")).start();
    let port = server.varz()["mqtt"]["port"].as_u64().unwrap() as u16;
    let mut device = RawClient::connect_without_info(([127, 0, 0, 1], port).into());
    device.send(b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01d");
    device.expect([0x20, 2, 0, 0]);
    let mut client = publisher(&server);
    for (more, count) in [(ON, 0), ("trace: true", 3)] {
        reload(&server, &conf(more));
        let mark = server.log_mark();
        device.send(b"\x30\x09\0\x01as3cret\xc0\0");
        device.expect([0xd0, 0]);
        client.send(format!("{MESSAGES}PUB end 0\r\n\r\n"));
        server.wait_log_since(mark, "[PUB end 0]", TIMEOUT);
        assert_eq!(
            server.log().matches("s3cret").count(),
            count,
            "{}",
            server.log()
        );
    }
}
