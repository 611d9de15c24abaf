//! Tests of the protocol between servers.

mod generated;

use super::*;

const LIMITS: RouteLimits = RouteLimits {
    line_bytes_max: 1024,
    message_bytes_max: 64,
};

/// Parses `text`, which must be exactly one complete operation.
fn op(text: &str) -> RouteOp<'_> {
    match parse_route(text.as_bytes(), &LIMITS) {
        Ok(ParsedRoute::Op(op, len)) => {
            assert_eq!(len, text.len(), "{text:?}");
            op
        }
        other => panic!("{text:?}: {other:?}"),
    }
}

/// Parses a message and returns its fields as text: subject, receivers, reply, header length, body
/// and tail.
fn message(text: &str) -> [String; 6] {
    let RouteOp::Message(message) = op(text) else {
        panic!("{text:?} is not a message");
    };
    let show = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let recipients = match message.recipients {
        Recipients::Sid(sid) => show(sid),
        Recipients::Interest { account, queues } => {
            let names: Vec<String> = queues.iter().map(show).collect();
            format!("{} {names:?}", show(account))
        }
    };
    [
        show(message.subject),
        recipients,
        message.reply.map_or("-".into(), show),
        message
            .headers_len
            .map_or("-".into(), |len| len.to_string()),
        show(message.body),
        message.tail.map_or("-".into(), show),
    ]
}

#[test]
fn interest_of_gnatsd_1() {
    let (subject, sid): (&[u8], &[u8]) = (b"foo", b"RSID:2:1");
    for text in ["SUB foo  RSID:2:1\r\n", "sub\tfoo RSID:2:1 \n"] {
        let queue = None;
        assert_eq!(
            op(text),
            RouteOp::Subscribe {
                subject,
                queue,
                sid
            }
        );
    }
    let queue = Some(&b"q"[..]);
    assert_eq!(
        op("SUB foo q RSID:2:1\r\n"),
        RouteOp::Subscribe {
            subject,
            queue,
            sid
        }
    );
    assert_eq!(op("UNSUB RSID:2:1\r\n"), RouteOp::Unsubscribe { sid });
}

#[test]
fn interest_of_nats_server_2() {
    let (account, subject): (&[u8], &[u8]) = (b"$G", b"foo.*");
    let add = |queue| RouteOp::AddInterest {
        origin: b"",
        account,
        subject,
        queue,
    };
    assert_eq!(op("RS+ $G foo.*\r\n"), add(None));
    assert_eq!(op("RS+ $G foo.* q 7\r\n"), add(Some((b"q", 7))));
    assert_eq!(op("RS+ $G foo.* q -1\r\n"), add(Some((b"q", 1))));
    for queue in [None, Some(&b"q"[..])] {
        let name = queue.map_or("", |_| " q");
        let text = format!("RS- $G foo.*{name}\r\n");
        let expected = RouteOp::RemoveInterest {
            account,
            subject,
            queue,
        };
        assert_eq!(op(&text), expected);
    }
}

#[test]
fn messages_of_gnatsd_1() {
    assert_eq!(
        message("MSG foo RSID:2:1 5\r\nhello\r\n"),
        ["foo", "RSID:2:1", "-", "-", "hello", "5\r\nhello\r\n"]
    );
    assert_eq!(
        message("MSG foo QRSID:2:1 re 0\r\n\r\n"),
        ["foo", "QRSID:2:1", "re", "-", "", "re 0\r\n\r\n"]
    );
    assert_eq!(
        message("MSG foo  RSID:2:1\tre 1\r\na\r\n"),
        ["foo", "RSID:2:1", "re", "-", "a", "re 1\r\na\r\n"]
    );
}

#[test]
fn messages_of_nats_server_2() {
    assert_eq!(
        message("RMSG $G foo 2\r\nhi\r\n"),
        ["foo", "$G []", "-", "-", "hi", "2\r\nhi\r\n"]
    );
    assert_eq!(
        message("RMSG $G foo re 2\r\nhi\r\n"),
        ["foo", "$G []", "re", "-", "hi", "re 2\r\nhi\r\n"]
    );
    assert_eq!(
        message("RMSG A foo | q1 q2 2\r\nhi\r\n"),
        ["foo", "A [\"q1\", \"q2\"]", "-", "-", "hi", "-"]
    );
    assert_eq!(
        message("RMSG $G foo + re q1 2\r\nhi\r\n"),
        ["foo", "$G [\"q1\"]", "re", "-", "hi", "-"]
    );
    assert_eq!(
        message("HMSG $G foo re 12 14\r\nNATS/1.0\r\n\r\nhi\r\n"),
        [
            "foo",
            "$G []",
            "re",
            "12",
            "NATS/1.0\r\n\r\nhi",
            "re 12 14\r\nNATS/1.0\r\n\r\nhi\r\n"
        ]
    );
    assert_eq!(
        message("HMSG $G foo | q 12 14\r\nNATS/1.0\r\n\r\nhi\r\n")[1],
        "$G [\"q\"]"
    );
}

