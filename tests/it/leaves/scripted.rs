//! Plays the other server, to check what a real one of some version depends on.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

use gnatsd_support::{Driver, RawClient, Server, accept};
use serde_json::json;

use super::pair::{client, hub, url};

const INFO: &str =
    "INFO {\"server_id\":\"HUB\",\"client_id\":1,\"max_payload\":9999,\"leafnode_urls\":[]}\r\n";

/// Returns a leaf with this `conf`, in which `@PEER@` is an address, and its connection to that.
fn dialled(conf: &str) -> (Server, BufReader<TcpStream>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let conf = conf.replace("@PEER@", &listener.local_addr().unwrap().to_string());
    let server = Server::with(Driver::Epoll).conf(&conf).start();
    (server, BufReader::new(accept(&listener)))
}

/// Sends `text`, and returns the next line that has this `start`.
fn exchange(peer: &mut BufReader<TcpStream>, text: &str, start: &str) -> String {
    peer.get_mut().write_all(text.as_bytes()).unwrap();
    peer.lines()
        .map(Result::unwrap)
        .find(|it| it.starts_with(start))
        .unwrap()
}

fn leaf_of(hub: &Server) -> RawClient {
    RawClient::connect(url("", hub).parse().unwrap())
}

#[test]
fn hub_without_addresses_sends_an_empty_list() {
    let hub = hub(Driver::Epoll, "no_advertise: true", "").start();
    assert_eq!(leaf_of(&hub).info()["leafnode_urls"], json!([]));
}

#[test]
fn restricted_leaf_may_answer_once_and_may_have_mqtt_clients() {
    let users = "authorization { users: [{user: office, pass: p}, {user: edge, pass: p,
        permissions: {subscribe: ask, publish: _INBOX.end, allow_responses: true}}] }";
    let hub = hub(Driver::Epoll, "", users).start();
    let (mut office, mut leaf) = (client(&hub, "office"), leaf_of(&hub));
    office.subscribe("_INBOX.*", 1);
    leaf.send(
        "CONNECT {\"user\":\"edge\",\"pass\":\"p\"}\r\nLS+ $MQTT.sub.x\r\nLS+ ask\r\nPING\r\n",
    );
    while !leaf.line().starts_with("PONG") {}
    office.send("PUB ask _INBOX.1 0\r\n\r\n");
    while !leaf.line().starts_with("LMSG ask") {}
    for inbox in ["1", "1", "2", "end"] {
        leaf.send(format!("LMSG _INBOX.{inbox} 0\r\n\r\n"));
    }
    office.expect("MSG _INBOX.1 1 0\r\n\r\nMSG _INBOX.end 1 0\r\n\r\n");
}

#[test]
fn remote_passes_a_proxy_and_tells_the_name_of_a_cluster_without_a_port() {
    let (_edge, mut proxy) = dialled(
        "cluster { name: SHOPS }, leafnodes { remotes: [{url: 'nats://127.0.0.1:1',
         first_info_timeout: '30s', proxy {url: 'http://@PEER@', username: u, password: p}}] }",
    );
    assert_eq!(exchange(&mut proxy, "", ""), "CONNECT 127.0.0.1:1 HTTP/1.1");
    assert!(exchange(&mut proxy, "", "Proxy-Authorization").ends_with("Basic dTpw"));
    let connect = exchange(
        &mut proxy,
        &format!("HTTP/1.1 200 OK\r\n\r\n{INFO}"),
        "CONNECT",
    );
    assert!(connect.contains(r#""cluster":"SHOPS""#), "{connect}");
}
