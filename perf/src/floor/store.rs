//! The least that a stream must do: one thread reads a message, writes it to a prepared file, syncs
//! that if the configuration says so, and answers.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::Result;

/// Bytes of zeros in a new file. A sync within them need not change the file's length.
const PREPARED_BYTES: u64 = 16 << 20;

/// One page of zeros. Larger writes create larger pages in the cache, which slow small syncs down.
const ZEROS: [u8; 4096] = [0; 4096];

/// One file with the `PUB` operations as they have arrived.
pub(super) struct Store {
    file: File,
    is_synced: bool,
    /// Offset of the next message.
    end: u64,
    messages: u64,
    answers: Vec<u8>,
}

/// Returns the first line of a complete operation, and the length of that operation. The payloads
/// of the load generator have no line ends.
fn next_operation(input: &[u8]) -> Option<(&str, usize)> {
    let mut ends = (1..=input.len()).filter(|end| input[end - 1] == b'\n');
    let line = str::from_utf8(&input[..ends.next()?]).ok()?;
    let length = if line.starts_with("PUB ") {
        ends.next()?
    } else {
        line.len()
    };
    Some((line, length))
}

impl Store {
    /// Opens the store that a configuration of `perf compare` names.
    pub(super) fn open(config: &str) -> Result<Self> {
        let value = |key| config.split_once(key)?.1.split('"').nth(1);
        let folder = value("store_dir").ok_or("the configuration has no store_dir")?;
        fs::create_dir_all(folder)?;
        let path = Path::new(folder).join("floor");
        if !path.exists() {
            let mut file = File::create(&path)?;
            for _ in (0..PREPARED_BYTES).step_by(ZEROS.len()) {
                file.write_all(&ZEROS)?;
            }
            file.sync_all()?;
        }
        let mut store = Store {
            file: File::options().write(true).open(&path)?,
            is_synced: value("sync_interval") == Some("always"),
            end: 0,
            messages: 0,
            answers: Vec::new(),
        };
        let stored = fs::read(&path)?;
        while stored.get(store.end as usize) != Some(&0)
            && let Some((_, length)) = next_operation(&stored[store.end as usize..])
        {
            store.end += length as u64;
            store.messages += 1;
        }
        Ok(store)
    }

    /// Handles and removes the complete operations in `input`, and returns their answers. Each
    /// request of the API gets the state of the stream.
    pub(super) fn handle(&mut self, input: &mut Vec<u8>) -> Result<&[u8]> {
        self.answers.clear();
        while let Some((line, length)) = next_operation(input) {
            let mut words = line.split_ascii_whitespace();
            match [words.next(), words.next(), words.next()] {
                [Some("PING"), ..] => self.answers.extend_from_slice(b"PONG\r\n"),
                [Some("PUB"), Some(subject), Some(reply)] => {
                    let body = if subject.starts_with("$JS.API.") {
                        format!(
                            r#"{{"state":{{"messages":{0},"last_seq":{0}}}}}"#,
                            self.messages
                        )
                    } else {
                        self.append(&input[..length])?;
                        format!(r#"{{"stream":"S","seq":{}}}"#, self.messages)
                    };
                    write!(self.answers, "MSG {reply} 1 {}\r\n{body}\r\n", body.len())?;
                }
                _ => {}
            }
            input.drain(..length);
        }
        Ok(&self.answers)
    }

    fn append(&mut self, operation: &[u8]) -> Result<()> {
        self.file.write_all_at(operation, self.end)?;
        if self.is_synced {
            self.file.sync_data()?;
        }
        self.end += operation.len() as u64;
        self.messages += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_message_is_stored_and_outlasts_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let config = format!("store_dir: {:?}", folder.path());
        for sequence in 1..=2 {
            let mut store = Store::open(&config).unwrap();
            let mut input = b"PING\r\nPUB s.a to 2\r\nx".to_vec();
            assert_eq!(store.handle(&mut input).unwrap(), b"PONG\r\n");
            input.extend_from_slice(b"x\r\n");
            let answer = format!("MSG to 1 22\r\n{{\"stream\":\"S\",\"seq\":{sequence}}}\r\n");
            assert_eq!(store.handle(&mut input).unwrap(), answer.as_bytes());
        }
    }
}
