//! Configuration files of other servers, and keys that cause a warning.

use gnatsd_support::{Authority, Driver, Server, TIMEOUT, both_drivers};

/// Configuration file from the Go server's official container image, modified only to use free
/// monitoring and route ports.
const CONTAINER: &str = r#"
# Client port of 4222 on all interfaces
port: 4222

# HTTP monitoring port
monitor_port: -1

# This is for clustering multiple servers together.
cluster {

  # Route connections to be received on any interface on port 6222
  port: -1

  # Routes are protected, so need to use them with --routes flag
  # e.g. --routes=nats-route://ruser:T0pS3cr3t@otherdockerhost:6222
  authorization {
    user: ruser
    password: T0pS3cr3t
    timeout: 2
  }

  # Routes are actively solicited and connected to from this server.
  # This Docker image has none by default, but you can pass a
  # flag to the gnatsd docker image to create one to an existing server.
  routes = []
}
"#;

/// nats-server 2.x options for features that this server does not implement.
const SERVICES: &str = "
server_name: a
streaming { id: A }
ocsp: true
";

/// Returns the logged warnings with their file positions stripped.
fn warnings(server: &Server) -> Vec<String> {
    let log = server.log();
    let texts = log.lines().filter_map(|line| line.split_once("[WRN] "));
    let message = |text: &str| match text.split_once(".conf:") {
        Some((_, rest)) => rest
            .split_once(": ")
            .map_or(rest, |(_, text)| text)
            .to_owned(),
        None => text.to_owned(),
    };
    texts.map(|(_, text)| message(text)).collect()
}

/// The container image's configuration must work. It defines a cluster with no routes, which
/// other servers can join.
#[test]
fn file_of_the_container_image_works() {
    both_drivers(|driver| {
        let server = Server::with(driver).cores(1).conf(CONTAINER).start();
        server.wait_log("Server is ready", TIMEOUT);
        assert_eq!(warnings(&server), [""; 0]);
        let mut client = server.raw_client();
        client.send("SUB a 1\r\nPUB a 2\r\nhi\r\n");
        client.expect("MSG a 1 2\r\nhi\r\n");
    });
}

#[test]
fn default_timeouts_are_those_of_nats_server() {
    both_drivers(|driver| {
        let conf = "cluster { listen: \"127.0.0.1:-1\" }";
        let server = Server::with(driver).cores(1).conf(conf).monitor().start();
        let varz = server.varz();
        assert_eq!(varz["write_deadline"], 10_000_000_000_u64);
        assert_eq!(varz["auth_timeout"], 2);
        assert_eq!(varz["cluster"]["auth_timeout"], 2);
    });
}

#[test]
fn missing_services_cause_one_warning_each() {
    both_drivers(|driver| {
        let server = Server::with(driver).cores(1).conf(SERVICES).start();
        server.wait_log("Server is ready", TIMEOUT);
        let warnings = warnings(&server);
        let names = warnings
            .iter()
            .map(|text| text.split(' ').next().unwrap_or_default());
        let expected = ["\"streaming\"", "\"ocsp\""];
        assert_eq!(names.collect::<Vec<_>>(), expected, "{warnings:?}");
        assert!(warnings[0].contains("NATS Streaming"), "{}", warnings[0]);
    });
}

#[test]
fn tls_keys_without_their_effect_are_named_in_the_log() {
    let authority = Authority::new();
    let pins = format!("pinned_certs: [\"a{}\"]", "0".repeat(63));
    for (keys, more, warning) in [
        (
            "verify_and_map: true",
            "",
            "'verify_and_map' only verifies certificates",
        ),
        (
            "verify: true",
            "https: \"127.0.0.1:-1\"",
            "The monitoring port asks for no certificate",
        ),
        (&pins, "", "'pinned_certs' needs 'verify'"),
    ] {
        let files = "cert_file: \"@DIR@/s-cert.pem\", key_file: \"@DIR@/s-key.pem\"";
        let conf = format!("tls {{ {files}, ca_file: \"@DIR@/ca.pem\", {keys} }}\n{more}");
        let builder = Server::with(Driver::Epoll).file("ca.pem", authority.pem());
        let server = authority.server().files(builder, "s").conf(&conf).start();
        assert!(server.log().contains(warning), "{}", server.log());
    }
}
