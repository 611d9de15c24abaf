//! Thread that writes the queued lines to the sink.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::line::Line;
use super::queue::{Command, Entry, Queue};
use super::sink::{Sink, Written};
use super::style::Style;
use crate::text::error_text;

/// Approximate number of bytes that are formatted and written at a time.
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum delay before a reopen or replace command runs while the log sink is stalled.
const COMMAND_DELAY: Duration = Duration::from_millis(50);

/// State of the log thread.
#[derive(Debug)]
pub(super) struct Writer {
    queue: Arc<Queue>,
    sink: Sink,
    style: Style,
    /// Entries taken from the log queue but not yet fully written.
    entries: VecDeque<Entry>,
    /// Output buffer holding the oldest entries as formatted text. Always contains whole lines.
    chunk: Vec<u8>,
    /// Number of bytes in `chunk` that have already been written.
    sent: usize,
    /// Number of lines that could not be written, and the most recent error.
    failed: Option<(u64, String)>,
}

impl Writer {
    pub(super) fn new(queue: Arc<Queue>, sink: Sink, style: Style) -> Self {
        Writer {
            queue,
            sink,
            style,
            entries: VecDeque::new(),
            chunk: Vec::new(),
            sent: 0,
            failed: None,
        }
    }

    /// Runs the log thread's write loop until the process exits.
    pub(super) fn run(mut self) {
        loop {
            if self.entries.is_empty() {
                self.queue.take(&mut self.entries);
            }
            self.step();
        }
    }

    /// Executes the next entry if it is a command, or else makes one attempt to write pending
    /// lines.
    fn step(&mut self) {
        if let Some(Entry::Command(_)) = self.entries.front() {
            if let Some(Entry::Command(command)) = self.entries.pop_front() {
                self.execute(command);
            }
            return;
        }
        if self.chunk.is_empty() {
            self.format_chunk();
        }
        let rest = &self.chunk[self.sent..];
        match self.queue.watch(|| self.sink.write(rest)) {
            Written::Bytes(count) => self.accepted(count),
            Written::Blocked => self.wait_for_sink(),
            Written::Disconnected => self.format_again(),
            Written::Failed(error) => self.give_up_chunk(&error_text(&error)),
        }
    }

    /// Formats pending lines into the output buffer, stopping at the next command or at
    /// [`CHUNK_BYTES`].
    fn format_chunk(&mut self) {
        self.insert_lines(Vec::new());
        for entry in &self.entries {
            let Entry::Line(line) = entry else { break };
            self.style.write(line, &mut self.chunk);
            if self.chunk.len() >= CHUNK_BYTES {
                break;
            }
        }
    }

    /// Clears the output buffer, so that any lines not fully written will be formatted again.
    fn format_again(&mut self) {
        self.chunk.clear();
        self.sent = 0;
    }

    /// Inserts `lines` ahead of all pending entries. If earlier writes failed, a notice with the
    /// number of lost lines follows them.
    fn insert_lines(&mut self, mut lines: Vec<Line>) {
        let failed = self.failed.take();
        lines.extend(failed.map(|(count, reason)| Line::loss(count, &reason)));
        for line in lines.into_iter().rev() {
            self.entries.push_front(Entry::Line(line));
        }
    }

    /// Records that `count` bytes were written, removes the completed lines, and rotates the log
    /// file if needed.
    fn accepted(&mut self, count: usize) {
        let accepted = &self.chunk[self.sent..self.sent + count];
        let lines = count_lines(accepted);
        // Notes about a rotation can be longer than a small limit, and must not cause the next one.
        let has_queued_line = self.entries.iter().take(lines).any(Entry::is_queued_line);
        self.sent += count;
        self.remove_lines(lines);
        if self.sent == self.chunk.len() {
            self.format_again();
        }
        if !has_queued_line {
            return;
        }
        let notes = self.queue.watch(|| self.sink.rotate_if_full());
        if !notes.is_empty() {
            self.format_again();
            self.insert_lines(notes);
        }
    }

    /// Drops the unwritten lines in the output buffer. The loss is reported with the next write.
    fn give_up_chunk(&mut self, reason: &str) {
        let lines = count_lines(&self.chunk[self.sent..]);
        let lost = self.remove_lines(lines);
        self.format_again();
        if lost > 0 {
            self.failed = Some((lost, reason.to_owned()));
        }
    }

    /// Removes the first `count` pending lines. Returns how many lines to report as lost if they
    /// were never written.
    fn remove_lines(&mut self, count: usize) -> u64 {
        let lines = || {
            self.entries
                .iter()
                .take(count)
                .filter_map(|entry| match entry {
                    Entry::Line(line) => Some(line),
                    Entry::Command(_) => None,
                })
        };
        let loss = lines().map(|line| line.loss).sum();
        self.queue.finish(lines());
        self.entries.drain(..count);
        loss
    }

