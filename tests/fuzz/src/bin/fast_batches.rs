//! Fuzz target for the reply subjects of fast batches. Each line of the input is one, between
//! `inbox.` and `.$FI`. The line `wait` lets time pass.
#![no_main]

use gnatsd_fuzz::streams::{assert_recovers, pass_time, server, work};
use gnatsd_streams_sim::Message;
use libfuzzer_sys::fuzz_target;

const CONFIG: &str =
    r#"{"name":"S","subjects":["s"],"allow_batched":true,"max_msgs":9,"discard":"new"}"#;

fuzz_target!(|input: &[u8]| {
    let mut server = server();
    server.subscribe("inbox.>");
    server.request(Message::new("$JS.API.STREAM.CREATE.S", CONFIG));
    let text = String::from_utf8_lossy(input);
    let words = Vec::from_iter(text.split_ascii_whitespace().take(32));
    for word in &words {
        match *word {
            "wait" => pass_time(&mut server),
            _ => server.send(&Message {
                reply: format!("inbox.{word}.$FI"),
                ..Message::new("s", "x")
            }),
        }
        work(&mut server);
    }
    let info = server
        .request(Message::new("$JS.API.STREAM.INFO.S", ""))
        .json();
    assert!(info["state"]["last_seq"].as_u64().expect("a stream") <= words.len() as u64);
    assert_recovers(&mut server);
});
