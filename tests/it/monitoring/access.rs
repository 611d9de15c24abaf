//! Login, base path and HTTPS of the monitoring port.

use std::io::{Read, Write};
use std::net::TcpStream;

use gnatsd_support::certs::tls_builder;
use gnatsd_support::{Authority, RawClient, Server, TlsClient, both_drivers, http, process};

use crate::reload::{reload, reload_fails};

/// `Authorization` for the user `op` with the password `s3cret`.
const BASIC: &str = "Basic b3A6czNjcmV0";
/// `Authorization` for the user `op` with the password `wrong`.
const WRONG: &str = "Basic b3A6d3Jvbmc=";
/// bcrypt hash of `s3cret` with the minimum cost.
const HASH: &str = "$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG";

fn get(server: &Server, path: &str, authorization: &str) -> http::Response {
    let fields = format!("Authorization: {authorization}\r\n");
    http::get_with(server.monitor_address(), path, &fields)
}

#[test]
fn login_protects_everything_but_the_health_check() {
    both_drivers(|driver| {
        let conf = "http_authorization { user: op, password: s3cret }";
        let server = Server::with(driver).conf(conf).monitor().start();
        for path in [
            "/",
            "/page/page.js",
            "/varz",
            "/connz",
            "/metrics",
            "/statez",
            "/stacksz",
        ] {
            let refused = server.http(path);
            assert_eq!(refused.status, 401, "{path}");
            assert!(
                refused
                    .header("WWW-Authenticate")
                    .unwrap()
                    .starts_with("Basic ")
            );
            for wrong in [WRONG, "Bearer s3cret", "Basic OnMzY3JldA==", "Basic"] {
                assert_eq!(get(&server, path, wrong).status, 401, "{path} {wrong}");
            }
            assert_eq!(get(&server, path, BASIC).status, 200, "{path}");
        }
        for path in [
            "/healthz/../varz",
            "/healthz/",
            "/nothing",
            "/varz?/healthz",
        ] {
            assert_eq!(server.http(path).status, 401, "{path}");
        }
        assert_eq!(server.http("/healthz").status, 200);
        // A browser that is logged in must not hand a page to another origin.
        let page = get(&server, "/varz?callback=f", BASIC);
        assert_eq!(page.header("Access-Control-Allow-Origin"), None);
        assert!(page.json().is_object() && !page.text().contains("s3cret"));
        assert!(!server.log().contains("s3cret"));
    });
}

#[test]
fn a_reload_changes_the_login_at_once() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("max_payload: 100")
            .monitor()
            .start();
        let statuses =
            || [BASIC, "Bearer s3cret", WRONG].map(|shown| get(&server, "/varz", shown).status);
        assert_eq!(
            server.http("/varz").header("Access-Control-Allow-Origin"),
            Some("*")
        );
        for (login, want) in [
            (format!("user: op, password: \"{HASH}\""), [200, 401, 401]),
            (
                format!("user: other, password: \"{HASH}\""),
                [401, 401, 401],
            ),
            (format!("token: \"{HASH}\""), [200, 200, 401]),
            ("token: wrong".to_owned(), [401, 401, 200]),
        ] {
            let log = reload(&server, &format!("http_authorization {{ {login} }}"));
            assert!(
                log.contains("http_authorization") && !log.contains("wrong"),
                "{log}"
            );
            // The second request finds what the first has remembered.
            assert_eq!([statuses(), statuses()], [want; 2], "{login}");
        }
        reload_fails(&server, "", "the login for monitoring");
        reload_fails(
            &server,
            "http_authorization {}",
            "needs a user with a password",
        );
        reload_fails(
            &server,
            "http_authorisation { token: t }",
            "did you mean \"http_authorization\"",
        );
        assert_eq!(statuses(), [401, 401, 200]);
    });
}

