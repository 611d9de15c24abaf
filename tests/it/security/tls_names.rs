//! Several certificates on one port, chosen by the name that a client asks for.

use std::fs;
use std::net::{SocketAddr, TcpStream};

use gnatsd_support::cluster::{cluster_conf, member_with_routes};
use gnatsd_support::{
    Authority, Builder, Driver, Identity, Server, TlsClient, both_drivers, reserve_port,
};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConnection, SupportedProtocolVersion};

use super::EVENT_TIMEOUT;
use crate::reload::{reload, reload_fails};

/// Returns a `tls` block with the certificates `NAME-cert.pem` and their keys.
fn tls(names: &[&str], more: &str) -> String {
    let pair = |name| {
        format!("{{cert_file: \"@DIR@/{name}-cert.pem\", key_file: \"@DIR@/{name}-key.pem\"}}")
    };
    let pairs: Vec<_> = names.iter().map(pair).collect();
    format!(
        "tls {{ certs: [{}], timeout: 10, first: true, {more} }}",
        pairs.join(", ")
    )
}

fn with_files(builder: Builder, identities: &[(&str, &Identity)]) -> Builder {
    identities
        .iter()
        .fold(builder, |builder, (name, it)| it.files(builder, name))
}

/// Returns the certificate that `address` shows for `name`, or why a client refuses it.
fn shown(
    authority: &Authority,
    version: &'static SupportedProtocolVersion,
    (address, name): (SocketAddr, &str),
) -> Result<Vec<u8>, String> {
    let config = TlsClient::new(authority).version(version).config();
    let mut tls = ClientConnection::new(config, name.to_owned().try_into().unwrap()).unwrap();
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(EVENT_TIMEOUT)).unwrap();
    while tls.is_handshaking() {
        tls.complete_io(&mut socket).map_err(|e| e.to_string())?;
    }
    Ok(tls.peer_certificates().unwrap()[0].to_vec())
}

#[test]
fn the_name_selects_the_certificate_on_the_ports_for_clients_and_monitoring() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let first = authority.member(&["a.test", "127.0.0.1"]);
        let wild = authority.member(&["*.b.test"]);
        let last = authority.member(&["x.b.test", "c.test", "a.test"]);
        let [web, https] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], reserve_port())));
        let tls = tls(&["first", "wild", "last"], "");
        let conf = format!("{tls}\nhttps: \"{https}\"\nwebsocket {{ listen: \"{web}\", {tls} }}");
        let files = [("first", &first), ("wild", &wild), ("last", &last)];
        let server = with_files(Server::with(driver).conf(&conf), &files).start();
        for (address, version) in [server.address(), web, https]
            .into_iter()
            .flat_map(|it| [(it, &TLS12), (it, &TLS13)])
        {
            let shown = |name| shown(&authority, version, (address, name));
            // A client that connects to an address sends no name.
            for (name, identity) in [
                ("a.test", &first),
                ("127.0.0.1", &first),
                ("X.B.test", &wild),
                ("c.test", &last),
            ] {
                assert_eq!(
                    shown(name),
                    Ok(identity.certificate.to_vec()),
                    "{name} at {address}"
                );
            }
            let error = shown("y.x.b.test").unwrap_err();
            assert!(
                error.contains("a.test") && error.contains("127.0.0.1"),
                "{error}"
            );
        }
    });
}

#[test]
fn a_reload_and_the_watch_replace_any_certificate_of_the_list() {
    let authority = Authority::new();
    let [a, b, renewed] = ["a.test", "b.test", "b.test"].map(|name| authority.member(&[name]));
    let builder = Server::with(Driver::Epoll).conf(&tls(&["a"], ""));
    let server = with_files(builder, &[("a", &a), ("b", &b)]).start();
    let shown = |name| shown(&authority, &TLS13, (server.address(), name));
    assert!(shown("b.test").is_err());
    reload(&server, &tls(&["a", "b"], "watch: true"));
    assert_eq!(shown("b.test"), Ok(b.certificate.to_vec()));

    renewed.replace_files(server.directory(), "b");
    server.wait_log("Loaded changed certificate ", EVENT_TIMEOUT);
    let are_in_use = || {
        assert_eq!(shown("a.test"), Ok(a.certificate.to_vec()));
        assert_eq!(shown("b.test"), Ok(renewed.certificate.to_vec()));
    };
    are_in_use();

    let path = |name| server.directory().join(name);
    fs::copy(path("a-key.pem"), path("b-key.pem")).unwrap();
    let mismatch = "certificate/key pair 2/2: tls: private key does not match public key";
    server.wait_log(mismatch, EVENT_TIMEOUT);
    reload_fails(&server, &tls(&["a", "b"], ""), mismatch);
    are_in_use();
}

/// The first certificate of each server would be refused: that of the seed has another name, and
/// that of the other server has another authority.
#[test]
fn both_ends_of_a_route_choose_their_certificates() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let own = authority.member(&["localhost"]);
    let block = tls(&["wrong", "own"], "ca_file: \"@DIR@/ca.pem\"");
    let start = |builder: Builder, wrong: Identity| {
        let builder = with_files(builder, &[("wrong", &wrong), ("own", &own)]);
        builder.file("ca.pem", authority.pem()).start()
    };
    let builder = Server::with(Driver::Epoll)
        .monitor()
        .conf(&cluster_conf(&[], &block));
    let seed = start(builder, authority.member(&["other.test"]));
    let url = format!("nats-route://localhost:{}", seed.route_address().port());
    let builder = member_with_routes(Driver::Epoll, &[url], &block);
    let other = start(builder, stranger.member(&["localhost"]));
    seed.wait_routes(1);
    other.wait_routes(1);
}
