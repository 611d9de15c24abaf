//! Compares the parser with a simple one that splits each line into words.

use super::*;
use crate::rng::Rng;

/// Number of test lines generated per protocol verb.
const LINES: usize = 1000;
/// Pool of arguments from which test lines are generated.
const WORDS: [&str; 20] = [
    "a",
    "foo.*",
    ">",
    "a..b",
    "$G",
    "$SYS",
    "q",
    "+",
    "|",
    "0",
    "2",
    "12",
    "64",
    "65",
    "007",
    "-1",
    "4294967296",
    "99999999999999999999999",
    "RSID:1:1",
    "QRSID:1:a:b",
];

/// Result of parsing an operation, as text. `None` means that the arguments are invalid.
type Outcome = Option<String>;

fn size(word: &str) -> Option<usize> {
    let is_number = !word.is_empty() && word.bytes().all(|b| b.is_ascii_digit());
    is_number.then(|| word.parse().unwrap_or(usize::MAX))
}

/// Reference parser that computes the expected result for a verb and its arguments.
fn expected(verb: &str, words: &[&str]) -> Outcome {
    let show = |fields: &[&str]| Some(format!("{verb} {fields:?}"));
    match (verb, words) {
        ("SUB", [subject, sid]) => show(&[subject, "", sid]),
        ("SUB", [subject, queue, sid]) => show(&[subject, queue, sid]),
        ("UNSUB", [sid]) => show(&[sid]),
        ("RS+", [account, subject]) => show(&[account, subject, "", "1"]),
        ("RS+", [account, subject, queue, weight]) => {
            let weight = size(weight).unwrap_or(1).clamp(1, u32::MAX as usize);
            show(&[account, subject, queue, &weight.to_string()])
        }
        ("RS-", [account, subject]) => show(&[account, subject, ""]),
        ("RS-", [account, subject, queue]) => show(&[account, subject, queue]),
        ("MSG", [subject, sid, reply @ .., len]) if reply.len() < 2 => {
            message_outcome(verb, &[sid, subject], reply, None, len)
        }
        ("RMSG", [account, subject, receivers @ .., len]) => {
            message_outcome(verb, &[account, subject], receivers, None, len)
        }
        ("HMSG", [account, subject, receivers @ .., headers, len]) => {
            message_outcome(verb, &[account, subject], receivers, Some(headers), len)
        }
        _ => None,
    }
}

fn message_outcome(
    verb: &str,
    target: &[&str],
    receivers: &[&str],
    headers: Option<&str>,
    len: &str,
) -> Outcome {
    let (reply, queues) = match receivers {
        [] => ("", &[][..]),
        [reply] => (*reply, &[][..]),
        ["+", reply, queues @ ..] if !queues.is_empty() => (*reply, queues),
        ["|", queues @ ..] => ("", queues),
        _ => return None,
    };
    let len = size(len)?;
    let headers = match headers {
        None => None,
        Some(text) => Some(size(text).filter(|&headers| headers <= len)?),
    };
    if len > LIMITS.message_bytes_max {
        return Some("too large".to_owned());
    }
    Some(format!(
        "{verb} {target:?} {reply:?} {queues:?} {headers:?} {len}"
    ))
}

/// Runs the real parser on `text` and formats the result for comparison.
fn actual(verb: &str, text: &[u8]) -> Outcome {
    let show = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let list = |fields: &[&[u8]]| {
        let fields: Vec<String> = fields.iter().map(|field| show(field)).collect();
        Some(format!("{verb} {fields:?}"))
    };
    let op = match parse_route(text, &LIMITS) {
        Ok(ParsedRoute::Op(op, len)) => {
            assert_eq!(len, text.len(), "{}", text.escape_ascii());
            op
        }
        Err(ParseError::Arguments { .. }) => return None,
        Err(ParseError::Payload { .. }) => return Some("too large".to_owned()),
        other => panic!("{}: {other:?}", text.escape_ascii()),
    };
    match op {
        RouteOp::Subscribe {
            subject,
            queue,
            sid,
        } => list(&[subject, queue.unwrap_or_default(), sid]),
        RouteOp::Unsubscribe { sid } => list(&[sid]),
        RouteOp::AddInterest {
            account,
            subject,
            queue,
            ..
        } => {
            let (queue, weight) = queue.unwrap_or((b"", 1));
            list(&[account, subject, queue, weight.to_string().as_bytes()])
        }
        RouteOp::RemoveInterest {
            account,
            subject,
            queue,
        } => list(&[account, subject, queue.unwrap_or_default()]),
        RouteOp::Message(message) => {
            let (target, queues) = match message.recipients {
                Recipients::Sid(sid) => (sid, Vec::new()),
                Recipients::Interest { account, queues } => {
                    (account, queues.iter().map(show).collect())
                }
            };
            let target = [show(target), show(message.subject)];
            let reply = message.reply.map_or_else(String::new, show);
            let (headers, len) = (message.headers_len, message.body.len());
            Some(format!(
                "{verb} {target:?} {reply:?} {queues:?} {headers:?} {len}"
            ))
        }
        other => panic!("{}: {other:?}", text.escape_ascii()),
    }
}

#[test]
fn generated_lines_have_the_expected_meaning() {
    let mut rng = Rng::new(1);
    for verb in ["SUB", "UNSUB", "RS+", "RS-", "MSG", "RMSG", "HMSG"] {
        let mut valid = 0;
        for _ in 0..LINES {
            let count = rng.below(8);
            let words: Vec<&str> = (0..count).map(|_| WORDS[rng.below(WORDS.len())]).collect();
            let mut line = match rng.below(4) {
                0 => verb.to_lowercase(),
                _ => verb.to_owned(),
            };
            line.push(' ');
            for word in &words {
                line += [" ", "  ", "\t", ""][rng.below(4)];
                line += word;
                line.push(' ');
            }
            line += ["\r\n", "\n"][rng.below(2)];
            let len = words.last().and_then(|word| size(word));
            let wanted = expected(verb, &words);
            if verb.ends_with("MSG") && wanted.as_ref().is_some_and(|text| text != "too large") {
                line += &"x".repeat(len.unwrap_or_default());
                line += "\r\n";
            }
            valid += usize::from(wanted.is_some());
            assert_eq!(actual(verb, line.as_bytes()), wanted, "{line:?}");
        }
        assert!(valid > LINES / 50, "only {valid} lines of {verb} are valid");
    }
}
