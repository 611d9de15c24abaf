//! The resolvers `cache` and `URL`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, TIMEOUT, wait_until};
use tempfile::TempDir;

use super::*;
use crate::reload::reload;

/// Whole HTTP answers by the keys of their accounts. An empty one is never sent.
type Answers = Arc<Mutex<BTreeMap<String, String>>>;

fn found(body: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Starts an account server, and returns the configuration for it.
fn account_server() -> (Answers, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let resolver = format!("'URL(http://{}/jwt)'", listener.local_addr().unwrap());
    let answers = Answers::default();
    let first = [
        (String::new(), found("")),
        (SYSTEM.id(), found(&SYSTEM.jwt(json!({})))),
    ];
    answers.lock().unwrap().extend(first);
    let served = Arc::clone(&answers);
    thread::spawn(move || {
        let mut unanswered = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
            let key = head[0]
                .trim_start_matches("GET /jwt/")
                .trim_end_matches(" HTTP/1.1");
            let answer = served.lock().unwrap().get(key).cloned();
            stream.set_write_timeout(Some(TIMEOUT)).unwrap();
            match answer.as_deref().unwrap_or("HTTP/1.1 404 No\r\n\r\n") {
                "" => unanswered.push(stream),
                answer => drop(stream.write_all(answer.as_bytes())),
            }
        }
    });
    (answers, conf(&resolver, &[]))
}

fn start(conf: &str) -> Server {
    Server::with(Driver::Epoll)
        .cores(2)
        .monitor()
        .conf(conf)
        .start()
}

#[test]
fn bad_answer_of_an_account_server_concerns_only_its_account() {
    let (answers, conf) = account_server();
    let set =
        |account: Tenant, answer: String| answers.lock().unwrap().insert(account.id(), answer);
    let server = start(&conf);
    set(B, String::new());
    let mut waiting = B.knock(&server);
    set(A, found(&A.jwt(json!({}))));
    let mut client = A.client(&server);
    waiting.expect(VIOLATION);
    server.wait_log("i/o timeout", TIMEOUT);
    for (answer, reason) in [
        (found(&A.jwt(json!({}))), "sub is another account"),
        (found(&"x".repeat(2 << 20)), "the answer is too large"),
        ("HTTP/1.1 500 Oh\r\n\r\n".to_owned(), "the status 500"),
    ] {
        set(B, answer);
        B.knock(&server).expect(VIOLATION);
        server.wait_log(reason, TIMEOUT);
    }
    set(A, found(&A.revoking(5)));
    reload(&server, &conf);
    client.expect(REVOKED);
}

#[test]
fn cache_asks_again_for_a_push_that_it_has_missed() {
    let directory = TempDir::new().unwrap();
    let full = start(&(full(directory.path(), "") + &cluster_conf(&[], "")));
    push(&full, &A.jwt(json!({})));
    let routes = cluster_conf(&[format!("nats://{}", full.route_address())], "");
    let cache = start(&(conf("{ type: cache, ttl: '200ms' }", &[]) + &routes));
    wait_until(TIMEOUT, "the cache has the account", || {
        A.knock(&cache).line() == "PONG"
    });
    let mut client = A.client(&cache);
    // A reload of the directory is no push, so the cache hears nothing of it.
    std::fs::write(
        directory.path().join(format!("{}.jwt", A.id())),
        A.revoking(5),
    )
    .unwrap();
    client.expect(REVOKED);
}

#[test]
fn cache_serves_its_accounts_after_a_restart_without_the_source() {
    let [of_full, of_cache] = [(); 2].map(|()| TempDir::new().unwrap());
    let full_conf = full(of_full.path(), "") + &cluster_conf(&[], "");
    let source = start(&full_conf);
    push(&source, &A.jwt(json!({})));
    let conf_for = |source: &Server| {
        let block = format!(
            "{{ type: cache, dir: {:?}, ttl: '200ms', limit: 2 }}",
            of_cache.path()
        );
        let routes = cluster_conf(&[format!("nats://{}", source.route_address())], "");
        conf(&block, &[]) + &routes
    };
    let cache_conf = conf_for(&source);
    let cache = start(&cache_conf);
    wait_until(TIMEOUT, "the cache has the account", || {
        A.knock(&cache).line() == "PONG"
    });
    // The system account and A have the two files.
    push(&source, &B.jwt(json!({})));
    B.client(&cache);
    assert_eq!(std::fs::read_dir(&of_cache).unwrap().count(), 2);
    drop((source, cache));
    A.client(&start(&cache_conf));

    std::fs::remove_file(of_full.path().join(format!("{}.jwt", A.id()))).unwrap();
    let source = start(&full_conf);
    let cache = start(&conf_for(&source));
    cache.wait_log("is closed, because its source no longer has it", TIMEOUT);
    wait_until(TIMEOUT, "the cache refuses the account", || {
        A.knock(&cache).line() != "PONG"
    });
    push(&source, &A.jwt(json!({})));
    wait_until(TIMEOUT, "the cache has the account again", || {
        A.knock(&cache).line() == "PONG"
    });
}