#[test]
fn base_path_is_in_front_of_all_pages() {
    both_drivers(|driver| {
        let conf = "http_base_path: \"nats//a b/\"\nhttp_authorization { token: s3cret }\nmetrics_prefix: nats";
        let server = Server::with(driver).conf(conf).monitor().start();
        assert_eq!(server.http("/nats/a%20b/healthz").status, 200);
        for path in ["/", "/varz", "/page/page.css", "/metrics"] {
            assert_eq!(
                get(&server, &format!("/nats/a%20b{path}"), BASIC).status,
                200,
                "{path}"
            );
            assert_eq!(get(&server, path, BASIC).status, 404, "{path}");
        }
        assert_eq!(get(&server, "/nats/a%20bvarz", BASIC).status, 404);
        assert_eq!(
            get(&server, "/nats/a%20b", BASIC).header("Location"),
            Some("/nats/a%20b/")
        );
        let text = get(&server, "/nats/a%20b/metrics", BASIC).text();
        assert!(
            text.lines()
                .all(|line| line.starts_with('#') || line.starts_with("nats_")),
            "{text}"
        );
    });
}

#[test]
fn https_serves_several_requests_and_long_pages() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let conf = format!("https: \"127.0.0.1:-1\"\nhttp_authorization {{ token: \"{HASH}\" }}");
        let server = tls_builder(driver, &authority, "", &conf).start();
        let port = server.wait_address("Starting https monitor on ", gnatsd_support::TIMEOUT);
        let address = ([127, 0, 0, 1], port.unwrap()).into();
        let config = TlsClient::new(&authority).config();
        let mut subscriber = server.tls_client(&config);
        subscriber.send(
            (0..20_000)
                .map(|n| format!("SUB s.{n} {n}\r\n"))
                .collect::<String>(),
        );
        subscriber.ping();
        let mut client = RawClient::connect_without_info(address)
            .start_tls(&config)
            .unwrap();
        let cookie = "c".repeat(30_000);
        let request = |path: &str, more: &str| {
            format!(
                "GET {path} HTTP/1.1\r\nHost: h\r\nCookie: {cookie}\r\nAuthorization: {BASIC}\r\n{more}\r\n"
            )
        };
        client.send(
            request("/healthz", "") + &request("/connz?subs=detail", "Connection: close\r\n"),
        );
        let text = String::from_utf8(client.read_to_end()).unwrap();
        let (_, second) = text.split_once(r#"{"status":"ok"}"#).unwrap();
        let page = http::parse(second.as_bytes()).unwrap().json();
        assert_eq!(
            page["connections"][0]["subscriptions_list_detail"]
                .as_array()
                .unwrap()
                .len(),
            20_000
        );
        let clear = http::get(address, "/healthz");
        assert_eq!(
            (clear.status, clear.text().contains("HTTPS server")),
            (400, true)
        );
    });
}

#[test]
fn monitor_has_three_threads_however_many_clients_it_serves() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        server.varz();
        let before = process::thread_count(server.pid());
        let open = |_| {
            let mut stream = TcpStream::connect(server.monitor_address()).unwrap();
            stream
                .write_all(b"HEAD /varz HTTP/1.1\r\nHost: h\r\n\r\n")
                .unwrap();
            stream.read_exact(&mut [0; 12]).unwrap();
            stream
        };
        let _open: Vec<TcpStream> = (0..20).map(open).collect();
        assert_eq!(process::thread_count(server.pid()), before);
        assert_eq!(
            server.http("/stacksz").text().matches("] monitor").count(),
            3
        );
    });
}

#[test]
fn wrong_credentials_are_counted_and_logged_at_a_limited_rate() {
    both_drivers(|driver| {
        for password in ["s3cret", HASH] {
            let conf = format!("http_authorization {{ user: op, password: \"{password}\" }}");
            let server = Server::with(driver).conf(&conf).monitor().start();
            // A browser always asks without credentials first.
            assert_eq!(server.http("/").status, 401);
            (0..40).for_each(|_| assert_eq!(get(&server, "/varz", WRONG).status, 401));
            assert_eq!(
                get(&server, "/varz", BASIC).json()["refused_http_logins"],
                40
            );
            server.wait_log(
                "Many logins on the monitoring port fail",
                gnatsd_support::TIMEOUT,
            );
            let log = server.log();
            let errors = log.lines().filter(|line| line.contains("[ERR] 127.0.0.1:"));
            let errors = errors.filter(|line| line.ends_with("credentials on the monitoring port"));
            assert_eq!(errors.count(), 30, "{log}");
            assert!(!log.contains("wrong"), "{log}");
        }
    });
}
