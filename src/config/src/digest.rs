//! Digest of a configuration file, which `/varz` shows as `config_digest`.
//!
//! As in nats-server 2.11, the digest is a hash of the parsed values, written as JSON with sorted
//! keys. Comments and the order of keys do not change it. Included files and variables do.

use std::io::{self, Write};

use aws_lc_rs::digest::{Context, SHA256};

use crate::conf::{Located, Map, Value};

/// Returns `sha256:` and 64 hexadecimal digits.
pub(super) fn digest(map: &Map) -> String {
    let mut hasher = Hasher(Context::new(&SHA256));
    // The hasher accepts everything.
    let _ = write_map(&mut hasher, map).and_then(|()| hasher.write_all(b"\n"));
    let digest = hasher.0.finish();
    let digits = digest.as_ref().iter().map(|byte| format!("{byte:02x}"));
    format!("sha256:{}", digits.collect::<String>())
}

/// Hashes JSON text as it is written, so that no copy of a password remains.
struct Hasher(Context);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for part in bytes.split_inclusive(|byte| b"<>&".contains(byte)) {
            // Go escapes these characters, which only occur in strings.
            match part.split_last() {
                Some((last @ (b'<' | b'>' | b'&'), start)) => {
                    self.0.update(start);
                    self.0.update(format!("\\u{last:04x}").as_bytes());
                }
                _ => self.0.update(part),
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_map(out: &mut Hasher, map: &Map) -> io::Result<()> {
    let mut entries: Vec<_> = map.iter().collect();
    entries.sort_by_key(|entry| &entry.key);
    out.write_all(b"{")?;
    for (at, entry) in entries.into_iter().enumerate() {
        out.write_all(if at == 0 { b"" } else { b"," })?;
        serde_json::to_writer(&mut *out, &entry.key)?;
        out.write_all(b":")?;
        write_value(out, &entry.value)?;
    }
    out.write_all(b"}")
}

fn write_value(out: &mut Hasher, found: &Located) -> io::Result<()> {
    match &found.value {
        Value::String(text) => Ok(serde_json::to_writer(out, text)?),
        Value::Integer(number) => write!(out, "{number}"),
        Value::Float(number) => write!(out, "{number}"),
        Value::Bool(flag) => write!(out, "{flag}"),
        Value::Date(_) => Ok(serde_json::to_writer(out, &found.written)?),
        Value::Map(map) => write_map(out, map),
        Value::Array(items) => {
            out.write_all(b"[")?;
            for (at, item) in items.iter().enumerate() {
                out.write_all(if at == 0 { b"" } else { b"," })?;
                write_value(out, item)?;
            }
            out.write_all(b"]")
        }
    }
}