#[test]
fn wrong_arguments_are_refused() {
    for text in [
        "SUB foo\r\n",
        "SUB a b c d\r\n",
        "UNSUB\r\n",
        "RS+ $G\r\n",
        "RS+ $G foo q\r\n",
        "RS- $G a b c\r\n",
        "MSG foo 5\r\n",
        "MSG foo s a b 5\r\n",
        "MSG foo s x\r\n",
        "RMSG $G 1\r\n",
        "RMSG $G foo | 1\r\n",
        "RMSG $G foo + re 1\r\n",
        "RMSG $G foo a b 1\r\n",
        "HMSG $G foo 5 4\r\n",
        "HMSG $G foo 4\r\n",
    ] {
        // The markers need a queue group. Without one, they are reply subjects.
        let is_reply = text.contains("| 1");
        let result = parse_route(text.as_bytes(), &LIMITS);
        let is_refused = matches!(result, Err(ParseError::Arguments { .. }));
        assert_eq!(is_refused, !is_reply, "{text:?}: {result:?}");
    }
    for text in ["PUB foo 1\r\n", "LS* x\r\n", "X", "MSG:\n", "\r\n"] {
        let result = parse_route(text.as_bytes(), &LIMITS);
        let is_unknown = matches!(result, Err(ParseError::UnknownOperation { .. }));
        assert!(is_unknown, "{text:?}: {result:?}");
    }
}

#[test]
fn limits_are_enforced_before_the_end_of_the_line() {
    let long = format!("INFO {}", "x".repeat(1030));
    assert_eq!(
        parse_route(long.as_bytes(), &LIMITS),
        Err(ParseError::ControlLine)
    );
    let large = parse_route(b"RMSG $G foo 99999999999999999999999\r\n", &LIMITS);
    assert!(
        matches!(large, Err(ParseError::Payload { .. })),
        "{large:?}"
    );
}

/// Sample operations from the 1.x and 2.x route protocols.
const OPERATIONS: [&str; 13] = [
    "CONNECT {\"name\":\"a\"}\r\n",
    "INFO {} \r\n",
    "PING\r\n",
    "PONG\r\n",
    "+OK\r\n",
    "-ERR 'x'\r\n",
    "A+ $G\r\n",
    "SUB foo  RSID:2:1\r\n",
    "UNSUB RSID:2:1\r\n",
    "MSG foo RSID:2:1 re 2\r\nhi\r\n",
    "RS+ $G foo q 2\r\n",
    "RMSG $G foo + re q 2\r\nhi\r\n",
    "HMSG $G foo 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
];

#[test]
fn every_part_of_an_operation_needs_more_data() {
    for text in OPERATIONS {
        let whole = op(text);
        for len in 0..text.len() {
            let part = parse_route(&text.as_bytes()[..len], &LIMITS);
            let is_partial = matches!(part, Ok(ParsedRoute::More | ParsedRoute::Body(_)));
            assert!(is_partial, "{:?}: {part:?}", &text[..len]);
            if let Ok(ParsedRoute::Body(needed)) = part {
                assert_eq!(needed, text.len());
            }
        }
        let followed = format!("{text}PING\r\n");
        let parsed = parse_route(followed.as_bytes(), &LIMITS);
        assert_eq!(parsed, Ok(ParsedRoute::Op(whole, text.len())));
    }
}

#[test]
fn changed_operations_never_panic() {
    for text in OPERATIONS {
        for at in 0..text.len() {
            for byte in 0..=255 {
                let mut changed = text.as_bytes().to_vec();
                changed[at] = byte;
                if let Ok(ParsedRoute::Op(_, len)) = parse_route(&changed, &LIMITS) {
                    assert!(len <= changed.len(), "{changed:?}");
                }
            }
        }
    }
}

