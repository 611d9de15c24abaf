//! Tests of the answer to the HTTP request.

use gnatsd_core::auth::Secret;

use crate::http::{HEAD_BYTES_MAX, HeadError};
use crate::websocket::{Origin, Refusal, RequestHead, Upgrade, UpgradeRules, check_field};

/// Request with the key of the example in RFC 6455.
const REQUEST: &str = "GET / HTTP/1.1\r\nHost: nats.test:8080\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n";

fn answer(rules: &UpgradeRules, field: &str) -> Result<Upgrade, Refusal> {
    rules.answer(format!("{REQUEST}{field}\r\n\r\n").as_bytes(), false)
}

#[test]
fn the_response_has_the_accept_key_and_the_configured_fields() {
    let rules = UpgradeRules {
        headers: vec![("X-Zone".into(), "a b".into())],
        ..UpgradeRules::default()
    };
    let upgrade = answer(
        &rules,
        "Nats-No-Masking: TRUE\r\nX-Forwarded-For: 192.0.2.7",
    )
    .unwrap();
    let expected = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                    Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nNats-No-Masking: true\r\nX-Zone: a b\r\n\r\n";
    assert_eq!(String::from_utf8_lossy(&upgrade.response), expected);
    assert_eq!(
        (upgrade.features.masks, upgrade.forwarded_for),
        (false, Some([192, 0, 2, 7].into()))
    );
    let upgrade = answer(&rules, "X-Forwarded-For: 192.0.2.7, 192.0.2.8").unwrap();
    assert_eq!(
        (upgrade.features.masks, upgrade.forwarded_for),
        (true, None)
    );
}

#[test]
fn a_wrong_request_gets_its_status() {
    for (right, wrong, status, reason) in [
        ("GET", "POST", 405, "request method must be GET"),
        (
            "GET /",
            "GET /a/mqtt",
            404,
            "mqtt websocket endpoint not enabled",
        ),
        (
            "GET /",
            "GET /leafnode",
            404,
            "leafnode websocket endpoint not enabled",
        ),
        ("GET /", "GET /a/../mqtt", 307, "relative part"),
        ("Host", "Guest", 400, "missing required Host"),
        (
            "1.1\r\nHost",
            "1.0\r\nGuest",
            400,
            "'Host' missing in request",
        ),
        (
            "websocket",
            "h2c",
            400,
            "invalid value for header 'Upgrade'",
        ),
        (
            ": Upgrade",
            ": close",
            400,
            "invalid value for header 'Connection'",
        ),
        ("-Key", "-Lock", 400, "key missing"),
        ("ZQ==", "ZQA=", 400, "invalid websocket key"),
        ("dGhl", "dG*l", 400, "invalid websocket key"),
        (": 13", ": 8", 400, "invalid version"),
    ] {
        let head = format!("{}\r\n", REQUEST.replace(right, wrong));
        let refusal = UpgradeRules::default()
            .answer(head.as_bytes(), false)
            .unwrap_err();
        assert!(
            refusal
                .response
                .starts_with(format!("HTTP/1.1 {status} ").as_bytes()),
            "{wrong}"
        );
        assert!(refusal.reason.contains(reason), "{}", refusal.reason);
    }
}

