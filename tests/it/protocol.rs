//! Tests of the client protocol that need a socket or an option. They send literal protocol text
//! and check the exact reply. The tests of the engine cover the operations themselves.

mod connz;
mod info;
mod limits;
mod order;

use gnatsd_support::{RawClient, Server, TIMEOUT, both_drivers};

/// Waits for an `[ERR]` log message about `client` that starts with `text`.
#[track_caller]
fn wait_error_line(server: &Server, client: &RawClient, text: &str) {
    let (port, cid) = (client.local_port(), client.cid());
    server.wait_log(
        &format!("[ERR] 127.0.0.1:{port} - cid:{cid} - {text}"),
        TIMEOUT,
    );
}

#[test]
fn readme_telnet_session() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut telnet = server.bare_client();
        telnet.send("SUB foo 1\r\n");
        telnet.expect("+OK\r\n");
        telnet.send("PUB foo 11\r\n");
        telnet.send("Hello World\r\n");
        telnet.expect("+OK\r\nMSG foo 1 11\r\nHello World\r\n");
        telnet.ping();
    });
}
