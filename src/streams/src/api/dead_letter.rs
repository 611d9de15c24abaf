//! The headers of a dead letter.
//!
//! The last field, `Nats-Dead-Letter-Id`, has the key of the letter's series and its number.
//! Streams remove it from what clients publish, so only real dead letters and their copies have it.

use super::time::Time;
use crate::format::{Record, SEQUENCE_MAX};
use crate::links::protocol;
use crate::runtime::Runtime;

const PREFIX: &[u8] = b"Dead-Letter-";
const ID_START: &str = "Nats-Dead-Letter-Id: ";

/// Number of hops after which a message does not become a dead letter again.
const HOPS_MAX: u64 = 8;

/// Length from which fields of the original are left out. No stream takes more than 64 KiB, and a
/// letter that none takes would hold up all later ones.
const HEADER_BYTES_MAX: usize = 60 << 10;

/// Where and why a message has died.
pub(crate) struct Circumstances<'a> {
    pub(crate) stream: &'a str,
    pub(crate) consumer: &'a str,
    pub(crate) deliveries: u64,
    /// The text after `+TERM`, or `None` for `max_deliver`.
    pub(crate) termination: Option<&'a str>,
    /// Key of the series in the target.
    pub(crate) key: &'a str,
    pub(crate) number: u64,
}

/// Appends the field `Dead-Letter-<name>`. Control characters in its value become blanks.
fn put_field(out: &mut Vec<u8>, name: &str, value: impl AsRef<[u8]>) {
    out.extend_from_slice(PREFIX);
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b": ");
    let visible = |byte: &u8| if byte.is_ascii_control() { b' ' } else { *byte };
    out.extend(value.as_ref().iter().map(visible));
    out.extend_from_slice(b"\r\n");
}

/// Returns the headers for the dead letter of a message, or `None` if it has had its last hop.
pub(crate) fn headers(original: &Record, of: &Circumstances, runtime: &Runtime) -> Option<Vec<u8>> {
    let hops = protocol::value(original.headers, "Dead-Letter-Hops");
    let hops = hops.and_then(protocol::number).unwrap_or(0);
    // A publisher must not avoid the dead letter by claiming the last hop. The id proves that hop.
    // A letter that is published again, as by `republish`, has only the seal as its proof.
    let seal = || runtime.digest(original.payload).to_string();
    let field = |name| protocol::nats_field(original.headers, name).unwrap_or_default();
    if hops >= HOPS_MAX
        && (!field("Dead-Letter-Id").is_empty() || field("Dead-Letter-Seal") == seal().as_bytes())
    {
        return None;
    }
    let hops = hops.min(HOPS_MAX - 1) + 1;
    let reason = match of.termination {
        None => "max_deliver".to_owned(),
        Some("") => "terminated".to_owned(),
        Some(text) => format!("terminated: {text}"),
    };
    let mut out = b"NATS/1.0\r\n".to_vec();
    let subject = &original.subject[..original.subject.len().min(HEADER_BYTES_MAX)];
    put_field(&mut out, "Stream", of.stream);
    put_field(&mut out, "Consumer", of.consumer);
    put_field(&mut out, "Subject", subject);
    put_field(&mut out, "Sequence", original.sequence.to_string());
    put_field(&mut out, "Time", Time(original.time).to_string());
    put_field(&mut out, "Deliveries", of.deliveries.to_string());
    put_field(&mut out, "Reason", reason);
    put_field(&mut out, "Hops", hops.to_string());
    let mut omitted = 0;
    for line in protocol::field_lines(original.headers).filter(|line| is_passed_on(line)) {
        if out.len() + line.len() > HEADER_BYTES_MAX {
            omitted += 1;
            continue;
        } else if line.starts_with(b"Nats-") {
            out.extend_from_slice(PREFIX);
        }
        out.extend_from_slice(line);
    }
    if omitted > 0 {
        put_field(&mut out, "Omitted-Headers", omitted.to_string());
    }
    if hops == HOPS_MAX {
        out.extend(format!("Nats-Dead-Letter-Seal: {}\r\n", seal()).bytes());
    }
    out.extend(format!("{ID_START}{} {}\r\n\r\n", of.key, of.number).bytes());
    Some(out)
}

/// Returns whether a line is a field that tells of no earlier death. Clients would take a line that
/// begins with a blank for the rest of the previous field.
fn is_passed_on(line: &[u8]) -> bool {
    let name = line.strip_prefix(b"Nats-").unwrap_or(line);
    let start = name.get(..PREFIX.len()).unwrap_or_default();
    !start.eq_ignore_ascii_case(PREFIX) && !line[0].is_ascii_whitespace()
}

/// Returns the key and the number of a dead letter. The copy that a source has made of it has none,
/// because it ends with another field.
pub(crate) fn id(headers: &[u8]) -> Option<(&str, u64)> {
    let value = protocol::field_lines(headers)
        .last()?
        .strip_prefix(ID_START.as_bytes())?;
    let (key, number) = str::from_utf8(value.trim_ascii()).ok()?.split_once(' ')?;
    Some((key, number.parse().ok().filter(|it| *it <= SEQUENCE_MAX)?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn first_line_is_no_id() {
        let line = "Nats-Dead-Letter-Id: key 7\r\n\r\n";
        assert_eq!(super::id(line.as_bytes()), None);
        let block = format!("NATS/1.0\r\n{line}");
        assert_eq!(super::id(block.as_bytes()), Some(("key", 7)));
    }
}