#[test]
fn origins_are_compared_by_scheme_host_and_port() {
    let origins = [
        "https://app.test",
        "http://app.test:81/path",
        "http://[::1]",
        "http://nats.test:8080",
    ];
    let listed = UpgradeRules {
        allowed_origins: origins.map(|text| Origin::parse(text).unwrap()).into(),
        ..UpgradeRules::default()
    };
    let same = UpgradeRules {
        same_origin: true,
        ..UpgradeRules::default()
    };
    let both = UpgradeRules {
        same_origin: true,
        ..listed.clone()
    };
    for (origin, expected) in [
        ("Accept: */*", [true, true, true]),
        ("Origin: http://NATS.test:8080", [true, true, true]),
        ("Origin: https://nats.test:8080", [false; 3]),
        ("Origin: https://APP.test:443", [true, false, false]),
        ("Origin: http://app.test:81", [true, false, false]),
        ("Origin: http://[::1]:80", [true, false, false]),
        ("Origin: http://app.test", [false; 3]),
        ("Origin: https://app.test.evil.test", [false; 3]),
        ("Origin: https://app.test@evil.test", [false; 3]),
        ("Origin: null", [false; 3]),
        ("Sec-WebSocket-Origin: https://evil.test", [false; 3]),
    ] {
        assert_eq!(
            [&listed, &same, &both].map(|rules| answer(rules, origin).is_ok()),
            expected,
            "{origin}"
        );
        assert!(answer(&UpgradeRules::default(), origin).is_ok());
    }
    for wrong in [
        "*",
        "app.test",
        "ws://app.test",
        "http://",
        "http://*.app.test",
        "http://a:x",
        "http://[a]",
    ] {
        assert!(Origin::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn the_first_acceptable_offer_of_compression_counts() {
    let rules = UpgradeRules {
        compression: true,
        ..UpgradeRules::default()
    };
    let usual = Some("client_no_context_takeover\r\n\r\n");
    for (offer, end) in [
        ("permessage-deflate", usual),
        (
            "x-other, Permessage-Deflate ; client_max_window_bits=10",
            usual,
        ),
        (
            "permessage-deflate; server_max_window_bits=9, permessage-deflate",
            usual,
        ),
        (
            "permessage-deflate; server_max_window_bits=\"15\"",
            Some("; server_max_window_bits=15\r\n\r\n"),
        ),
        ("permessage-deflate; server_max_window_bits=9", None),
        ("permessage-deflate; unknown", None),
        ("x-permessage-deflate", None),
    ] {
        let field = format!("Sec-WebSocket-Extensions: {offer}");
        let upgrade = answer(&rules, &field).unwrap();
        assert_eq!(upgrade.features.compresses, end.is_some(), "{offer}");
        assert!(
            upgrade
                .response
                .ends_with(end.unwrap_or("=\r\n\r\n").as_bytes()),
            "{offer}"
        );
        assert!(
            !answer(&UpgradeRules::default(), &field)
                .unwrap()
                .features
                .compresses
        );
    }
}

#[test]
fn the_last_cookie_with_the_exact_name_counts() {
    let rules = UpgradeRules {
        token_cookie: "t".into(),
        ..UpgradeRules::default()
    };
    let long = format!("t={}", "x".repeat(4097));
    for (cookies, token) in [
        ("t=a; t=\"b=%41\"", Some("b=%41")),
        ("t=a\r\nCookie: x=y;t=c", Some("c")),
        ("T=a; tt=b; xt=c; =d", None),
        (&long, None),
    ] {
        let found = answer(&rules, &format!("Cookie: {cookies}"))
            .unwrap()
            .cookies;
        assert_eq!(
            found.map(|found| found.token),
            token.map(|token| Some(Secret::from(token)))
        );
    }
}

#[test]
fn a_head_is_complete_at_its_empty_line_and_other_protocols_fail_early() {
    let (request, mut head) = (format!("{REQUEST}\r\n"), RequestHead::default());
    let ends: Vec<usize> = request
        .bytes()
        .filter_map(|byte| head.push(&[byte]).unwrap())
        .collect();
    assert_eq!(ends, [request.len()]);
    for other in [&b"\x16\x03"[..], b"CONNECT {}\r\n"] {
        assert_eq!(
            RequestHead::default().push(other),
            Err(HeadError::Malformed)
        );
    }
    assert_eq!(
        RequestHead::default().push(&[b'a'; HEAD_BYTES_MAX]),
        Err(HeadError::TooLarge)
    );
}

#[test]
fn configured_fields_cannot_change_the_handshake() {
    assert_eq!(check_field("X-Zone", "a\tb"), Ok(()));
    for (name, value) in [
        ("UPGRADE", ""),
        ("sec-websocket-protocol", ""),
        ("a b", ""),
        ("", ""),
        ("a", "b\nc: d"),
    ] {
        assert!(check_field(name, value).is_err(), "{name}");
    }
}

#[test]
fn a_target_can_be_a_whole_url() {
    let rules = UpgradeRules {
        same_origin: true,
        ..UpgradeRules::default()
    };
    let reason = |target: &str, origin: &str| {
        let head = REQUEST.replacen('/', target, 1) + &format!("Origin: {origin}\r\n\r\n");
        rules
            .answer(head.as_bytes(), false)
            .err()
            .map(|it| it.reason)
    };
    let (in_field, in_target) = ("http://nats.test:8080", "http://other.test");
    assert_eq!(reason("ws://nats.test:8080/a?b", in_field), None);
    assert_eq!(reason("wss://user@other.test/", in_target), None);
    let refused = reason("ws://other.test/", in_field);
    assert_eq!(refused.unwrap(), "origin not allowed: not same origin");
    let refused = reason("ws://other.test/mqtt", in_target);
    assert_eq!(refused.unwrap(), "mqtt websocket endpoint not enabled");
}
