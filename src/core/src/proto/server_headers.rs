//! The headers that only a server may write, and the functions that replace them in a block.
//!
//! Other servers believe these headers. They publish a report on the destination of a
//! [trace](super::trace), and JetStream acts for the account in `Nats-Request-Info`.
//!
//! | a message that | gets its block from |
//! | --- | --- |
//! | passes a service import | [`write_request`] |
//! | passes a stream import, or is the reply of a service | [`for_other_account`] |
//! | comes from a leaf connection | [`with_trace`] or [`without_trace`], then [`bind_to_account`] |
//! | goes to another server, or comes from one | [`with_trace`] or [`without_trace`] |
//! | is stored, or published by the streams | [`without_trace`] |
//!
//! No function relies on an earlier check. Each drops all lines in which [any reader](has_field)
//! could find its headers, and writes a well-formed block with the other lines. All are linear in
//! the length of the block.

pub mod fuzzing;

use serde::Serialize;
use serde_json::{Map, Value};

use super::headers::{LINE_END, VERSION, after_name, has_field, lines, split_field};
use super::schedule::{self, Use, may_name_subjects, names_only};
use super::trace::{DESTINATION, HOP, ONLY, ORIGIN_ACCOUNT, Trace};

/// Name of the header that tells a service who has sent an imported request.
const REQUEST_INFO: &str = "Nats-Request-Info";
/// Name of the header with the cluster to which another one has passed a request to JetStream.
const PASSED_TO: &str = "Nats-Passed-To";

/// Names of all headers of servers.
const ALL: &[&str] = &[
    DESTINATION,
    HOP,
    ONLY,
    ORIGIN_ACCOUNT,
    REQUEST_INFO,
    PASSED_TO,
];
/// Names of the headers of a trace.
const OF_TRACE: &[&str] = ALL.split_at(4).0;
/// Names of the headers of a request.
const OF_REQUEST: &[&str] = ALL.split_at(4).1;

/// Line that switches a trace off. It also keeps nats-server from tracing for a `traceparent`.
const DISABLED_LINE: &[u8] = b"Nats-Trace-Dest: trace disabled\r\n";

/// Returns the value of `Nats-Request-Info`, unless a publisher may have written it.
///
/// A nats-server removes that header from a request only between two CRLF, and adds its own. What
/// is left of a forged one is thus a second line, or has another end before or behind it.
pub fn requester(block: &[u8]) -> Option<&[u8]> {
    let (mut found, mut previous) = (None, &[][..]);
    for line in lines(block) {
        if let Some(rest) = after_name(line, REQUEST_INFO) {
            let value = rest.strip_suffix(LINE_END)?;
            if found.is_some() || !previous.ends_with(LINE_END) || value.contains(&b'\r') {
                return None;
            }
            found = Some(value.trim_ascii());
        }
        previous = line;
    }
    found
}

/// Returns whether a line has the name `Nats-Request-Info` anywhere, and in any case.
fn mentions_request_info(line: &[u8]) -> bool {
    line.windows(REQUEST_INFO.len())
        .any(|it| it.eq_ignore_ascii_case(REQUEST_INFO.as_bytes()))
}

/// Appends `block` without the headers with the `dropped` names, and with those of this server:
/// the `trace_lines`, and `Nats-Request-Info` if there is a function that appends its value.
///
/// The lines of the trace come first, so that no malformed line hides them. `Nats-Request-Info`
/// usually comes last. But nats-server 2.9 reads it where it first finds the name, so it precedes
/// every line that mentions the name.
fn rewrite(
    out: &mut Vec<u8>,
    block: &[u8],
    dropped: &[&str],
    trace_lines: &[u8],
    push_info: Option<impl FnOnce(&mut Vec<u8>)>,
) {
    let push_line = |out: &mut Vec<u8>, line: &[u8]| {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        out.extend_from_slice(line.strip_suffix(b"\r").unwrap_or(line));
        out.extend_from_slice(LINE_END);
    };
    // A line that begins with a blank would continue the value before it.
    let is_continuation = |line: &&[u8]| line[0].is_ascii_whitespace();
    let is_kept = |line: &&[u8]| !line.trim_ascii().is_empty() && !has_field(line, dropped);
    let mut kept = lines(block).filter(is_kept).peekable();
    let first = kept.next_if(|line| line.starts_with(VERSION));
    let first = first.filter(|line| !mentions_request_info(line));
    push_line(out, first.unwrap_or(VERSION));
    if !trace_lines.is_empty() {
        out.extend_from_slice(trace_lines);
        while kept.next_if(is_continuation).is_some() {}
    }
    if let Some(push_info) = push_info {
        while let Some(line) = kept.next_if(|line| !mentions_request_info(line)) {
            push_line(out, line);
        }
        out.extend_from_slice(REQUEST_INFO.as_bytes());
        out.extend_from_slice(b": ");
        push_info(out);
        out.extend_from_slice(LINE_END);
        while kept.next_if(is_continuation).is_some() {}
    }
    kept.for_each(|line| push_line(out, line));
    out.extend_from_slice(LINE_END);
}

