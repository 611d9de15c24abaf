//! Encrypted stores of real servers.

use std::path::{Path, PathBuf};
use std::process::Command;

use gnatsd_support::{Members, TIMEOUT, wait_until};

use super::go_cluster::start_with;
use super::*;

const KEY: &str = "key: secret-key";

/// Returns the files below a path with their contents.
fn files(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = match path.read_dir() {
        Ok(entries) => entries.flat_map(|it| files(&it.unwrap().path())).collect(),
        Err(_) => vec![(path.to_owned(), std::fs::read(path).unwrap_or_default())],
    };
    files.sort();
    files
}

fn shows_secrets(store: &Path) -> bool {
    files(store)
        .iter()
        .any(|it| String::from_utf8_lossy(&it.1).contains("secret"))
}

/// Creates the stream `S`, with the word `secret` in each kind of its data.
fn fill_with_secrets(client: &mut RawClient, replicas: usize) {
    let config = json!({"name": "S", "subjects": ["secret.>"], "description": "secret", "num_replicas": replicas});
    let answer = request(client, "$JS.API.STREAM.CREATE.S", &config.to_string());
    assert!(answer["error"].is_null(), "{answer}");
    let config =
        json!({"stream_name": "S", "config": {"durable_name": "c", "filter_subject": "secret.a"}});
    assert_eq!(
        request(client, "$JS.API.CONSUMER.CREATE.S.c", &config.to_string())["name"],
        "c"
    );
    // These fill a segment, which then gets an index.
    for sequence in 1..=10 {
        assert_eq!(
            request(client, "secret.a", &"secret ".repeat(140_000))["seq"],
            sequence
        );
    }
    let head = "NATS/1.0\r\nNats-Msg-Id: secret\r\n\r\n";
    client.send(format!("HPUB secret.b r {0} {0}\r\n{head}\r\n", head.len()));
    client.message();
}

#[track_caller]
fn expect_secrets(client: &mut RawClient) {
    let found = request(client, "$JS.API.STREAM.MSG.GET.S", r#"{"seq":11}"#);
    assert_eq!(found["message"]["subject"], "secret.b", "{found}");
    assert_eq!(
        request(client, "$JS.API.CONSUMER.INFO.S.c", "")["num_pending"],
        10
    );
}

pub(super) fn conf(store: &Store, keys: &str) -> String {
    format!("jetstream {{ store_dir: {:?}, {keys} }}", store.0.path())
}

pub(super) fn start(store: &Store, keys: &str) -> Server {
    Server::with(Driver::Epoll)
        .monitor()
        .conf(&conf(store, keys))
        .start()
}

#[test]
fn plain_store_gets_a_key_which_then_changes() {
    let store = Store::new();
    fill_with_secrets(&mut login(&start(&store, ""), ""), 1);
    assert!(shows_secrets(store.0.path()));
    expect_secrets(&mut login(&start(&store, KEY), ""));
    assert!(!shows_secrets(store.0.path()));
    let first_segment = || {
        files(store.0.path())
            .into_iter()
            .find(|it| it.0.extension().is_some_and(|it| it == "seg"))
    };
    let before = first_segment();
    for keys in ["key: new, prev_key: secret-key, cipher: aes", "key: new"] {
        let mut server = start(&store, keys);
        expect_secrets(&mut login(&server, ""));
        server.kill();
    }
    assert!(
        first_segment() == before,
        "a change of the key rewrites no messages"
    );
}

#[test]
fn wrong_or_missing_key_changes_nothing_and_the_page_says_why() {
    let store = Store::new();
    fill_with_secrets(&mut login(&start(&store, KEY), ""), 1);
    let before = files(store.0.path());
    for (keys, reason) in [("key: secret-other", "another key"), ("", "has no key")] {
        let server = start(&store, keys);
        assert_eq!(server.http("/healthz").status, 503);
        wait_until(TIMEOUT, "the reason", || {
            server.http("/statez").text().contains(reason)
        });
        assert_ne!(try_stream(&mut login(&server, ""), "S"), Value::Null);
        let pages =
            ["/statez", "/varz", "/jsz?config=1", "/healthz"].map(|it| server.http(it).text());
        assert!(!(pages.concat() + &server.log()).contains("secret"));
    }
    assert!(files(store.0.path()) == before);
    expect_secrets(&mut login(&start(&store, KEY), ""));
}

#[test]
fn commands_on_a_store_use_its_key() {
    let store = Store::new();
    fill_with_secrets(&mut login(&start(&store, KEY), ""), 1);
    let run = |keys: &str, flag: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, conf(&store, keys)).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_gnatsd"));
        let output = command
            .arg("-c")
            .arg(file.path())
            .arg(flag)
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    for (keys, flag, is_success, text) in [
        ("", "--check-store", false, "has no key"),
        ("key: other", "--check-store", false, "another key"),
        ("", "--rename-account=$G=A", false, "has no key"),
        (KEY, "--rename-account=$G=A", true, "Moved 1 stream"),
        (KEY, "--check-store", true, "messages: 11, findings: 0"),
    ] {
        let output = run(keys, flag);
        assert!(
            output.0 == is_success && output.1.contains(text),
            "{keys} {flag}: {output:?}"
        );
    }
}

