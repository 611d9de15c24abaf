//! TLS on the routes between servers.

use gnatsd_support::cluster::{cluster_conf, member, member_with_routes};
use gnatsd_support::{
    Authority, Builder, Driver, Identity, RawClient, Server, TlsClient, both_drivers, process,
};

use super::{EVENT_TIMEOUT, check_delivery};
use crate::reload::reload;

/// Settings for a `cluster` block with TLS.
const TLS: &str = "tls {
    cert_file: \"@DIR@/route-cert.pem\", key_file: \"@DIR@/route-key.pem\", ca_file: \"@DIR@/ca.pem\"
    timeout: 5
}";

/// Adds the certificate and key files that [`TLS`] refers to.
fn with_files(builder: Builder, authority: &Authority, identity: &Identity) -> Builder {
    let builder = identity.files(builder, "route");
    builder.file("ca.pem", authority.pem())
}

/// Starts a server with TLS on its routes and a certificate for `127.0.0.1`.
fn start(driver: Driver, authority: &Authority, seeds: &[&Server]) -> Server {
    let identity = authority.member(&["127.0.0.1"]);
    let builder = member(driver, seeds, TLS).args(&["-D"]);
    with_files(builder, authority, &identity).start()
}

/// Returns [`TLS`] with one more key.
fn tls_with(key: &str) -> String {
    TLS.replace("timeout", &format!("{key}, timeout"))
}

/// Starts a server with these cluster settings and a certificate for `hosts`.
fn start_as(authority: &Authority, hosts: &[&str], seeds: &[&Server], settings: &str) -> Server {
    let builder = member(Driver::Epoll, seeds, settings);
    with_files(builder, authority, &authority.member(hosts)).start()
}

#[test]
fn verify_and_map_admits_only_the_certificate_of_the_cluster_user() {
    let authority = Authority::new();
    let login = "authorization { user: broker.test, timeout: 5 }";
    let settings = format!("{login}\n{}", tls_with("verify_and_map: true"));
    let seed = start_as(&authority, &["127.0.0.1"], &[], &settings);
    // This server sends the right user in its CONNECT.
    let other = start_as(&authority, &["127.0.0.1", "shop.test"], &[&seed], &settings);
    seed.wait_log("Authorization Error", EVENT_TIMEOUT);
    assert_eq!(seed.http("/routez").json()["num_routes"], 0);
    drop(other);
    // This one sends none.
    let broker = start_as(&authority, &["127.0.0.1", "broker.test"], &[&seed], TLS);
    seed.wait_routes(1);
    check_delivery(&seed, &broker);

    reload(&seed, &cluster_conf(&[], &settings));
    check_delivery(&seed, &broker);
    assert!(!broker.log().contains("Authorization"), "{}", broker.log());
    reload(
        &seed,
        &cluster_conf(&[], &settings.replace("broker", "next")),
    );
    seed.wait_routes(0);
}

#[test]
fn known_urls_admit_only_certificates_for_the_configured_hosts() {
    let authority = Authority::new();
    let settings = tls_with("verify_cert_and_check_known_urls: true");
    let seed = start_as(&authority, &["127.0.0.1"], &[], &settings);
    seed.wait_log(
        "accepts no certificate, because there are no 'routes'",
        EVENT_TIMEOUT,
    );
    // The certificate of the seed is not valid for this host, so the URL itself opens no route.
    let url = format!("nats-route://localhost:{}", seed.route_address().port());
    reload(&seed, &cluster_conf(&[url], &settings));
    let other = start_as(&authority, &["127.0.0.1", "shop.test"], &[&seed], TLS);
    seed.wait_log("Authorization Error", EVENT_TIMEOUT);
    assert_eq!(seed.http("/routez").json()["num_routes"], 0);
    drop(other);
    let known = start_as(&authority, &["localhost"], &[&seed], TLS);
    seed.wait_routes(1);
    check_delivery(&seed, &known);
}

#[test]
fn insecure_opens_a_route_to_a_host_that_the_certificate_does_not_name() {
    let authority = Authority::new();
    let seed = start_as(&authority, &["bus.test"], &[], TLS);
    let other = start_as(
        &authority,
        &["bus.test"],
        &[&seed],
        &tls_with("insecure: true"),
    );
    other.wait_log("solicited routes will not be verified", EVENT_TIMEOUT);
    other.wait_routes(1);
    check_delivery(&seed, &other);
}

#[test]
fn servers_find_each_other_over_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let a = start(driver, &authority, &[]);
        let b = start(driver, &authority, &[&a]);
        let c = start(driver, &authority, &[&a]);
        for server in [&a, &b, &c] {
            server.wait_routes(2);
        }
        check_delivery(&a, &b);
        check_delivery(&b, &a);
        check_delivery(&b, &c);
        a.wait_log("Starting TLS route server handshake", EVENT_TIMEOUT);
        b.wait_log("Starting TLS route client handshake", EVENT_TIMEOUT);
        assert_eq!(a.varz()["total_connections"], 2, "routes are not clients");
    });
}

#[test]
fn info_over_tls_says_that_certificates_are_verified() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = start(driver, &authority, &[]);
        let tls = TlsClient::new(&authority).identity(&authority.member(&["127.0.0.1"]));
        let peer = RawClient::connect_tls_first(server.route_address(), &tls.config());
        let peer = peer.expect("a TLS connection");
        assert_eq!(peer.info()["tls_required"], true);
        assert_eq!(peer.info()["tls_verify"], true);
    });
}

