//! The file with the addresses of the server (`--ports_file_dir`).

use std::fs;

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, Server};
use rustix::process::Signal;

use super::{EXIT_TIMEOUT, LOG_TIMEOUT};

#[test]
fn lists_the_ports_until_the_server_stops() {
    let conf = cluster_conf(&[], "name: c") + "ports_file_dir: \"@DIR@\"";
    let mut server = Server::with(Driver::Epoll).conf(&conf).monitor().start();
    server.wait_log("Server is ready", LOG_TIMEOUT);
    let path = server
        .directory()
        .join(format!("gnatsd_{}.ports", server.pid()));
    let expected = format!(
        "{{\"nats\":[\"nats://{}\"],\"monitoring\":[\"http://{}\"],\"cluster\":[\"nats://{}\"]}}",
        server.address(),
        server.monitor_address(),
        server.route_address()
    );
    assert_eq!(fs::read_to_string(&path).unwrap(), expected);
    server.signal(Signal::TERM);
    assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0));
    assert!(!path.exists());
}

#[test]
fn server_runs_without_the_file_if_it_cannot_be_written() {
    let arguments = ["--ports_file_dir", "/nonexistent"];
    let server = Server::with(Driver::Epoll).args(&arguments).start();
    let path = format!("/nonexistent/gnatsd_{}.ports", server.pid());
    let expected =
        format!("[ERR] Error writing ports file ({path}): open {path}: no such file or directory");
    server.wait_log(&expected, LOG_TIMEOUT);
    server.raw_client().ping();
}
