//! Tests of connections with imports that move to another shard.

use std::sync::Arc;
use std::time::Duration;

use super::Server;
use crate::accounts::{AccountSpec, ExportSpec, ImportSpec};
use crate::auth::{Login, Terms};
use crate::client::CloseReason;
use crate::engine::Limits;

fn server() -> Server {
    let exporter = AccountSpec::named("P")
        .exporting(ExportSpec::stream("news.>"))
        .exporting(ExportSpec::service("ask"));
    let importer = AccountSpec::named("A")
        .importing(ImportSpec::stream("P", "news.>").prefixed("in"))
        .importing(ImportSpec::service("P", "ask"));
    Server::new(3, &[exporter, importer], Limits::default())
}

#[test]
fn moved_subscriber_keeps_its_account_and_its_imports() {
    let mut s = server();
    let exporter = s.connect("P", "");
    let importer = s.connect("A", "SUB > 1\r\n");
    let importer = s.shards.move_to(importer, 2).expect("it moves");
    s.send(exporter, "PUB private 1\r\nx\r\nPUB news.a 1\r\ny\r\n");
    assert_eq!(s.received(importer), "MSG in.news.a 1 1\r\ny\r\n");
    assert_eq!(s.accounts.named(b"A").unwrap().seats().here(), 1);
}

#[test]
fn requester_stays_until_its_imported_request_is_answered() {
    let mut s = server();
    let responder = s.connect("P", "SUB ask 1\r\n");
    let requester = s.connect("A", "SUB inbox 1\r\nPUB ask inbox 0\r\n\r\n");
    assert_eq!(s.shards.move_to(requester, 0), None);
    let request = s.received(responder);
    let reply = request.split(' ').nth(3).expect("a reply subject");
    s.send(responder, &format!("PUB {reply} 1\r\nx\r\n"));
    let requester = s.shards.move_to(requester, 0).expect("it moves");
    assert_eq!(s.received(requester), "MSG inbox 1 1\r\nx\r\n");
}

#[test]
fn moved_user_still_expires() {
    let mut s = server();
    let client = s.connect("A", "");
    let shard = s.shards.test_shard(client.0);
    let terms = Terms {
        expires: shard.now + Duration::from_secs(10),
        subscriptions_max: None,
        payload_bytes_max: None,
        sentinel: None,
        uses_default_permissions: false,
        origin: Arc::default(),
        flaw: None,
    };
    if let Login::Granted(user) = &mut shard.sockets.login {
        Arc::make_mut(user).terms = Some(Box::new(terms));
    }
    s.send(client, "CONNECT {}\r\n");
    let (shard, key) = s.shards.move_to(client, 2).expect("it moves");
    let shard = s.shards.test_shard(shard);
    shard.advance(Duration::from_secs(9));
    assert_eq!(shard.ended(key), None);
    shard.advance(Duration::from_secs(2));
    assert_eq!(shard.ended(key), Some(CloseReason::AuthenticationExpired));
}