#[test]
fn sent_lines() {
    let written = |write: &dyn Fn(&mut Vec<u8>)| {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    };
    assert_eq!(
        written(&|o| write::interest(o, b"$G", b"a", b"", 1)),
        "RS+ $G a\r\n"
    );
    assert_eq!(
        written(&|o| write::interest(o, b"$G", b"a", b"q", 3)),
        "RS+ $G a q 3\r\n"
    );
    assert_eq!(
        written(&|o| write::interest(o, b"$G", b"a", b"", 0)),
        "RS- $G a\r\n"
    );
    assert_eq!(
        written(&|o| write::interest(o, b"$G", b"a", b"q", 0)),
        "RS- $G a q\r\n"
    );
    assert_eq!(
        written(&|o| write::subscription(o, b"a", b"", 2, b"1")),
        "SUB a  RSID:2:1\r\n"
    );
    assert_eq!(
        written(&|o| write::subscription(o, b"a", b"q", 2, b"x")),
        "SUB a q QRSID:2:x\r\n"
    );
    assert_eq!(
        written(&|o| write::subscription_end(o, true, 2, b"1")),
        "UNSUB QRSID:2:1\r\n"
    );
}

#[test]
fn info_of_other_servers() {
    let one = r#"{"server_id":"A","version":"1.2.0","proto":0,"go":"","host":"h","port":1}"#;
    let one = RouteInfo::parse(one.as_bytes()).unwrap();
    assert_eq!((one.dialect(), one.port), (Dialect::One, 1));
    let two = r#"{"server_id":"N","proto":3,"lnoc":true,"import":{"allow":["a"]},"cluster":"c"}"#;
    let two = RouteInfo::parse(two.as_bytes()).unwrap();
    assert_eq!((two.dialect(), two.cluster.as_str()), (Dialect::Two, "c"));
    let line = String::from_utf8(one.line()).unwrap();
    assert_eq!(
        line,
        "INFO {\"server_id\":\"A\",\"version\":\"1.2.0\",\"proto\":0,\"go\":\"\",\"host\":\"h\",\
         \"port\":1,\"max_payload\":0} \r\n"
    );
}

#[test]
fn connect_line() {
    let connect = RouteConnect {
        user: Some("u".into()),
        pass: Some("p\"".into()),
        name: "ID".into(),
        cluster: "c".into(),
        ..RouteConnect::default()
    };
    let line = String::from_utf8(connect.line()).unwrap();
    let json = line.strip_prefix("CONNECT ").unwrap().trim_end();
    let read = RouteConnect::parse(json.as_bytes()).unwrap();
    assert_eq!(read.pass, connect.pass);
    assert!(!format!("{connect:?}").contains("p\\\""));
    assert_eq!((read.name, read.cluster), (connect.name, connect.cluster));
}

proptest::proptest! {
    #[test]
    fn fast_and_general_parser_agree(
        (op, _) in crate::proto::tests::almost_canonical(&["RMSG $G", "HMSG $G"], "(([+|] )?([q1]{1,9} ){1,2})?"),
    ) {
        if let Some((message, len)) = parse_routed(&op, false, &LIMITS) {
            let expected = ParsedRoute::Op(RouteOp::Message(message), len);
            proptest::prop_assert_eq!(parse_route(&op, &LIMITS), Ok(expected));
        }
        // On a pinned connection, the first word is the subject.
        if let Some((message, len)) = parse_routed(&op, true, &LIMITS) {
            let expected = ParsedRoute::Op(RouteOp::Message(message), len);
            proptest::prop_assert_eq!(parse_pinned(&op, &LIMITS), Ok(expected));
        }
    }
}

#[test]
fn usual_messages_take_the_fast_path() {
    for words in ["a", "a re", "a | q", "a + re q"] {
        for (verb, sizes) in [("RMSG", "2"), ("HMSG", "1 2")] {
            let op = format!("{verb} $G {words} {sizes}\r\nhi\r\n");
            let len = parse_routed(op.as_bytes(), false, &LIMITS).map(|(_, len)| len);
            assert_eq!(len, Some(op.len()), "{op}");
        }
    }
}

#[test]
fn padded_size_of_a_member_is_not_passed_on() {
    for input in [
        &b"RMSG $G a 0000000002\r\nhi\r\n"[..],
        b"HMSG $G a r 0000000001 2\r\nhi\r\n",
        b"MSG a RSID:1:1 00000000000000000002\r\nhi\r\n",
    ] {
        let Ok(ParsedRoute::Op(RouteOp::Message(message), _)) = parse_route(input, &LIMITS) else {
            panic!("no message in {}", input.escape_ascii());
        };
        assert_eq!((message.body, message.tail), (&b"hi"[..], None));
    }
}
