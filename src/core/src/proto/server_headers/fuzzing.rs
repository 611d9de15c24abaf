//! The properties of the functions that rewrite header blocks, for their tests and the fuzz target
//! `header_blocks`. The readers here share no code with the server.

use memchr::memmem;

use super::{
    ALL, bind_to_account, for_other_account, requester, with_trace, without_foreign_schedule,
    without_trace, write_request,
};
use crate::proto::headers::fields;
use crate::proto::trace::{self, Trace};

const DISABLED: &str = "nats-trace-dest: trace disabled";

/// Returns the headers of servers that the most tolerant reader finds, sorted and with their names
/// in lower case.
fn server_fields(block: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(block);
    let field = |line: &str| {
        let (name, value) = line.split_once(':')?;
        let name = name.trim_ascii().to_ascii_lowercase();
        let is_known = ALL.iter().any(|it| it.eq_ignore_ascii_case(&name));
        is_known.then(|| format!("{name}: {}", value.trim_ascii()))
    };
    let mut found = Vec::from_iter(text.split(['\r', '\n']).filter_map(field));
    found.sort();
    found
}

/// Checks that the fields of servers whose names begin with `prefix` are the `expected` ones, apart
/// from the end of a trace.
fn assert_fields(block: &[u8], prefix: &str, expected: &[&str]) {
    let mut found = server_fields(block);
    found.retain(|it| it.starts_with(prefix) && it != DISABLED);
    assert_eq!(found, expected, "{}", block.escape_ascii());
}

/// Returns the complete lines of a block that have a plain name, and mention no header of servers.
fn publisher_lines(block: &[u8]) -> Vec<&[u8]> {
    let is_plain = |line: &&[u8]| {
        let text = String::from_utf8_lossy(line).to_ascii_lowercase();
        text.starts_with(|it: char| it.is_ascii_alphabetic())
            && text.strip_suffix("\r\n").is_some_and(|it| it.contains(':'))
            && !ALL.iter().any(|it| text.contains(&it.to_ascii_lowercase()))
    };
    let lines = block.split_inclusive(|&byte| byte == b'\n');
    lines.filter(is_plain).collect()
}

/// Checks that `new` is well-formed, and has the publisher's lines of `old` in their order.
fn assert_passed_on(old: &[u8], new: &[u8]) {
    let shown = new.escape_ascii();
    assert!(new.starts_with(b"NATS/1.0"), "{shown}");
    assert_eq!(
        memmem::find(new, b"\r\n\r\n"),
        Some(new.len() - 4),
        "{shown}"
    );
    let mut passed = publisher_lines(new).into_iter();
    let is_passed = |line| passed.any(|it| it == line);
    assert!(publisher_lines(old).into_iter().all(is_passed), "{shown}");
}

/// Returns the destination for which nats-server 2.15 checks the permissions of a publisher.
fn destination_in_go(block: &[u8]) -> Option<&[u8]> {
    let mut rest = block.strip_prefix(b"NATS/1.0\r\n")?;
    loop {
        let name = rest.split_off(..=memchr::memchr(b':', rest)?)?;
        let line = rest.split_off(..memmem::find(rest, b"\r\n")? + 2)?;
        let is_text = |byte: &u8| !b" \t".contains(byte);
        let value = &line[..line.len() - 2];
        let ends = (value.iter().position(is_text)).zip(value.iter().rposition(is_text));
        if let (b"Nats-Trace-Dest:", Some((first, last))) = (name, ends) {
            return Some(&value[first..=last]);
        }
    }
}

/// Checks that no stream finds a foreign subject of a schedule, also after an import has mended the
/// block, and that the removal gives no header of servers a meaning.
fn check_schedule(block: &[u8]) {
    let changed = without_foreign_schedule(block, |_, subject| subject == b"own");
    if let Some(new) = &changed {
        assert_fields(new, "nats-trace-", &[]);
        assert_eq!(requester(new), requester(block));
    }
    let (passed, mut request) = (changed.as_deref().unwrap_or(block), Vec::new());
    write_request(&mut request, passed, &7);
    for (name, value) in fields(passed).chain(fields(&request)) {
        let names_subject = matches!(
            name,
            b"Nats-Schedule-Target" | b"Nats-Schedule-Source" | b"Nats-Scheduler"
        );
        assert!(
            !names_subject || matches!(value, b"" | b"own"),
            "{}",
            block.escape_ascii()
        );
    }
}

/// Checks each function that rewrites a header block with any bytes.
///
/// # Panics
/// Panics if a property does not hold.
pub fn check_block(block: &[u8]) {
    let rewritten = |old: &[u8], new: Option<Vec<u8>>| {
        new.inspect(|new| assert_passed_on(old, new))
            .unwrap_or_else(|| old.to_vec())
    };
    let own = Trace {
        destination: b"own",
        hop: Some("1.2"),
        is_only: true,
    };
    let own_fields = [
        "nats-trace-dest: own",
        "nats-trace-hop: 1.2",
        "nats-trace-only: true",
    ];

    let mut request = Vec::new();
    write_request(&mut request, block, &7);
    assert_passed_on(block, &request);
    assert_fields(&request, "", &["nats-request-info: 7"]);
    for request in [&request, &with_trace(&request, own)] {
        assert_eq!(requester(request), Some(&b"7"[..]));
        // nats-server 2.9 reads the header where it first finds the name.
        let first = memmem::find(request, b"Nats-Request-Info").expect("the header");
        assert!(request[first..].starts_with(b"Nats-Request-Info: 7\r\n"));
    }

    let imported = rewritten(block, for_other_account(block));
    assert_fields(&imported, "", &[]);
    assert_eq!(for_other_account(&imported), None);

    let untraced = rewritten(block, without_trace(block));
    assert_fields(&untraced, "nats-trace-", &[]);
    assert!(!trace::is_traced(&untraced, untraced.len()));
    let traced = rewritten(block, Some(with_trace(block, own)));
    if traced.starts_with(b"NATS/1.0\r\n") {
        assert_eq!(Trace::of_server(&traced), Some(own));
    }

    for (new, trace_fields) in [(untraced, &[][..]), (traced, &own_fields[..])] {
        assert_eq!(requester(&new), requester(block));
        let bound = rewritten(&new, bind_to_account(&new, "LEAF"));
        assert_fields(&bound, "nats-trace-", trace_fields);
        assert_fields(&bound, "nats-passed-", &[]);
        for field in server_fields(&bound) {
            if let Some(info) = field.strip_prefix("nats-request-info: ") {
                let info: serde_json::Value = serde_json::from_str(info).expect("JSON");
                assert!(info["acc"] == "LEAF" && info["svc"].is_null(), "{info}");
            }
        }
    }

    check_schedule(block);

    if let Some(trace) = Trace::of_server(block) {
        assert_eq!(Some(trace.destination), destination_in_go(block));
        assert_eq!(Some(trace.destination), trace::destination(block));
    }
    if destination_in_go(block).is_some_and(|it| it.iter().all(u8::is_ascii_graphic)) {
        assert!(trace::is_traced(block, block.len()));
    }
}