#[test]
fn members_get_their_own_keys_one_by_one() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let mut all = start_with(&members, "");
    fill_with_secrets(&mut login(&all[0], ""), 3);
    for (at, server) in all.iter_mut().enumerate() {
        server.kill();
        if at == 1 {
            // This member gets the stream by a catch-up.
            std::fs::remove_dir_all(members.store(at)).unwrap();
        }
        let conf = members.conf(at, &format!("{KEY}-{at}"), "");
        *server = members.member(at).conf(&conf).start();
        server.wait_healthy();
        server.move_leader("S", at);
        expect_secrets(&mut login(server, ""));
        assert!(!shows_secrets(members.store(at)));
    }
}

#[test]
fn key_files_from_before_a_change_serve_nothing_and_destroy_nothing() {
    let store = Store::new();
    drop(start(&store, KEY));
    let key_files = || {
        let all = files(store.0.path()).into_iter();
        Vec::from_iter(all.filter(|it| it.0.ends_with("key") || it.0.ends_with("key-copy")))
    };
    let put = |files: &[(PathBuf, Vec<u8>)]| {
        for (path, content) in files {
            std::fs::write(path, content).unwrap();
        }
    };
    let old = key_files();
    let keys = "key: new, prev_key: secret-key";
    fill_with_secrets(&mut login(&start(&store, keys), ""), 1);
    let new = key_files();
    put(&old);
    let server = start(&store, keys);
    server.wait_log("from before the last change of the key", TIMEOUT);
    assert_eq!(server.http("/healthz").status, 503);
    put(&new);
    server.wait_healthy();
    expect_secrets(&mut login(&server, ""));
}

#[test]
fn member_that_cannot_open_its_store_joins_without_a_restart() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let mut all = start_with(&members, KEY);
    fill_with_secrets(&mut login(&all[0], ""), 3);
    all[2].kill();
    let own = members.store(2).join("jetstream/$G/streams-gnatsd");
    let places = ["key", "key-copy"].map(|it| (own.join(it), members.store(2).join(it)));
    for (right, wrong) in &places {
        std::fs::rename(right, wrong).unwrap();
    }
    all[2] = members.member(2).conf(&members.conf(2, KEY, "")).start();
    all[2].wait_log("both key files are missing", TIMEOUT);
    all[2].wait_routes(2);
    for (right, wrong) in &places {
        std::fs::rename(wrong, right).unwrap();
    }
    all[2].wait_healthy();
    all[2].move_leader("S", 2);
    expect_secrets(&mut login(&all[2], ""));
}