#[test]
fn certificate_must_be_valid_for_the_dialled_host() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let named = authority.member(&["localhost"]);
        let a = with_files(member(driver, &[], TLS), &authority, &named).start();
        let b = start(driver, &authority, &[&a]);
        let text = "TLS route handshake error: tls: failed to verify certificate: x509: \
            cannot validate certificate for 127.0.0.1 because it doesn't contain any IP SANs";
        b.wait_log(text, EVENT_TIMEOUT);
        let text = "TLS route handshake error: remote error: tls: bad certificate";
        a.wait_log(text, EVENT_TIMEOUT);
        // The name that the certificate is valid for works.
        let url = format!("nats-route://localhost:{}", a.route_address().port());
        let builder = member_with_routes(driver, &[url], TLS);
        let c = with_files(builder, &authority, &named).start();
        c.wait_routes(1);
        check_delivery(&a, &c);
    });
}

#[test]
fn reported_servers_are_verified_by_the_host_in_the_report() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let named = authority.member(&["localhost"]);
        let settings = format!("{TLS}\n advertise: localhost");
        let start = |urls: &[String]| {
            let builder = member_with_routes(driver, urls, &settings);
            with_files(builder, &authority, &named).start()
        };
        let a = start(&[]);
        let seed = [format!(
            "nats-route://localhost:{}",
            a.route_address().port()
        )];
        let (b, c) = (start(&seed), start(&seed));
        for server in [&a, &b, &c] {
            server.wait_routes(2);
        }
        check_delivery(&b, &c);
    });
}

/// The seed server advertises its peers by IP address. Their certificates may match either that
/// address or a configured route's host name.
#[test]
fn reported_servers_are_verified_by_a_configured_name_or_their_address() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let start = |host, urls: &[String]| {
            let builder = member_with_routes(driver, urls, TLS);
            with_files(builder, &authority, &authority.member(&[host])).start()
        };
        for host in ["localhost", "127.0.0.1"] {
            let a = start("localhost", &[]);
            let seed = [format!(
                "nats-route://localhost:{}",
                a.route_address().port()
            )];
            for server in &[start(host, &seed), start(host, &seed)] {
                server.wait_routes(2);
            }
        }
    });
}

#[test]
fn recheck_closes_routes_that_are_no_longer_trusted() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let builder = member(driver, &[], &tls_with("recheck: true"));
        let a = with_files(builder, &authority, &authority.member(&["127.0.0.1"])).start();
        let _b = start(driver, &authority, &[&a]);
        a.wait_routes(1);
        std::fs::write(a.directory().join("ca.pem"), Authority::new().pem()).expect("write a file");
        a.signal(rustix::process::Signal::HUP);
        a.wait_routes(0);
    });
}

#[test]
fn strangers_get_no_route() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = start(driver, &authority, &[]);
        let address = server.route_address();
        let mut plain = RawClient::connect_without_info(address);
        plain.send("CONNECT {}\r\n");
        plain.expect_closed();
        let prefix = "TLS route handshake error: tls: ";
        let text = format!("{prefix}first record does not look like a TLS handshake");
        server.wait_log(&text, EVENT_TIMEOUT);
        let nameless = TlsClient::new(&authority).config();
        if let Ok(mut nameless) = RawClient::connect_without_info(address).start_tls(&nameless) {
            nameless.expect_closed();
        }
        let text = format!("{prefix}client didn't provide a certificate");
        server.wait_log(&text, EVENT_TIMEOUT);
        // A server with a certificate of another authority learns why it was refused.
        let other = Authority::new().member(&["127.0.0.1"]);
        let builder = member(driver, &[&server], TLS);
        let other = with_files(builder, &authority, &other).start();
        let unknown = "x509: certificate signed by unknown authority";
        let text = format!("{prefix}failed to verify client certificate: {unknown}");
        server.wait_log(&text, EVENT_TIMEOUT);
        let text = "TLS route handshake error: remote error: tls: unknown certificate authority";
        other.wait_log(text, EVENT_TIMEOUT);
        assert_eq!(server.http("/routez").json()["num_routes"], 0);
    });
}

#[test]
fn silent_connections_are_closed() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let identity = authority.member(&["127.0.0.1"]);
        let settings = TLS.replace("timeout: 5", "timeout: 0.1");
        let server = with_files(member(driver, &[], &settings), &authority, &identity).start();
        let mut silent = RawClient::connect_without_info(server.route_address());
        silent.expect_closed();
        server.wait_log("TLS route handshake error: i/o timeout", EVENT_TIMEOUT);
    });
}

#[test]
fn silent_sockets_have_a_limit_and_keep_no_member_out() {
    process::raise_nofile();
    let (authority, settings) = (Authority::new(), TLS.replace("timeout: 5", "timeout: 60"));
    let seed = start_as(&authority, &["127.0.0.1"], &[], &settings);
    let open = |_| RawClient::connect_without_info(seed.route_address());
    let mut silent: Vec<_> = (0..=1024).map(open).collect();
    silent[0].expect_closed();
    let other = start_as(&authority, &["127.0.0.1"], &[&seed], &settings);
    seed.wait_routes(1);
    check_delivery(&seed, &other);
}
