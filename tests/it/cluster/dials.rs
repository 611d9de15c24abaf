//! Connections to other servers that lead nowhere, or twice to the same server.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use gnatsd_core::port::PortKind;
use gnatsd_support::cluster::{cluster_conf, member, member_with_routes};
use gnatsd_support::{
    RawClient, Server, accept, heavy, is_soak_run, long, on_shards, reserve_port, wait_until,
};

use super::{EVENT_TIMEOUT, Group, time_to_complete, wait_complete};

/// Time allowed for a peer server to identify itself.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Maximum number of file descriptors that a server may use for pending outgoing connections.
const DIALS_MAX: usize = 8;

/// Opens a port that accepts connections and never sends anything.
fn silent_port() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind(("127.0.0.1", reserve_port())).expect("a free port");
    let address = listener.local_addr().expect("an address");
    (listener, address)
}

#[test]
fn r6_wrong_routes_do_no_harm() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let mut group = Group::start(driver, cores, 2);
        // The first server also has a route to itself, and one to the port for clients.
        let client_port = group.servers[1].address();
        let login = "authorization { user: u, password: p }";
        let conf = group.conf_of(0, &[0, 1], login);
        group.conf[0] = conf.replace(
            "routes: [",
            &format!("routes: [\"nats-route://{client_port}\", "),
        );
        group.servers[0].kill();
        group.restart(0);
        wait_complete(&group.servers);
        let attempts = long(20, 200);
        for _ in 0..attempts {
            let mut peer = RawClient::connect_without_info(group.servers[0].route_address());
            peer.send("CONNECT {\"user\":\"u\",\"pass\":\"wrong\",\"name\":\"X\"}\r\n");
            peer.expect("-ERR 'Authorization Violation'\r\n");
            peer.expect_closed();
        }
        for server in &group.servers {
            assert_eq!(server.http("/routez").json()["num_routes"], 1);
        }
        println!(
            "R6 {} x{cores}: {attempts} wrong passwords, one route",
            driver.name()
        );
    });
}

#[test]
fn r7_unreachable_servers_are_dialled_a_few_at_a_time() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let reports = long(50, 400);
        let server = member(driver, &[], "").cores(cores).start();
        let ports: Vec<_> = (0..reports).map(|_| silent_port()).collect();
        let base = server.fd_count();
        let mut teller = RawClient::connect_without_info(server.route_address());
        teller.send("CONNECT {\"name\":\"T\"}\r\nINFO {\"server_id\":\"T\",\"proto\":2}\r\n");
        server.wait_routes(1);
        for (number, (_, address)) in ports.iter().enumerate() {
            teller.send(format!(
                "INFO {{\"server_id\":\"S{number}\",\"proto\":2,\"ip\":\"nats-route://{address}/\"}}\r\n"
            ));
        }
        let begin = Instant::now();
        let mut most = 0;
        wait_until(EVENT_TIMEOUT, "connections", || {
            most = most.max(server.fd_count().saturating_sub(base));
            begin.elapsed() > SILENCE_MAX * 2
        });
        assert!((2..=DIALS_MAX + 2).contains(&most), "{most} descriptors");
        // No server reports the addresses any more, so the server must stop dialling them.
        teller.half_close();
        server.wait_routes(0);
        let left = wait_until(EVENT_TIMEOUT, "the end of all connections", || {
            server.fd_count() <= base
        });
        println!(
            "R7 {} x{cores}: {reports} addresses, {most} descriptors, free after {left:.1?}",
            driver.name()
        );
    });
}

#[test]
fn r8_silent_servers_are_given_up() {
    on_shards(&[2], |driver, cores| {
        let (listener, address) = silent_port();
        let urls = [format!("nats-route://{address}")];
        let begin = Instant::now();
        let server = member_with_routes(driver, &urls, "").cores(cores).start();
        let both: [TcpStream; 2] = [accept(&listener), accept(&listener)];
        let took = begin.elapsed();
        drop(both);
        println!("R8 {} x{cores}: given up after {took:.1?}", driver.name());
        let limit = long(EVENT_TIMEOUT, SILENCE_MAX * 3);
        assert!(took >= SILENCE_MAX / 2 && took < limit, "{took:?}");
        // The port may belong to a server that starts later.
        drop(listener);
        let conf = cluster_conf(&[], "").replace("127.0.0.1:-1", &address.to_string());
        let late = Server::with(driver).monitor().conf(&conf).start();
        server.wait_routes(1);
        late.wait_routes(1);
    });
}

/// Servers started together with a single seed server must discover each other quickly.
#[test]
fn servers_find_each_other_soon() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        for (count, limit) in [(3, 200), (5, 500)] {
            let mut times: Vec<Duration> = (0..long(1, 20))
                .map(|_| time_to_complete(driver, cores, count))
                .collect();
            times.sort();
            let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
            println!(
                "mesh {} x{cores}: {count} servers complete after {median:.1?}, at most {worst:.1?}",
                driver.name()
            );
            assert!(
                !is_soak_run() || median < Duration::from_millis(limit),
                "{times:?}"
            );
        }
    });
}

#[test]
fn reports_of_members_at_own_ports_are_not_dialled() {
    on_shards(&[2], |driver, cores| {
        // A name and a free port are known only when the socket is bound.
        let websocket = "websocket { listen: \"localhost:-1\", no_tls: true }";
        let conf = format!(
            "{}\n{websocket}\nleafnodes {{ listen: \"127.0.0.1:-1\" }}\nmqtt {{ listen: \"127.0.0.1:-1\" }}\ngateway {{ name: C, listen: \"127.0.0.1:-1\" }}\nports_file_dir: \"@DIR@\"",
            cluster_conf(&[], "")
        );
        let server = Server::with(driver)
            .cores(cores)
            .monitor()
            .conf(&conf)
            .args(&["-D"])
            .start();
        let file = server
            .directory()
            .join(format!("gnatsd_{}.ports", server.pid()));
        let ports: BTreeMap<String, [String; 1]> =
            serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
        assert_eq!(ports.len(), PortKind::ALL.len(), "{ports:?}");
        let own = ports
            .values()
            .map(|[url]| url.split_once("://").unwrap().1.to_owned());
        let (listener, other) = silent_port();
        let mut teller = RawClient::connect_without_info(server.route_address());
        teller.send("CONNECT {\"name\":\"T\"}\r\nINFO {\"server_id\":\"T\",\"proto\":2}\r\n");
        server.wait_routes(1);
        for (number, address) in own.chain([other.to_string()]).enumerate() {
            teller.send(format!(
                "INFO {{\"server_id\":\"S{number}\",\"proto\":2,\"ip\":\"nats-route://{address}/\"}}\r\n"
            ));
        }
        // The server has read all reports when it dials the last address.
        let _dialled: TcpStream = accept(&listener);
        let is_dial = |line: &&str| line.contains("Trying to connect to route");
        let mut dials = Vec::new();
        wait_until(EVENT_TIMEOUT, "the line about the last address", || {
            dials = server
                .log()
                .lines()
                .filter(is_dial)
                .map(str::to_owned)
                .collect();
            dials.iter().any(|line| line.contains(&other.to_string()))
        });
        assert_eq!(dials.len(), 1, "{dials:?}");
    });
}
