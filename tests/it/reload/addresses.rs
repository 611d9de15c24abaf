//! Reloads that change the addresses for clients and for monitoring.

use std::net::{SocketAddr, TcpListener, TcpStream};

use gnatsd_support::{RawClient, Server, both_drivers, http, reserve_port};

use super::{reload, reload_fails};

#[test]
fn ports_move_and_clients_stay() {
    both_drivers(|driver| {
        let [first, second, monitor] = [(); 3].map(|()| reserve_port());
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let conf =
            |host: &str, port| format!("listen: \"{host}:{port}\", http: \"{host}:{monitor}\"\n");
        let builder = Server::with(driver)
            .without_default_args()
            .args(&["--driver", driver.name()]);
        let server = builder.conf(&conf("127.0.0.1", first)).start();
        let mut old = server.raw_client();
        old.subscribe("news", 1);
        old.ping();
        let mut check = |port| {
            let mut new = RawClient::connect(at(port));
            assert_eq!(new.info()["port"], port);
            new.send("PUB news 2\r\nhi\r\n");
            old.expect("MSG news 1 2\r\nhi\r\n");
            assert_eq!(http::get(at(monitor), "/varz").json()["port"], port);
        };

        let taken = TcpListener::bind(at(0)).expect("a free port");
        let taken_port = taken.local_addr().expect("an address").port();
        reload_fails(
            &server,
            &conf("localhost", taken_port),
            "address already in use",
        );
        check(first);
        // The second change needs the addresses that the server itself is using.
        for host in ["127.0.0.1", "localhost", "127.0.0.1"] {
            reload(&server, &conf(host, second));
            check(second);
            assert!(
                TcpStream::connect(at(first)).is_err(),
                "the first port is closed"
            );
            assert!(
                TcpListener::bind(at(second)).is_err(),
                "the second port is not shared"
            );
        }
    });
}
