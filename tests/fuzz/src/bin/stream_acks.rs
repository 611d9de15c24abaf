//! Fuzz target for the subjects and payloads of acknowledgements.
#![no_main]

use gnatsd_fuzz::streams::{assert_recovers, messages, pass_time, server, work};
use gnatsd_streams_sim::Message;
use libfuzzer_sys::fuzz_target;
use serde_json::json;

fuzz_target!(|input: &[u8]| {
    let Some((&choice, input)) = input.split_first() else {
        return;
    };
    let (retention, policy) = [
        ("limits", "none"),
        ("interest", "all"),
        ("interest", "explicit"),
        ("workqueue", "explicit"),
    ][usize::from(choice % 4)];
    let mut server = server();
    server.add_stream("S", json!({"retention": retention}));
    let config = json!({"filter_subject": "s.a", "ack_policy": policy, "max_deliver": 2, "sample_freq": "100"});
    server.add_consumer("S", "C", config);
    server.add_consumer("S", "other", json!({"filter_subject": "s.b"}));
    for subject in ["s.a", "s.b", "s.a", "s.a", "s.a"] {
        server.send(&Message::new(subject, subject));
    }
    server.settle();
    server.fetch("S.C", 3);
    for (index, mut message) in messages(input).enumerate() {
        message.subject.insert_str(0, "$JS.ACK.S.C.");
        if index % 2 == 0 {
            server.ask(message);
        } else {
            server.send(&message);
        }
        work(&mut server);
    }
    pass_time(&mut server);
    assert_recovers(&mut server);
    server.use_account("A");
    assert_eq!(
        server.fetch("S.other", 9).len(),
        1,
        "another consumer keeps its message"
    );
    server.store(Message::new("s.a", "new"));
    assert!(server.fetch("S.C", 9).iter().any(|it| it.payload == b"new"));
});
