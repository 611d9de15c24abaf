//! Unusual input of one client, and the exact answer of the server.

use super::test_shard::TestShard;
use crate::engine::Limits;

const OPTIONS: &str = r#""headers":true,"no_responders":true"#;
const UNKNOWN: &str = "-ERR 'Unknown Protocol Operation'|";

/// Input that keeps the connection open, and its answer. `|` stands for CRLF. The client has
/// subscribed to `a` with the sid `9`.
#[rustfmt::skip]
const ACCEPTED: &[(&str, &str)] = &[
    ("PONG?\nPONG|+ok so\ninfo{\"server_id\":\"x\"}\nINFO null|", ""),
    ("CoNNecT {\"verbose\":true,\"verbose\":null} \t \nCONNECT null|", "+OK|+OK|"),
    ("CONNECT {\"tls_required\":true,\"protocol\":0,\"nkey\":null,\"\":0}|", ""),
    ("CONNECT {\"echo\":false}|UNSUB 9 1|PUB a 0||CONNECT {\"echo\":true}|PUB a 1|x|PUB a 0||", "MSG a 9 1|x|"),
    ("PUB a 000000000000000000000000000002|hi|", "MSG a 9 2|hi|"),
    ("PUB a 8||PING||", "MSG a 9 8||PING||"),
    ("HPUB a 6 8|PING|hi|HPUB a 1 1|\0|", "HMSG a 9 6 8|PING|hi|HMSG a 9 1 1|\0|"),
    ("PUB a a..b 0||PUB a > 0||", "MSG a 9 a..b 0||MSG a 9 > 0||"),
    ("SUB b 007|PUB b 0||UNSUB 007|SUB b é'\"\\.*|PUB b 0||", "MSG b 007 0||MSG b é'\"\\.* 0||"),
    ("SUB é.\0\x7f'\"\\ 1|PUB é.\0\x7f'\"\\ 0||", "MSG é.\0\x7f'\"\\ 1 0||"),
    ("SUB a..b q 1|SUB b 1|PUB b 0||", "-ERR 'Invalid Subject'|MSG b 1 0||"),
    ("SUB b 9|SUB a..b 9|SUB a q 9|PUB b 0||PUB a 0||", "MSG a 9 0||"),
    ("UNSUB 9 18446744073709551617|PUB a 0||PUB a 0||", "MSG a 9 0||MSG a 9 0||"),
    ("UNSUB 9 +1|PUB a 0||", ""),
    ("UNSUB 1 1|SUB b 1|PUB b 0||PUB b 0||", "MSG b 1 0||MSG b 1 0||"),
    ("SUB r q 1|PUB nobody r 0||", ""),
    ("SUB _SYS.> 1|PUB _SYSx.y 0||PUB _sys.x 0||PUB x._SYS.y 0||", ""),
    ("PUB _SYS.\"\x01 0||", "-ERR 'Permissions Violation for Publish to \"_SYS.\\\"\\x01\"'|"),
    ("CONNECT {\"pedantic\":true}|HPUB a.* 1 1|x|", "-ERR 'Invalid Publish Subject'|"),
];

/// Input that closes the connection, its answer, and a part of the line in the log.
#[rustfmt::skip]
const REFUSED: &[(&str, &str, &str)] = &[
    ("PUBS a 1|", UNKNOWN, r#"state=20, i=3: proto='"S a 1\r"#),
    ("SUBa 1|", UNKNOWN, "state=33, i=3: "),
    ("UNSUB|", UNKNOWN, "state=40, i=5: "),
    ("-ERR|", UNKNOWN, "state=7, i=4: "),
    ("PIX|", UNKNOWN, "state=23, i=2: "),
    ("+OX|", UNKNOWN, "state=2, i=2: "),
    ("PUB a 5|helloworld|", UNKNOWN, "state=30, i=14: "),
    ("HPUB|", UNKNOWN, "Client parser ERROR"),
    ("HPUB a 1 3|xhi\n", UNKNOWN, "Client parser ERROR"),
    ("PUB a +1|", "", "processPub Bad or Missing Size: 'a +1'"),
    ("HPUB a b c 12 14|", "", "processHeaderPub Parse Error"),
    ("HPUB a\"\t1 0|", "", r#"larger then TotalSize: "a\"\t1 0""#),
    ("HPUB a 12 21|", "-ERR 'Maximum Payload Violation'|", "Exceeded: 21 vs 20"),
    ("CONNECT {\"headers\":false,\"no_responders\":false}|HPUB a 12 12|", "", "headers not supported"),
    ("CONNECT {\"protocol\":-1}|", "-ERR 'Invalid Client Protocol'|", "Invalid Client Protocol"),
    ("CONNECT {\"verbose\":true,\"tls_required\":\"yes\"}|", "", ""),
    ("CONNECT {\"verbose\":true,}|", "", ""),
    ("INFO {|", "", ""),
    ("INFO []|", "", ""),
    ("INFO|", "", ""),
    ("-err x\n", "", "Client Error x"),
];

fn wire(text: &str) -> String {
    text.replace('|', "\r\n")
}

#[test]
fn unusual_input_is_accepted() {
    for (input, answer) in ACCEPTED {
        let mut w = TestShard::new();
        let a = w.connect_with(OPTIONS);
        w.send(a, wire(&format!("SUB a 9|{input}PING|")));
        assert_eq!(w.received(a), wire(answer) + "PONG\r\n", "{input}");
    }
}

#[test]
fn invalid_input_closes_its_connection() {
    let mut w = TestShard::with(Limits {
        payload_bytes_max: 20,
        ..Limits::default()
    });
    for (input, answer, line) in REFUSED {
        let a = w.connect_with(OPTIONS);
        w.log.clear();
        w.send(a, wire(&format!("{input}PING|")));
        assert_eq!(w.received(a), wire(answer), "{input}");
        assert!(
            w.ended(a).is_some() && w.count_log_lines(line) > 0,
            "{input}"
        );
    }
}

#[test]
fn subjects_and_payloads_need_not_be_text() {
    let mut w = TestShard::new();
    let a = w.connect();
    let tail = [b"256\r\n", &Vec::from_iter(0..=255)[..], b"\r\n"].concat();
    w.send(
        a,
        [b"SUB \xff\x80 1\r\nPUB \xff\x80 \xfe ", &tail[..]].concat(),
    );
    assert_eq!(
        w.received_bytes(a),
        [b"MSG \xff\x80 1 \xfe ", &tail[..]].concat()
    );
}
