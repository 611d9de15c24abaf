//! The rounds of a history, each with a fault and the recovery from it.

use gnatsd_streams::interface::Disk;
use gnatsd_streams::simulated::Fault;

use super::trials::sequences_in;
use super::world::{PAYLOAD_MARK, World};
use crate::keys;
use crate::server::{MILLISECOND, SECOND};

/// Returns the name of the stream that a file or directory belongs to.
pub(super) fn stream_of(path: &str) -> Option<&str> {
    path.split('/').nth(1)?.split('.').nth(1)
}

/// Returns whether a file is a segment that starts with a dictionary.
pub(crate) fn is_packed(file: &[u8]) -> bool {
    file.starts_with(b"GNATSSEG") && file.get(16 + 27) == Some(&1)
}

impl World<'_> {
    /// Sends requests while the server works at a random pace.
    fn traffic(&mut self) {
        self.server.shuffle_speeds();
        let turns_max = self.random.pick(&[1, 4, 12, 30]);
        for _ in 0..self.random.below(30) {
            if self.needs_restart || !self.server.is_alive() {
                break;
            }
            self.request();
            if self.random.chance(5) {
                self.server
                    .skip(self.random.pick(&[1, 101, 1001]) * MILLISECOND);
            }
            for _ in 0..self.random.below(turns_max) {
                self.server.turn();
            }
            self.collect();
        }
    }

    fn random_rest(&mut self) {
        let duration = self.random.pick(&[0, 0, 110, 1100, 2500]);
        self.rest(duration * MILLISECOND);
    }

    pub(super) fn round(&mut self) {
        let (kind, disk) = (self.random.below(100), self.server.disk());
        let errors = disk.counts().errors;
        match kind {
            0..20 => disk.plan(Fault::Kill, self.random.below(40)),
            20..26 => disk.plan(Fault::Write, self.random.below(20)),
            26..32 => disk.plan(Fault::Sync, self.random.below(12)),
            32..34 => disk.plan(Fault::Read, self.random.below(4)),
            34..40 => disk.set_capacity(Some(disk.used_bytes() + self.random.below(3000))),
            40..46 => self.damage(),
            58..66 => self.try_on_a_copy(),
            _ => {}
        }
        self.traffic();
        if (46..58).contains(&kind) || (kind < 40 && self.random.chance(15)) {
            return self.restart();
        }
        if kind < 40 || self.random.chance(40) {
            self.random_rest();
        }
        self.server.disk().revive();
        if self.needs_restart || !self.server.is_alive() {
            self.restart();
        } else if self.server.disk().counts().errors > errors {
            self.recover(kind >= 34);
        } else {
            self.server.disk().set_capacity(None);
            if self.random.chance(20) {
                self.audit(false);
            }
        }
    }

    /// Checks how the server goes on after an error of the disk.
    fn recover(&mut self, was_full: bool) {
        self.count(if was_full {
            "full disks"
        } else {
            "disk errors"
        });
        if was_full {
            self.count_packed("full disks with packed segments");
        }
        self.server.disk().set_capacity(None);
        self.rest(3 * SECOND);
        let failed_syncs = self.failed_syncs();
        let has_failed = self.server.report().failed_streams > 0;
        assert!(
            !(was_full && has_failed),
            "a full disk has stopped a stream"
        );
        for name in self.stream_names() {
            let rules = self.streams[&name].rules();
            if rules.origin.is_some() || rules.is_in_memory {
                continue;
            }
            // A temporary file is dropped after a failed sync.
            let exists = |path: &str| {
                self.server.disk().list(path).is_ok() || self.server.disk().length(path).is_ok()
            };
            let mut paths = failed_syncs
                .iter()
                .filter(|path| !path.contains(".tmp") && exists(path));
            if paths.any(|path| stream_of(path) == Some(&name)) {
                self.count("failed syncs");
                assert!(!self.probe(&name), "{name} goes on after a failed sync");
            } else {
                assert!(self.probe(&name) || has_failed, "{name} does not resume");
            }
        }
        if has_failed || !failed_syncs.is_empty() {
            self.restart();
        } else if self.random.chance(50) {
            self.audit(false);
        }
    }

    /// Ends the process in a random way, starts it again, and checks all streams.
    pub(super) fn restart(&mut self) {
        let is_clean = self.server.is_alive() && self.random.chance(20) && {
            self.rest(0);
            self.server.stop() && !self.has_disk_errors()
        };
        self.server.kill();
        self.count(if is_clean { "stops" } else { "kills" });
        self.collect();
        let time = if is_clean {
            self.server.now()
        } else {
            self.durable_until
        };
        let mut is_cache_lost = !self.failed_syncs().is_empty();
        loop {
            if self.random.chance(60) {
                self.count("power failures");
                self.server.disk().lose_power();
                is_cache_lost = true;
            }
            // An interrupted start can deliver messages, so the model must know the losses by then.
            for stream in self.streams.values_mut() {
                stream.ledger.doubt_unconfirmed(time);
                if is_cache_lost && self.sync_interval.is_some() {
                    stream.ledger.doubt_all(time);
                    stream.is_ahead_of_origin = true;
                    if stream.rules().origin.is_some() {
                        stream.ledger.allow_repeated_runs();
                    }
                }
            }
            if self.random.chance(75) {
                break;
            }
            self.count("kills during recovery");
            self.server.disk().plan(Fault::Kill, self.random.below(25));
            self.server.start();
            self.server.settle();
            self.server.kill();
            self.collect();
        }
        self.count_packed("restarts with packed segments");
        self.server.skip(self.random.pick(&[0, 0, 0, 4 * SECOND]));
        self.start();
        self.audit(true);
    }

    /// Counts an event for each stream that has a packed segment.
    fn count_packed(&mut self, event: &'static str) {
        let files = keys::plain_files(self.server.disk());
        for name in self.stream_names() {
            let own = || files.iter().filter(|it| stream_of(it.0) == Some(&name));
            if own().any(|(_, file)| is_packed(file)) {
                self.count(event);
                if self.streams[&name].rules().origin.is_some() {
                    self.count("copies in packed segments");
                }
            }
        }
    }

    /// Starts the process on a sound disk.
    fn start(&mut self) {
        self.streams
            .retain(|_, stream| !stream.rules().is_in_memory);
        let readers = self
            .streams
            .values_mut()
            .flat_map(|it| it.readers.values_mut());
        readers.for_each(|reader| reader.open.clear());
        self.server.disk().set_capacity(None);
        self.failed_syncs();
        self.failed_syncs.clear();
        (self.old_errors, self.needs_restart) = (self.server.disk().counts().errors, false);
        self.server.start();
    }

    /// Returns the files and directories whose sync has failed since the last start.
    fn failed_syncs(&mut self) -> Vec<String> {
        self.failed_syncs
            .extend(self.server.disk().take_failed_syncs());
        self.failed_syncs.clone()
    }

    /// Stops the server for a trial on a copy of its disk.
    fn try_on_a_copy(&mut self) {
        self.restart();
        self.server.stop();
        self.collect();
        keys::without_new_keys(|| self.trial());
        self.start();
    }

    /// Changes a byte of a file, or cuts or removes a file, while the server is stopped.
    fn damage(&mut self) {
        self.restart();
        self.server.stop();
        self.collect();
        let mut files = Vec::from_iter(self.server.disk().files());
        files.retain(|(path, content)| stream_of(path).is_some() && !content.is_empty());
        if !files.is_empty() {
            let (path, content) = self.pick_file(files);
            let losses = self.damage_file(&path, content);
            if let Some(stream) = stream_of(&path).and_then(|name| self.streams.get_mut(name))
                && path.ends_with(".seg")
            {
                stream.ledger.allow_losses(losses);
                stream.has_removals = true;
            }
        }
        self.start();
        if self.random.chance(50) {
            self.audit(true);
        }
    }

    /// Returns a random file. Packed segments are rare, so they are preferred.
    pub(super) fn pick_file(&mut self, mut files: Vec<(String, Vec<u8>)>) -> (String, Vec<u8>) {
        if files.iter().any(|(_, file)| is_packed(file)) && self.random.chance(70) {
            files.retain(|(_, file)| is_packed(file));
        }
        files.swap_remove(self.random.index(files.len()))
    }

    /// Returns how many messages the damage may cost. Nothing can replace a cut journal.
    fn damage_file(&mut self, path: &str, mut content: Vec<u8>) -> usize {
        if is_packed(&content) {
            self.count("damaged packed segments");
        }
        let mut offset = self.random.index(content.len());
        if path.ends_with("journal") || self.random.chance(70) {
            // Long runs of zeros are padding.
            if content[offset..].starts_with(&[0; 16]) {
                offset += content[offset..]
                    .iter()
                    .position(|it| *it != 0)
                    .unwrap_or(0);
                offset = (offset + self.random.index(100)).min(content.len() - 1);
            }
            self.count("changed bytes");
            self.server.note(format_args!("{path} at {offset}"));
            content[offset] ^= 1 + self.random.below(255) as u8;
            self.server.disk().put(path, &content);
            return keys::messages_per_byte();
        }
        self.count("cut or removed files");
        self.server.note(format_args!("{path} at {offset}"));
        let disk = self.server.disk();
        let plain = keys::plain_files(disk).remove(path).expect("a file");
        disk.put(path, &content[..offset]);
        if self.random.chance(50) {
            let directory = path.rsplit_once('/').expect("a directory").0;
            disk.remove(path)
                .and_then(|()| disk.sync_directory(directory))
                .expect("a sound disk");
            offset = 0;
        }
        let offset = keys::plain_range(&content, &(offset..offset))
            .start
            .min(plain.len());
        let mut content = plain;
        if is_packed(&content) {
            // The payloads are not visible. A cut in the first dictionary precedes all records.
            return sequences_in(&content, &(offset..usize::MAX), self.server.now()).len();
        }
        content.extend([0; 6]);
        let starts = content[offset..].windows(6);
        1 + starts
            .filter(|it| it[0] == PAYLOAD_MARK || it == b"MaxAge")
            .count()
    }
}
