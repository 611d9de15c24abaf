//! Checks that the fuzz targets for streams share.

use gnatsd_streams_sim::{Message, SECOND, Server, Settings, text_of};
use serde_json::{Value, json};

/// Starts a simulated server with small files.
pub fn server() -> Server {
    Server::new(Settings {
        size_divisor: 16_384,
        ..Settings::default()
    })
}

/// Reads up to 16 messages, one from each line of the form `subject payload|header|header`.
pub fn messages(input: &[u8]) -> impl Iterator<Item = Message> {
    input
        .split(|byte| *byte == b'\n')
        .take(16)
        .filter_map(|line| {
            let mut words = line.splitn(2, |byte| b" \t\r".contains(byte));
            let subject = words.next().filter(|subject| !subject.is_empty())?;
            let mut parts = words.next().unwrap_or_default().split(|byte| *byte == b'|');
            let mut message = Message::new(&text_of(subject), parts.next()?);
            let headers: String = parts.map(|line| text_of(line) + "\r\n").collect();
            if !headers.is_empty() {
                message.headers = format!("NATS/1.0\r\n{headers}\r\n");
            }
            // The engine replaces this header.
            (!headers.contains("Nats-Request-Info")).then_some(message)
        })
}

/// Lets timers expire. The clock jumps, because a client may ask for very short periods.
pub fn pass_time(server: &mut Server) {
    for _ in 0..2 {
        work(server);
        server.skip(40 * SECOND);
    }
    work(server);
}

/// Lets the server work for a while. A client can keep it busy for ever, with redeliveries.
pub fn work(server: &mut Server) {
    let mut turns = 0..200;
    server.run_until(0, |_| turns.next().is_none());
}

/// Asserts that the store opens without damage after a power failure, and that the API works.
pub fn assert_recovers(server: &mut Server) {
    server.crash();
    let report = server.report();
    assert_eq!((report.failed_streams, report.lost_messages), (0, 0));
    assert_serves_others(server);
}

/// Asserts that another account has no streams, and can store a message.
pub fn assert_serves_others(server: &mut Server) {
    server.use_account("B");
    assert_eq!(server.api("STREAM.NAMES", Value::Null)["total"], 0);
    server.add_stream("S", json!({"storage": "memory"}));
    assert_eq!(server.store(Message::new("s.a", "")), 1);
}
