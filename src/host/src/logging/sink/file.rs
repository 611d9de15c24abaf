//! File as sink of the log. It can be a regular file, a named pipe or a device.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gnatsd_core::quote::Quoted;
use jiff::Zoned;

use super::super::line::{Line, Severity};
use super::line_end::LineEnd;
use super::rotation::{backup_path, backups, directory};
use super::{Written, wait_writable};
use crate::files;
use crate::text::error_text;

/// Permissions for new log files, before the umask is applied. Matches nats-server 2.x.
const FILE_MODE: u32 = 0o640;

/// Open log file.
#[derive(Debug)]
pub(in super::super) struct LogFile {
    path: PathBuf,
    file: File,
    /// Size in bytes at which the file is rotated. `None` means no limit.
    size_limit: Option<u64>,
    /// File size in bytes that triggers the next rotation attempt. Raised after each failed
    /// attempt.
    rotation_size: u64,
    /// Maximum number of log files to keep, including the current one. 0 means no limit.
    files_max: usize,
    /// Size of the file in bytes.
    size: u64,
    end: LineEnd,
}

impl LogFile {
    /// Opens a log file, creating it if necessary.
    ///
    /// # Errors
    ///
    /// Returns the same error message as gnatsd 1.2.0.
    pub(super) fn open(path: &Path, size_limit: u64, files_max: usize) -> Result<Self, String> {
        let (file, size) = open_file(path).map_err(|error| {
            format!(
                "error opening file: open {}: {}",
                path.display(),
                error_text(&error)
            )
        })?;
        Ok(LogFile {
            path: path.to_owned(),
            file,
            size_limit: (size_limit > 0).then_some(size_limit),
            rotation_size: size_limit,
            files_max,
            size,
            end: LineEnd::default(),
        })
    }

    /// Appends lines to the log file. Once the size limit is reached, the remaining lines are left
    /// for the next file.
    pub(super) fn write(&mut self, lines: &[u8]) -> Written {
        let part = self.part_for_this_file(lines);
        let written = self.end.write(part, |bytes| self.file.write(bytes));
        if let Written::Bytes(count) = written {
            self.size += count as u64;
        }
        written
    }

    /// Returns the prefix of `lines` that belongs in the current file. It ends with the line that
    /// crosses the size limit.
    fn part_for_this_file<'a>(&self, lines: &'a [u8]) -> &'a [u8] {
        if self.size_limit.is_none() {
            return lines;
        }
        let room = self.rotation_size.saturating_sub(self.size);
        let room = usize::try_from(room).unwrap_or(usize::MAX);
        let behind = lines.get(room..).unwrap_or_default();
        let end = behind.iter().position(|&byte| byte == b'\n');
        end.map_or(lines, |end| &lines[..=room + end])
    }

    /// Waits up to `limit` for the log file to become writable, in case it is a full pipe.
    pub(super) fn wait(&self, limit: Duration) {
        wait_writable(&self.file, limit);
    }

    /// Reopens the log file, keeping the old one on failure. Returns a log line describing the
    /// outcome.
    pub(super) fn reopen(&mut self) -> Vec<Line> {
        let line = match open_file(&self.path) {
            Ok(opened) => {
                self.start_file(opened);
                Line::note(Severity::Info, format_args!("File log re-opened"))
            }
            Err(error) => {
                // The writer begins again with this line.
                self.end.tear();
                let text = format_args!(
                    "Unable to re-open log file {} ({}), the old file stays in use",
                    quoted(&self.path),
                    error_text(&error)
                );
                Line::note(Severity::Error, text)
            }
        };
        vec![line]
    }

    fn start_file(&mut self, (file, size): (File, u64)) {
        self.file = file;
        self.size = size;
        self.rotation_size = self.size_limit.unwrap_or_default();
        self.end = LineEnd::default();
    }

    /// Rotates the log file if it has exceeded its size limit. Returns log lines describing the
    /// outcome.
    pub(super) fn rotate_if_full(&mut self) -> Vec<Line> {
        if self.size_limit.is_none() || self.size <= self.rotation_size || self.end.is_open() {
            return Vec::new();
        }
        // Another program may have emptied the file, and a pipe or device must not be renamed.
        match self.file.metadata() {
            Ok(metadata) if metadata.is_file() => self.size = metadata.len(),
            _ => self.size = 0,
        }
        if self.size <= self.rotation_size {
            return Vec::new();
        }
        match self.rotate() {
            Ok(backup) => {
                let backup = quoted(&backup);
                let text = format_args!("Rotated log, backup saved as {backup}");
                let mut lines = vec![Line::note(Severity::Info, text)];
                self.remove_old_files(&mut lines);
                lines
            }
            Err(error) => {
                self.rotation_size = self.size.saturating_mul(2);
                let text = format_args!(
                    "Unable to rotate the log file ({}), will attempt next rotation at size {}",
                    error_text(&error),
                    self.rotation_size
                );
                vec![Line::note(Severity::Error, text)]
            }
        }
    }

    /// Renames the file and creates a new one. If that fails, the old file keeps its name.
    fn rotate(&mut self) -> io::Result<PathBuf> {
        let backup = backup_path(&self.path, &Zoned::now());
        fs::rename(&self.path, &backup)?;
        match open_file(&self.path) {
            Ok(opened) => self.start_file(opened),
            Err(error) => {
                fs::rename(&backup, &self.path)?;
                return Err(error);
            }
        }
        Ok(backup)
    }

    /// Removes the oldest backups until at most `files_max` files are left.
    fn remove_old_files(&self, lines: &mut Vec<Line>) {
        if self.files_max == 0 {
            return;
        }
        let names = match backups(&self.path) {
            Ok(names) => names,
            Err(error) => {
                let text = format_args!(
                    "Unable to read directory {} for log purge ({}), will attempt next rotation",
                    quoted(directory(&self.path)),
                    error_text(&error)
                );
                lines.push(Line::note(Severity::Error, text));
                return;
            }
        };
        let surplus = names.len().saturating_sub(self.files_max - 1);
        for name in &names[..surplus] {
            let shown = quoted(Path::new(name));
            match fs::remove_file(directory(&self.path).join(name)) {
                Ok(()) => {
                    let text = format_args!("Purged log file {shown}");
                    lines.push(Line::note(Severity::Info, text));
                }
                Err(error) => {
                    let text = format_args!(
                        "Unable to remove backup log file {shown} ({}), will attempt next rotation",
                        error_text(&error)
                    );
                    lines.push(Line::note(Severity::Error, text));
                    return;
                }
            }
        }
    }
}

/// Quotes a path the way Go does.
fn quoted(path: &Path) -> String {
    Quoted(path.as_os_str().as_encoded_bytes()).to_string()
}

/// Opens a log file for appending, and returns it with its size in bytes.
fn open_file(path: &Path) -> io::Result<(File, u64)> {
    let file = files::append(path, FILE_MODE)?;
    let size = file.metadata()?.len();
    Ok((file, size))
}