/// Returns a function that appends `info` as JSON, which has no line breaks.
fn as_json(info: &impl Serialize) -> impl FnOnce(&mut Vec<u8>) {
    // Texts and numbers can always be written.
    move |out| drop(serde_json::to_writer(out, info))
}

/// Returns the lines that take the place of the trace in `block` when it ends.
fn end_of_trace(block: &[u8]) -> &'static [u8] {
    match has_field(block, &[DESTINATION]) {
        true => DISABLED_LINE,
        false => &[],
    }
}

/// Returns whether `block` has a header with one of the `names`, apart from the end of a trace.
fn needs_rewriting(block: &[u8], names: &[&str]) -> bool {
    lines(block).any(|line| line != DISABLED_LINE && has_field(line, names))
}

/// Appends the block of a request that passes a service import. `info` describes its client. Its
/// trace ends, unless [`with_trace`] follows.
pub fn write_request(out: &mut Vec<u8>, block: &[u8], info: &impl Serialize) {
    if !block.is_empty() {
        return rewrite(out, block, ALL, end_of_trace(block), Some(as_json(info)));
    }
    // Most requests have no headers.
    out.extend_from_slice(b"NATS/1.0\r\nNats-Request-Info: ");
    as_json(info)(out);
    out.extend_from_slice(b"\r\n\r\n");
}

/// Returns `block` without the headers of servers, or `None` if it has none.
pub fn for_other_account(block: &[u8]) -> Option<Vec<u8>> {
    needs_rewriting(block, ALL).then(|| {
        let (mut out, no_info) = (Vec::new(), None::<fn(&mut Vec<u8>)>);
        rewrite(&mut out, block, ALL, end_of_trace(block), no_info);
        out
    })
}

/// Returns `block` with `trace_lines` in place of its own trace, and without the `other` headers.
fn replace_trace(block: &[u8], trace_lines: &[u8], other: &[&str]) -> Vec<u8> {
    // A forged `Nats-Request-Info` would look true in the well-formed block.
    let dropped = [OF_TRACE, &[REQUEST_INFO], other].concat();
    let push_info = requester(block).map(|it| |out: &mut Vec<u8>| out.extend_from_slice(it));
    let mut out = Vec::new();
    rewrite(&mut out, block, &dropped, trace_lines, push_info);
    out
}

/// Returns `block` without its trace, or `None` if it has no header of a trace.
pub fn without_trace(block: &[u8]) -> Option<Vec<u8>> {
    needs_rewriting(block, OF_TRACE).then(|| replace_trace(block, end_of_trace(block), &[]))
}

/// Returns `block` without the subjects of a [schedule](super::schedule), unless each of them
/// `is_allowed`. A stream then refuses the message, and other receivers get the rest. Its trace
/// ends, because a malformed line of that would become a field.
pub(crate) fn without_foreign_schedule(
    block: &[u8],
    is_allowed: impl FnMut(Use, &[u8]) -> bool,
) -> Option<Vec<u8>> {
    let is_foreign = may_name_subjects(block) && !names_only(block, is_allowed);
    is_foreign.then(|| replace_trace(block, end_of_trace(block), &schedule::NAMES))
}

/// Returns `block` with the headers for `trace` in place of its own.
pub fn with_trace(block: &[u8], trace: Trace<'_>) -> Vec<u8> {
    let fields = [
        (DESTINATION, Some(trace.destination)),
        (HOP, trace.hop.map(str::as_bytes)),
        (ONLY, trace.is_only.then_some(b"true")),
    ];
    let line = |(name, value): (&str, Option<&[u8]>)| {
        Some([name.as_bytes(), b": ", value?, LINE_END].concat())
    };
    let trace_lines: Vec<u8> = fields.into_iter().filter_map(line).flatten().collect();
    replace_trace(block, &trace_lines, &[])
}

/// Returns `block` with `account` as its requester, or `None` if it has no header of a request. A
/// leaf connection speaks only for its own account.
pub fn bind_to_account(block: &[u8], account: &str) -> Option<Vec<u8>> {
    if !has_field(block, OF_REQUEST) {
        return None;
    }
    let line = lines(block).find(|line| has_field(line, &[REQUEST_INFO]));
    let info = line.map(|line| {
        let (_, value) = split_field(line).unwrap_or_default();
        let mut info: Map<String, Value> = serde_json::from_slice(value).unwrap_or_default();
        // JetStream acts for `svc` if that is there, and Go ignores the case of these names.
        info.retain(|name, _| {
            name.is_ascii() && !matches!(&*name.to_ascii_lowercase(), "acc" | "svc" | "may_publish")
        });
        info.insert("acc".to_owned(), account.into());
        info
    });
    let mut out = Vec::new();
    rewrite(&mut out, block, OF_REQUEST, &[], info.as_ref().map(as_json));
    Some(out)
}

#[cfg(test)]
mod tests;
