//! WebSocket clients, alone and together with the other features of the server.

mod bad_input;
mod client;
mod cluster;
mod delivery;
mod logins;
mod monitoring;
mod moves;
mod mqtt;
mod proxy;
mod reload;

use std::net::SocketAddr;

use gnatsd_support::{Authority, Builder, Driver, Server};

/// Keys of a `websocket` block with TLS and the files of [`with_certificates`].
const TLS: &str = "tls { cert_file: \"@DIR@/web-cert.pem\", key_file: \"@DIR@/web-key.pem\", ca_file: \"@DIR@/ca.pem\" }";

/// Returns a configuration with `keys` in a `websocket` block on a free port, followed by `rest`.
/// The port has no TLS unless `keys` have it.
fn conf(keys: &str, rest: &str) -> String {
    format!("websocket {{\n listen: \"127.0.0.1:-1\"\n no_tls: true\n {keys}\n}}\n{rest}\n")
}

fn builder(driver: Driver, keys: &str, rest: &str) -> Builder {
    Server::with(driver).monitor().conf(&conf(keys, rest))
}

fn with_certificates(builder: Builder, authority: &Authority) -> Builder {
    authority
        .server()
        .files(builder, "web")
        .file("ca.pem", authority.pem())
}

/// Returns the address of the WebSocket port that the server has opened last.
#[track_caller]
fn address(server: &Server) -> SocketAddr {
    let log = server.log();
    let (_, line) = log
        .rsplit_once("Listening for websocket clients on ")
        .expect("a port");
    let url = line
        .split_whitespace()
        .next()
        .and_then(|url| url.split_once("://"));
    url.and_then(|(_, address)| address.parse().ok())
        .expect("an address")
}
