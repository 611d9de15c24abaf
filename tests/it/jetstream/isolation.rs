//! What the clients of a server with streams must not reach.

use std::time::Instant;

use gnatsd_support::{TIMEOUT, on_shards};

use super::*;

#[test]
fn payload_after_a_padded_size_is_only_stored() {
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let server = store.server(driver).cores(cores).conf(ACCOUNTS).start();
        let mut owner = login(&server, "a");
        fill(&mut owner, &["secret"]);
        let mut other = login(&server, "b");
        fill(&mut other, &[]);
        let headers = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"A\"}\r\n\r\n";
        let size = headers.len();
        let deletion = format!("HMSG $JS.API.STREAM.DELETE.S a0.0 {size} {size}\r\n{headers}");
        let mut sequence = 0;
        for payload in [&deletion, "MSG S x 9999999999999999999"] {
            let size = payload.len();
            for line in [
                format!("PUB S r {size:020}"),
                format!("HPUB S r {:020} {size}", 1),
                format!("HPUB S r 1 {size:010}"),
            ] {
                other.send(format!("{line}\r\n{payload}\r\n"));
                let answer: Value = serde_json::from_slice(&other.message().payload).unwrap();
                sequence += 1;
                assert_eq!(answer["seq"], sequence, "{line}");
            }
        }
        assert_eq!(stored(&mut owner), 1);
    });
}

#[test]
fn pull_through_an_import_ends_with_its_client() {
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.c";
    let accounts = format!(
        "accounts {{
            A {{ users: [{{user: a, password: p}}], jetstream: enabled
                 exports: [{{service: '{NEXT}', response_type: stream}}] }}
            B {{ users: [{{user: b, password: p}}], imports: [{{service: {{account: A, subject: '{NEXT}'}}}}] }}
        }}"
    );
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let server = store.server(driver).cores(cores).conf(&accounts).start();
        let mut owner = login(&server, "a");
        fill(&mut owner, &[]);
        let mut await_pulls = |count: usize| {
            let deadline = Instant::now() + TIMEOUT;
            while request(&mut owner, "$JS.API.CONSUMER.INFO.S.c", "")["num_waiting"] != count {
                assert!(Instant::now() < deadline, "not {count} pulls");
            }
        };
        let mut workers = Vec::from_iter((0..6).map(|_| login(&server, "b")));
        for (number, worker) in workers.iter_mut().enumerate() {
            worker.send(format!(
                "SUB w.{number} 2\r\nPUB {NEXT} w.{number} 0\r\n\r\n"
            ));
        }
        await_pulls(6);
        let mut last = workers.pop().unwrap();
        drop(workers);
        await_pulls(1);
        assert_eq!(request(&mut owner, "S", "job")["seq"], 1);
        assert_eq!(last.message().payload, b"job");
    });
}

#[test]
fn without_a_system_account_clients_have_streams_and_no_system_requests() {
    on_shards(&[1], |driver, _| {
        let store = Store::new();
        let server = store.server(driver).conf("no_sys_acc: true").start();
        let mut client = login(&server, "");
        fill(&mut client, &["one"]);
        for call in [
            "SERVER.PING.CONNZ",
            "ACCOUNT.PING.CONNZ",
            "ACCOUNT.PING.STATZ",
            "USER.INFO",
        ] {
            client.send(format!("PUB $SYS.REQ.{call} r 0\r\n\r\n"));
            let headers = client.message().headers;
            assert!(headers.starts_with(b"NATS/1.0 503"), "{call}");
        }
    });
}
