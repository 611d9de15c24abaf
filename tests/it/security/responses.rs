//! `allow_responses`: the permission to reply to received requests.

use std::time::{Duration, Instant};

use gnatsd_support::{
    Driver, Message, RawClient, Server, assert_has_lasted, on_shards, repeat_if_delayed,
};

use super::{EVENT_TIMEOUT, login_json};

/// Starts a server with the users `service` and `asker`. `service` may only publish replies.
///
/// `responses` is the value of `allow_responses`.
fn start_server(driver: Driver, cores: usize, responses: &str) -> Server {
    let conf = format!(
        "authorization {{ users = [
            {{user: service, password: s, permissions: {{
                subscribe: {{allow: \"svc.>\", deny: \"svc.secret\"}}, allow_responses: {responses}
            }}}}
            {{user: asker, password: a}}
        ] }}"
    );
    Server::with(driver)
        .cores(cores)
        .monitor()
        .conf(&conf)
        .start()
}

/// Connects a requesting client on the first shard and a replying client on the last shard.
fn connect_asker_and_service(server: &Server, cores: usize) -> (RawClient, RawClient) {
    let mut asker = client_on_shard(server, 0, "asker", "a");
    let mut service = client_on_shard(server, cores - 1, "service", "s");
    asker.subscribe("_INBOX.>", 1);
    service.subscribe("svc.>", 1);
    (asker, service)
}

fn client_on_shard(server: &Server, shard: usize, name: &str, password: &str) -> RawClient {
    let json = login_json(name, password);
    server
        .clients_on_with(&[shard], || server.login(&json))
        .remove(0)
}

fn send_request(asker: &mut RawClient, service: &mut RawClient, reply: &str) -> Message {
    asker.send(format!("PUB svc.a {reply} 0\r\n\r\n"));
    let message = service.message();
    assert_eq!(message.reply.as_deref(), Some(reply));
    message
}

/// Publishes to `subject` and returns whether the server has allowed it.
#[track_caller]
fn try_reply(service: &mut RawClient, subject: &str) -> bool {
    service.send(format!("PUB {subject} 2\r\nhi\r\n"));
    let answer = service.ping_and_read();
    let violation = format!("-ERR 'Permissions Violation for Publish to \"{subject}\"'\r\n");
    assert!(answer.is_empty() || answer == violation, "{answer}");
    answer.is_empty()
}

#[test]
fn one_reply_per_request() {
    on_shards(&[1, 2], |driver, cores| {
        let server = start_server(driver, cores, "true");
        let (mut asker, mut service) = connect_asker_and_service(&server, cores);
        assert!(!try_reply(&mut service, "_INBOX.1"), "before a question");
        assert!(!try_reply(&mut service, "svc.a"));
        send_request(&mut asker, &mut service, "_INBOX.1");
        send_request(&mut asker, &mut service, "_INBOX.2");
        assert!(!try_reply(&mut service, "_INBOX.3"), "nobody asked for it");
        assert!(try_reply(&mut service, "_INBOX.2"));
        assert!(try_reply(&mut service, "_INBOX.1"));
        assert!(!try_reply(&mut service, "_INBOX.1"), "a second time");
        assert!(!try_reply(&mut service, "_INBOX.2"), "a second time");
        for subject in ["_INBOX.2", "_INBOX.1"] {
            assert_eq!(asker.message().subject, subject);
        }
        asker.ping();
        // A new request allows another reply.
        send_request(&mut asker, &mut service, "_INBOX.1");
        assert!(try_reply(&mut service, "_INBOX.1"));
        assert_eq!(asker.message().subject, "_INBOX.1");
        assert_eq!(server.rescues(), 0);
    });
}

