//! `/healthz` at the start of the server, and bursts of requests.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Instant;

use gnatsd_support::certs::tls_builder;
use gnatsd_support::{
    Authority, RawClient, Server, TIMEOUT, TlsClient, both_drivers, http, reserve_port,
};
use rustix::process::Signal;

/// Number of requests in a burst.
const BURST: usize = 60;

fn request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
}

#[test]
fn client_port_listens_when_the_server_is_first_healthy() {
    both_drivers(|driver| {
        for _ in 0..5 {
            let [client, monitor] = [reserve_port(), reserve_port()];
            let builder = Server::with(driver).port(client);
            let builder = builder.args(&["-m", &monitor.to_string()]);
            let (_server, start) = (builder.start_without_waiting(), Instant::now());
            let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
            // A pause between the attempts would hide the fault.
            while TcpStream::connect(address(monitor)).is_err() {
                assert!(start.elapsed() < TIMEOUT);
                thread::yield_now();
            }
            assert_eq!(http::get(address(monitor), "/healthz").status, 200);
            TcpStream::connect(address(client)).expect("an open port for clients");
        }
    });
}

#[test]
fn simultaneous_requests_are_all_answered() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        for path in ["/varz", "/connz"] {
            server.signal(Signal::STOP);
            let send = |_| {
                let mut stream = TcpStream::connect(server.monitor_address()).unwrap();
                stream.set_read_timeout(Some(TIMEOUT)).unwrap();
                stream.write_all(request(path).as_bytes()).unwrap();
                stream
            };
            let streams: Vec<TcpStream> = (0..BURST).map(send).collect();
            server.signal(Signal::CONT);
            for mut stream in streams {
                let mut text = String::new();
                stream.read_to_string(&mut text).unwrap();
                assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
            }
        }
    });
}

#[test]
fn open_https_connections_do_not_replace_each_other() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "https: \"127.0.0.1:-1\"").start();
        let port = server.wait_address("Starting https monitor on ", TIMEOUT);
        let address = ([127, 0, 0, 1], port.unwrap()).into();
        let config = TlsClient::new(&authority).config();
        // The first request extends the time for which the connection may be idle.
        let open = |_| {
            let client = RawClient::connect_without_info(address);
            let mut client = client.start_tls(&config).unwrap();
            client.send("HEAD /healthz HTTP/1.1\r\nHost: h\r\n\r\n");
            client
        };
        let mut clients: Vec<RawClient> = (0..BURST).map(open).collect();
        clients.iter_mut().for_each(|c| c.send(request("/connz")));
        for mut client in clients {
            let text = String::from_utf8(client.read_to_end()).unwrap();
            assert_eq!(text.matches("HTTP/1.1 200 ").count(), 2, "{text}");
        }
    });
}
