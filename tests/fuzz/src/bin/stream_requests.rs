//! Fuzz target for the API of JetStream and the headers of published messages.
#![no_main]

use gnatsd_fuzz::streams::{assert_recovers, messages, pass_time, server, work};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let mut server = server();
    server.subscribe("out");
    for message in messages(input) {
        let starts_with = |start| message.subject.starts_with(start);
        let needs_answer =
            starts_with("$JS.API.STREAM.") || starts_with("$JS.API.CONSUMER.CREATE.");
        if needs_answer {
            let answer = server.request(message);
            assert!(answer.status() == "503" || answer.json().is_object());
        } else {
            server.ask(message);
            work(&mut server);
        }
    }
    pass_time(&mut server);
    assert_recovers(&mut server);
});
