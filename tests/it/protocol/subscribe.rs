//! SUB: valid subjects, sids, and the maximum number of subscriptions.

use gnatsd_support::{Server, both_drivers};

use super::wait_error_line;

const INVALID_SUBJECTS: [&str; 12] = [
    ".foo", "foo.", "a..b", ">.d", "a.>.b", ".", "..", ">.>", "*.", ".*", "a.>.", ">.",
];

/// Subscribing to an invalid subject must fail without closing the connection, with or without
/// pedantic mode.
#[test]
fn invalid_subjects_are_refused_and_leave_the_sid_free() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        for (pedantic, sid) in [(true, "1"), (false, "2")] {
            let mut client = server.bare_client();
            client.connect_with(&format!(r#"{{"verbose":false,"pedantic":{pedantic}}}"#));
            for subject in INVALID_SUBJECTS {
                println!("{subject}");
                client.send(format!("SUB {subject} {sid}\r\nSUB {subject} q {sid}\r\n"));
                client.expect("-ERR 'Invalid Subject'\r\n-ERR 'Invalid Subject'\r\n");
                client.ping();
            }
            client.send(format!("SUB a {sid}\r\nPUB a 0\r\n\r\n"));
            client.expect(format!("MSG a {sid} 0\r\n\r\n"));
        }
    });
}

#[test]
fn invalid_subject_gets_no_ok() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.bare_client();
        client.send("SUB a..b 1\r\nSUB a.b 1\r\n");
        client.expect("-ERR 'Invalid Subject'\r\n+OK\r\n");
        client.ping();
    });
}

#[test]
fn wildcards_inside_a_token_are_literal() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB foo* 1\r\nSUB foo.** 2\r\nSUB foo.>x 3\r\nSUB *x.>> 4\r\n");
        client.ping();
        client.send(
            "PUB foobar 0\r\n\r\nPUB foo.bar 0\r\n\r\nPUB foo.barx 0\r\n\r\nPUB ax.y 0\r\n\r\n",
        );
        client.ping();
        for (subject, sid) in [("foo*", 1), ("foo.**", 2), ("foo.>x", 3), ("*x.>>", 4)] {
            client.send(format!("PUB {subject} 0\r\n\r\n"));
            client.expect(format!("MSG {subject} {sid} 0\r\n\r\n"));
        }
        client.ping();
    });
}

#[test]
fn duplicate_sid_keeps_the_first_subscription() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.bare_client();
        client.send("SUB a 1\r\nSUB b 1\r\nSUB a..b 1\r\nSUB a q 1\r\nSUB a 1\r\n");
        client.expect("+OK\r\n".repeat(5));
        client.send("PUB b 0\r\n\r\nPUB a 0\r\n\r\n");
        client.expect("+OK\r\n+OK\r\nMSG a 1 0\r\n\r\n");
        client.send("UNSUB 1\r\nPUB a 0\r\n\r\nPUB b 0\r\n\r\n");
        client.expect("+OK\r\n+OK\r\n+OK\r\n");
        client.ping();
    });
}

#[test]
fn each_subscription_gets_a_copy() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB a 1\r\nSUB a 2\r\nSUB a 3\r\nSUB * 4\r\nSUB > 5\r\nPUB a 2\r\nhi\r\n");
        let mut messages = client.messages_until_pong();
        messages.sort_by(|a, b| a.sid.cmp(&b.sid));
        let sids: Vec<_> = messages.iter().map(|m| m.sid.as_str()).collect();
        assert_eq!(sids, ["1", "2", "3", "4", "5"]);
        assert!(
            messages
                .iter()
                .all(|m| m.subject == "a" && m.payload == b"hi")
        );
    });
}

#[test]
fn sids_belong_to_their_connection() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let (mut one, mut two) = (server.raw_client(), server.raw_client());
        one.send("SUB a 1\r\n");
        one.ping();
        two.send("SUB b 1\r\nUNSUB 2\r\n");
        two.ping();
        two.send("UNSUB 1\r\n");
        two.ping();
        two.send("PUB a 0\r\n\r\n");
        two.ping();
        one.expect("MSG a 1 0\r\n\r\n");
    });
}

#[test]
fn max_subscriptions_per_connection() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_subscriptions: 2\n").start();
        let mut client = server.bare_client();
        client.send("SUB a 1\r\nSUB b 2\r\nSUB c 3\r\n");
        client.expect("+OK\r\n+OK\r\n-ERR 'Maximum Subscriptions Exceeded'\r\n");
        wait_error_line(&server, &client, "Maximum Subscriptions Exceeded");
        // The server checks the limit before the sid and the subject.
        client.send("SUB a 1\r\nSUB a..b 4\r\n");
        client.expect("-ERR 'Maximum Subscriptions Exceeded'\r\n".repeat(2));
        client.send("PUB c 0\r\n\r\n");
        client.expect("+OK\r\n");
        let mut other = server.bare_client();
        other.send("SUB c 3\r\nPUB a 0\r\n\r\n");
        other.expect("+OK\r\n+OK\r\n");
        client.expect("MSG a 1 0\r\n\r\n");
        client.send("UNSUB 1\r\nSUB c 3\r\nPUB c 0\r\n\r\n");
        client.expect("+OK\r\n+OK\r\n+OK\r\nMSG c 3 0\r\n\r\n");
        client.ping();
    });
}

#[test]
fn subscriptions_ended_by_unsub_max_do_not_count() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_subscriptions: 1\n").start();
        let mut client = server.raw_client();
        for round in 0..20 {
            client.send(format!(
                "SUB a {round}\r\nUNSUB {round} 1\r\nPUB a 0\r\n\r\n"
            ));
            client.expect(format!("MSG a {round} 0\r\n\r\n"));
        }
        client.ping();
    });
}

#[test]
fn subscriptions_end_with_their_connection() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut publisher = server.bare_client();
        publisher.connect_with(r#"{"verbose":false,"headers":true,"no_responders":true}"#);
        publisher.send("SUB r 1\r\n");
        let mut subscriber = server.raw_client();
        subscriber.send("SUB a 1\r\n");
        subscriber.ping();
        publisher.send("PUB a r 0\r\n\r\n");
        publisher.ping();
        subscriber.half_close();
        assert_eq!(subscriber.read_to_end(), b"MSG a 1 r 0\r\n\r\n");
        // The server removes the subscriptions before it closes the connection.
        publisher.send("PUB a r 0\r\n\r\n");
        assert!(publisher.message().headers.starts_with(b"NATS/1.0 503"));
    });
}