    /// Waits for a stalled log sink. A command that reopens or replaces the sink runs ahead of
    /// the lines queued before it.
    fn wait_for_sink(&mut self) {
        self.queue.mark_stalled();
        self.sink.wait(COMMAND_DELAY);
        self.queue.take_available(&mut self.entries);
        let brings_sink = |entry: &Entry| {
            matches!(
                entry,
                Entry::Command(Command::Reopen | Command::Replace { sink: Some(_), .. })
            )
        };
        let Some(last) = self.entries.iter().rposition(brings_sink) else {
            return;
        };
        let later = self.entries.split_off(last + 1);
        let is_line = |entry: &Entry| matches!(entry, Entry::Line(_));
        let (lines, commands): (VecDeque<_>, VecDeque<_>) =
            self.entries.drain(..).partition(is_line);
        self.entries = lines;
        self.entries.extend(later);
        for command in commands {
            if let Entry::Command(command) = command {
                self.execute(command);
            }
        }
    }

    fn execute(&mut self, command: Command) {
        self.format_again();
        match command {
            Command::Reopen => {
                let notes = self.queue.watch(|| self.sink.reopen());
                self.insert_lines(notes);
            }
            Command::Replace {
                sink,
                has_time,
                is_utc,
            } => {
                if let Some(sink) = sink {
                    self.sink = sink;
                }
                self.style = self.sink.style(has_time, is_utc);
            }
        }
    }
}

/// Counts the complete lines in `text`.
fn count_lines(text: &[u8]) -> usize {
    text.iter().filter(|&&byte| byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::super::line::Severity;
    use super::super::sink::Destination;
    use super::*;

    /// Creates a log writer without spawning its thread.
    fn writer(path: &Path, size_limit: u64, files_max: usize) -> Writer {
        let destination = Destination::File {
            path: path.to_owned(),
            size_limit,
            files_max,
        };
        let sink = Sink::open(&destination).unwrap();
        let style = sink.style(false, false);
        Writer::new(Arc::new(Queue::new()), sink, style)
    }

    /// Logs `lines` and writes out the whole queue.
    fn log(writer: &mut Writer, lines: &[&str]) {
        for line in lines {
            writer.queue.push_line(Severity::Info, (*line).to_owned());
        }
        writer.queue.take_available(&mut writer.entries);
        for _ in 0..100 {
            if writer.entries.is_empty() {
                return;
            }
            writer.step();
        }
        panic!("the writer adds more and more lines: {:?}", writer.entries);
    }

    /// Returns the messages in a log file, one per line.
    fn texts(path: &Path) -> Vec<String> {
        let log = fs::read_to_string(path).unwrap();
        let text = |line: &str| line.split_once("] [").unwrap().1.to_owned();
        log.lines().map(text).collect()
    }

    #[test]
    fn each_line_has_its_own_file_with_the_smallest_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("my.log");
        let mut writer = writer(&path, 1, 3);
        log(&mut writer, &["a", "b", "c", "d"]);
        log(&mut writer, &["e"]);
        let count = fs::read_dir(directory.path()).unwrap().count();
        assert_eq!(count, 3, "files are left");
        let last = texts(&path);
        assert!(last[0].starts_with("INF] Rotated log, backup saved as \""));
        assert!(last[1].starts_with("INF] Purged log file \"my.log.2"));
        assert_eq!(last.len(), 2, "{last:?}");
    }

    #[test]
    fn reopened_file_begins_with_a_line_about_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("my.log");
        let moved = directory.path().join("moved.log");
        let mut writer = writer(&path, 0, 0);
        log(&mut writer, &["a"]);
        fs::rename(&path, &moved).unwrap();
        log(&mut writer, &["b"]);
        writer.failed = Some((2, "no space".to_owned()));
        writer.queue.push_command(Command::Reopen);
        log(&mut writer, &["c"]);
        assert_eq!(texts(&moved), ["INF] a", "INF] b"]);
        let expected = [
            "INF] File log re-opened",
            "WRN] 2 log lines were lost: no space",
            "INF] c",
        ];
        assert_eq!(texts(&path), expected);
    }

    #[test]
    fn old_file_stays_in_use_if_the_new_one_cannot_be_opened() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("my.log");
        let moved = directory.path().join("moved.log");
        let mut writer = writer(&path, 0, 0);
        fs::rename(&path, &moved).unwrap();
        fs::create_dir(&path).unwrap();
        writer.queue.push_command(Command::Reopen);
        log(&mut writer, &["a"]);
        let lines = texts(&moved);
        let (error, rest) = lines.split_first().unwrap();
        assert!(error.starts_with("ERR] Unable to re-open log file"));
        assert!(error.contains("(is a directory)"), "{error}");
        assert_eq!(rest, ["INF] a"]);
    }

    #[test]
    fn lines_that_cannot_be_written_are_reported_later() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("my.log");
        let mut writer = writer(Path::new("/dev/full"), 0, 0);
        log(&mut writer, &["a", "b"]);
        log(&mut writer, &["c"]);
        let sink = Sink::open(&Destination::File {
            path: path.clone(),
            size_limit: 0,
            files_max: 0,
        });
        writer.queue.push_command(Command::Replace {
            sink: Some(sink.unwrap()),
            has_time: false,
            is_utc: false,
        });
        log(&mut writer, &["d"]);
        let report = "WRN] 3 log lines were lost: no space left on device";
        assert_eq!(texts(&path), [report, "INF] d"]);
    }
}