/// With a limit of 3 replies, only 3 out of 10 replies sent in one write may be delivered.
#[test]
fn max_limits_the_number_of_replies() {
    on_shards(&[1, 2], |driver, cores| {
        let server = start_server(driver, cores, "{max: 3}");
        let (mut asker, mut service) = connect_asker_and_service(&server, cores);
        send_request(&mut asker, &mut service, "_INBOX.1");
        service.send("PUB _INBOX.1 2\r\nhi\r\n".repeat(10));
        let answer = service.ping_and_read();
        assert_eq!(
            answer.matches("Permissions Violation").count(),
            7,
            "{answer}"
        );
        for _ in 0..3 {
            assert_eq!(asker.message().subject, "_INBOX.1");
        }
        asker.ping();
    });
}

#[test]
fn unlimited_replies() {
    on_shards(&[1, 2], |driver, cores| {
        let server = start_server(driver, cores, "{max: -1, expires: \"-1s\"}");
        let (mut asker, mut service) = connect_asker_and_service(&server, cores);
        send_request(&mut asker, &mut service, "_INBOX.1");
        service.send("PUB _INBOX.1 2\r\nhi\r\n".repeat(500));
        service.ping();
        for _ in 0..500 {
            assert_eq!(asker.message().subject, "_INBOX.1");
        }
    });
}

#[test]
fn replies_are_refused_after_the_expiry() {
    on_shards(&[1, 2], |driver, cores| {
        let server = start_server(driver, cores, "{max: -1, expires: \"2s\"}");
        let (mut asker, mut service) = connect_asker_and_service(&server, cores);
        repeat_if_delayed(Duration::from_millis(500), || {
            let begin = Instant::now();
            send_request(&mut asker, &mut service, "_INBOX.1");
            let mut count = 0;
            while try_reply(&mut service, "_INBOX.1") {
                assert!(begin.elapsed() < EVENT_TIMEOUT, "allowed for ever");
                asker.message();
                count += 1;
            }
            assert_has_lasted(begin, Duration::from_secs(2));
            assert!(count > 0, "no reply was allowed");
            send_request(&mut asker, &mut service, "_INBOX.1");
            assert!(try_reply(&mut service, "_INBOX.1"), "asked again");
            asker.message();
        });
    });
}

#[test]
fn only_the_receiver_of_a_request_can_reply() {
    on_shards(&[1, 2], |driver, cores| {
        let server = start_server(driver, cores, "true");
        let (mut asker, mut service) = connect_asker_and_service(&server, cores);
        let mut idle = client_on_shard(&server, 0, "service", "s");
        idle.subscribe("svc.other", 1);
        send_request(&mut asker, &mut service, "_INBOX.1");
        assert!(!try_reply(&mut idle, "_INBOX.1"), "it was not asked");
        assert!(try_reply(&mut service, "_INBOX.1"));
        // A request that the client may not receive allows no reply.
        asker.send("PUB svc.secret _INBOX.2 0\r\n\r\nPUB svc.a 0\r\n\r\n");
        assert_eq!(service.message().subject, "svc.a");
        assert!(!try_reply(&mut service, "_INBOX.2"), "it did not hear it");
        // In a queue group, only the member that receives the request may reply.
        for client in [&mut idle, &mut service] {
            client.send("SUB svc.work group 2\r\nUNSUB 1\r\n");
            client.ping();
        }
        for number in 0..20 {
            let reply = format!("_INBOX.work.{number}");
            asker.send(format!("PUB svc.work {reply} 0\r\n\r\n"));
            let (asked, other) = loop {
                if idle.has_more(Duration::from_millis(1)) {
                    break (&mut idle, &mut service);
                }
                if service.has_more(Duration::from_millis(1)) {
                    break (&mut service, &mut idle);
                }
            };
            assert_eq!(asked.message().reply.as_deref(), Some(&reply[..]));
            assert!(!try_reply(other, &reply), "another member was asked");
            assert!(try_reply(asked, &reply));
        }
    });
}

