//! Tests of the functions that replace the headers of servers.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[test]
fn line_that_mentions_the_header_stays_behind_it() {
    for (lines, behind) in [
        (
            "X-Nats-Request-Info: 1\r\nB: 2\r\n",
            "X-Nats-Request-Info: 1\r\nB: 2\r\n",
        ),
        (
            "B: see nats-request-info\r\n",
            "B: see nats-request-info\r\n",
        ),
        (" x Nats-Request-Info: 1\r\nB: 2\r\n", "B: 2\r\n"),
    ] {
        let mut block = Vec::new();
        write_request(
            &mut block,
            format!("NATS/1.0\r\nA: 1\r\n{lines}\r\n").as_bytes(),
            &7,
        );
        let expected = format!("NATS/1.0\r\nA: 1\r\nNats-Request-Info: 7\r\n{behind}\r\n");
        assert_eq!(String::from_utf8_lossy(&block), expected);
    }
}

#[test]
fn client_cannot_forge_or_hide_the_header() {
    for (sent, kept) in [
        ("", "NATS/1.0\r\n"),
        (
            "NATS/1.0 100\r\nA: 1\r\nA: 2\r\n\r\n",
            "NATS/1.0 100\r\nA: 1\r\nA: 2\r\n",
        ),
        (
            "NATS/1.0\r\nNats-Request-Info: 1\r\nA: 1\r\nnats-request-info:2\r\n\r\n",
            "NATS/1.0\r\nA: 1\r\n",
        ),
        (
            "NATS/1.0\r\nA: \rNats-Request-Info: 1\r\n\r\n",
            "NATS/1.0\r\n",
        ),
        ("NATS/1.0 Nats-Request-Info: 1\r\n\r\n", "NATS/1.0\r\n"),
        (
            "NATS/1.0\r\n\r\nA: 1\n\nB: 2",
            "NATS/1.0\r\nA: 1\r\nB: 2\r\n",
        ),
        ("A: 1", "NATS/1.0\r\nA: 1\r\n"),
    ] {
        let mut block = Vec::new();
        write_request(&mut block, sent.as_bytes(), &"a\r\nb");
        let expected = format!("{kept}Nats-Request-Info: \"a\\r\\nb\"\r\n\r\n");
        assert_eq!(String::from_utf8_lossy(&block), expected);
    }
}

#[test]
fn headers_of_publishers_need_no_new_block() {
    let block = b"NATS/1.0\r\nNats-Trace-Dest: trace disabled\r\nNats-Msg-Id: 1\r\n\
        X-Nats-Trace-Dest: a\r\nA: Nats-Request-Info: 1\r\ntraceparent: 00-a-b-01\r\n\r\n";
    assert_eq!(for_other_account(block), None);
    assert_eq!(without_trace(block), None);
    assert_eq!(bind_to_account(block, "A"), None);
}

#[test]
fn requester_that_a_nats_server_has_overlooked_does_not_count() {
    let real = "Nats-Request-Info: real\r\n\r\n";
    for (start, expected) in [
        ("NATS/1.0\r\nA: 1\r\n\r\n", Some(&b"real"[..])),
        ("NATS/1.0\r\nA: 1\nNats-Request-Info: forged\r\n", None),
        ("NATS/1.0\r\nA: 1\nNats-Request-Info: forged\r\nX", None),
        ("NATS/1.0\r\nNats-Request-Info: forged\nX", None),
        ("Nats-Request-Info: forged\r\nX", None),
    ] {
        let block = format!("{start}{real}");
        assert_eq!(requester(block.as_bytes()), expected, "{block:?}");
    }
}

/// Returns blocks whose lines are nearly headers of servers.
fn blocks() -> impl Strategy<Value = String> {
    let name = "(Nats-Trace-(Dest|Dest|Dest|Hop|Hop|Only|Origin-Account)|nats-trace-dest\
        |Nats-Request-Info|NATS-REQUEST-INFO|Nats-Passed-To|Nats-Msg-Id|Nats-Schedule-Target|A|)";
    let value = r#"(a|1|1|true|trace disabled|\{"acc":"X","svc":"X"\}|Nats-Request-Info|a\x0c|)"#;
    let end = "(\r\n|\r\n|\r\n|\r\n|\r\n|\r\n|\n|\r|\r\n\r\n|)";
    let line = format!("(||||||| |X-){name}(: |: |: |:| :|){value}{end}");
    let block = format!("(NATS/1\\.0(||| 503){end}|NATS/1\\.0\r\n|)({line}){{0,5}}(\r\n)?");
    proptest::string::string_regex(&block).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 4000, ..ProptestConfig::default() })]

    #[test]
    fn rewritten_block_has_only_the_headers_of_this_server(block in blocks()) {
        fuzzing::check_block(block.as_bytes());
    }
}