/// The reply limit does not apply if the client already has publish permission for the reply
/// subject.
#[test]
fn publish_permission_uses_up_no_replies() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = "authorization { users = [
            {user: service, password: s, permissions: {
                publish: {allow: \"open.>\", deny: \"open.secret\"}, subscribe: \"svc.>\", allow_responses: true
            }}
            {user: asker, password: a}
        ] }";
        let server = Server::with(driver)
            .cores(cores)
            .monitor()
            .conf(conf)
            .start();
        let (mut asker, mut service) = connect_asker_and_service(&server, cores);
        asker.subscribe("open.>", 2);
        send_request(&mut asker, &mut service, "open.a");
        for _ in 0..5 {
            assert!(try_reply(&mut service, "open.a"));
            asker.message();
        }
        // A request allows a reply even to a denied subject, as in nats-server 2.x.
        assert!(!try_reply(&mut service, "open.secret"));
        send_request(&mut asker, &mut service, "open.secret");
        assert!(try_reply(&mut service, "open.secret"));
        assert_eq!(asker.message().subject, "open.secret");
        asker.send("HPUB svc.x _INBOX.h 12 12\r\nNATS/1.0\r\n\r\n\r\n");
        assert_eq!(service.message().reply.as_deref(), Some("_INBOX.h"));
        assert!(try_reply(&mut service, "_INBOX.h"));
    });
}

/// A request only grants reply permission if its sender may subscribe to the reply subject.
/// Otherwise a client could make a service publish to any subject on its behalf.
#[test]
fn reply_subject_must_be_open_to_the_sender() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = "authorization { users = [
            {user: service, password: s, permissions: {
                subscribe: \"svc.>\", publish: \"none\", allow_responses: true
            }}
            {user: guest, password: g, permissions: {
                subscribe: {allow: [\"guest.>\", \"team.> workers\"], deny: \"guest.secret\"}, publish: \"svc.>\"
            }}
            {user: asker, password: a}
        ] }";
        let server = Server::with(driver)
            .cores(cores)
            .monitor()
            .conf(conf)
            .start();
        let mut service = client_on_shard(&server, cores - 1, "service", "s");
        let (open, closed) = (
            ["guest.1", "guest.2", "team.1"],
            ["admin.stop", "guest.secret"],
        );
        let mut asker = client_on_shard(&server, 0, "asker", "a");
        // The server delivers requests in another way if the client wants to know of missing
        // responders.
        let guests = ["true", "false"].map(|value| {
            let wanted = format!(r#""no_responders":{value}"#);
            let json = login_json("guest", "g").replace(r#""no_responders":true"#, &wanted);
            server
                .clients_on_with(&[0], || server.login(&json))
                .remove(0)
        });
        for mut guest in guests {
            for subscription in ["SUB svc.> 1\r\n", "SUB svc.a group 1\r\n"] {
                service.send(subscription);
                service.ping();
                // Requests in one write can be delivered together.
                let replies = [open[0], closed[0], closed[0], open[1], closed[1], open[2]];
                let mut requests = "PUB svc.a 0\r\n\r\n".to_owned();
                for reply in replies {
                    requests += &format!("PUB svc.a {reply} 0\r\n\r\n");
                }
                guest.send(requests + "HPUB svc.a admin.go 12 12\r\nNATS/1.0\r\n\r\n\r\n");
                for reply in [&[""], &replies[..], &["admin.go"]].concat() {
                    assert_eq!(service.message().reply.unwrap_or_default(), reply);
                }
                for subject in open {
                    assert!(try_reply(&mut service, subject), "{subject}");
                }
                for subject in closed.into_iter().chain(["admin.go"]) {
                    assert!(!try_reply(&mut service, subject), "{subject}");
                }
                service.send("UNSUB 1\r\n");
                service.ping();
            }
        }
        // A client without limits may name any subject.
        service.send("SUB svc.> 1\r\n");
        service.ping();
        send_request(&mut asker, &mut service, "admin.stop");
        assert!(try_reply(&mut service, "admin.stop"));
    });
}
