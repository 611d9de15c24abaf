//! One stream in the store of a nats-server, whose files are only read.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use super::progress::ImportProgress;
use super::record::{Entry, ImportRecord, RecordFile, stamp};
use crate::api::{ApiError, SECOND, Storage, StreamConfig, is_valid_name, is_valid_pattern};
use crate::files::{Directory, SizeEstimate, StreamDefinition};
use crate::format::NUMBER_MAX;
use crate::go_format::block::{BLOCK_BYTES_MAX, COMPRESSED};
use crate::go_format::build::build;
use crate::go_format::content::{ConsumerGroups, Content, SavedConsumer, Sink};
use crate::go_format::input::{Input, invalid};
use crate::go_format::survey::{Origin, Survey};
use crate::go_format::tree::{Visitor, list, walk_directory};
use crate::interface::{Disk, Nanos};

/// Directory of nats-server, below the store directory.
pub(in crate::go_format) const GO_ROOT: &str = "jetstream";

/// Room for the directory, the journal and the import record of a stream, in bytes.
pub(in crate::go_format) const STREAM_BYTES: u64 = 32 << 10;

/// Checks a configuration of nats-server without its harmless parts. Returns warnings about those.
pub(in crate::go_format) fn check_stored(
    config: &mut StreamConfig,
) -> io::Result<Vec<&'static str>> {
    let warnings = config.drop_harmless_parts();
    let reason = match config.check(false, &Default::default(), &Default::default(), |_| None) {
        Ok(()) => return Ok(warnings),
        // The error for clients does not name this setting.
        Err(_) if !config.subjects.iter().all(is_valid_pattern) => {
            "one of its subjects is too long, or has a control character".to_owned()
        }
        Err(error) => error.to_string(),
    };
    Err(invalid(format!(
        "a setting must first be changed on nats-server: {reason}"
    )))
}

/// A stream in the store of nats-server.
#[derive(Clone, Debug)]
pub(crate) struct GoStream {
    pub(crate) account: String,
    pub(crate) name: String,
}

/// How a stream compares with its import record.
#[derive(PartialEq, Eq)]
pub(in crate::go_format) enum Status {
    /// The stream has no import record.
    New,
    Unchanged,
    Changed,
}

/// A stream after the first pass over its files.
pub(in crate::go_format) struct Reader<'a> {
    disk: &'a dyn Disk,
    path: String,
    stamp: String,
    survey: Survey,
    definition: StreamDefinition,
    /// The warnings about the configuration.
    warnings: Vec<&'static str>,
}

impl Reader<'_> {
    pub(in crate::go_format) fn definition(&self) -> &StreamDefinition {
        &self.definition
    }

    /// Returns the consumers with their progress, wherever the messages end.
    pub(in crate::go_format) fn consumers(
        &self,
        groups: &ConsumerGroups,
    ) -> io::Result<BTreeMap<String, SavedConsumer>> {
        let mut content = Content {
            last_sequence: NUMBER_MAX,
            ..Content::default()
        };
        self.survey
            .add_consumers(&self.definition.config, groups, &mut content)?;
        Ok(content.consumers)
    }

    /// Checks that a single server can have the stream beside the `others` of its account.
    pub(in crate::go_format) fn check_for_single_server(
        &self,
        others: &[StreamConfig],
    ) -> io::Result<()> {
        let config = &self.definition.config;
        if config.num_replicas > 1 {
            return Err(invalid(format!(
                "{}. Use the configuration of a member, or first set num_replicas to 1",
                ApiError::REPLICAS_NOT_SUPPORTED
            )));
        }
        config.check_overlap(others).map_err(invalid)
    }

    /// See [`Survey::has_current_index`].
    pub(in crate::go_format) fn is_clean(&self) -> bool {
        self.survey.has_current_index()
    }

    /// Returns the time since which the configuration is unchanged, if that is known.
    pub(in crate::go_format) fn configured_at(&self) -> Option<Nanos> {
        self.survey.configured_at()
    }

    /// Reads the messages of the stream, and passes them to `sink`.
    pub(in crate::go_format) fn read(&self, sink: Sink) -> io::Result<(Content, ImportRecord)> {
        let config = &self.definition.config;
        let walk = |visit: Visitor| walk_directory(self.disk, &self.path, visit);
        let mut times = 0_i64;
        let mut content = self.survey.copy(config, &walk, &mut |record| {
            times = times.wrapping_add(record.time);
            sink(record)
        })?;
        let warnings = self.warnings.iter().map(|it| (*it).to_owned());
        content.warnings.extend(warnings);
        let is_exact = self.survey.has_current_index();
        let import_record =
            ImportRecord::new(self.stamp.clone(), config, &content, times, is_exact);
        Ok((content, import_record))
    }
}

impl GoStream {
    /// Returns all streams of nats-server that have a valid name.
    pub(in crate::go_format) fn find(disk: &dyn Disk) -> io::Result<Vec<Self>> {
        let mut streams = Self::find_all(disk)?;
        for Self { account, name } in streams.extract_if(.., |it| !is_valid_name(&it.name)) {
            log::warn!(
                "Import leaves out the stream {name:?} of {account:?}, whose name is invalid"
            );
        }
        Ok(streams)
    }

    /// Returns all streams of nats-server.
    pub(in crate::go_format) fn find_all(disk: &dyn Disk) -> io::Result<Vec<Self>> {
        let names = |path: &str| {
            list(disk, path)
                .map_err(|error| io::Error::new(error.kind(), format!("{path:?}: {error}")))
        };
        let mut streams = Vec::new();
        // The top of a file system has this directory, which only root can read.
        for account in names(GO_ROOT)?
            .into_iter()
            .filter(|name| name != "lost+found")
        {
            for name in names(&format!("{GO_ROOT}/{account}/streams"))? {
                // nats-server puts a dot before the name of a stream that it deletes.
                if !name.contains('.') {
                    let account = account.clone();
                    streams.push(Self { account, name });
                }
            }
        }
        Ok(streams)
    }

    /// Returns the *key*, which names the stream on all volumes of a cluster.
    pub(in crate::go_format) fn key(&self) -> String {
        format!("{}/{}", self.account, self.name)
    }

    pub(in crate::go_format) fn of_key(key: &str) -> Self {
        let (account, name) = key.rsplit_once('/').unwrap_or_default();
        Self {
            account: account.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns whether the stream is encrypted with a key that the disk lacks.
    pub(crate) fn is_locked(&self, disk: &dyn Disk) -> bool {
        let names = disk.list(&self.path());
        names.is_ok_and(|names| names.iter().any(|it| it == "meta.key"))
    }

    pub(in crate::go_format) fn path(&self) -> String {
        format!("{GO_ROOT}/{}/streams/{}", self.account, self.name)
    }

    pub(crate) fn record_file(&self) -> RecordFile {
        RecordFile::new(&self.path())
    }

    /// Runs the first pass over the files.
    pub(in crate::go_format) fn open<'a>(&self, disk: &'a dyn Disk) -> io::Result<Reader<'a>> {
        let path = self.path();
        let stamp = stamp(disk, &path)?;
        let walk = |visit: Visitor| walk_directory(disk, &path, visit);
        let mut survey = Survey::new(&self.name, Origin::Store, &walk)?;
        let (mut config, created) = survey.config()?;
        // A copied file is usually younger. One that is older than its stream has lost its time.
        let written = disk.written_at(&format!("{path}/meta.inf"));
        survey.set_configured_at(written.filter(|it| *it > created.saturating_sub(2 * SECOND)));
        config.storage = Storage::File;
        let warnings = check_stored(&mut config)?;

        let definition = StreamDefinition {
            account: self.account.clone(),
            created,
            config,
            ..StreamDefinition::default()
        };
        Ok(Reader {
            disk,
            path,
            stamp,
            survey,
            definition,
            warnings,
        })
    }

    /// Passes the messages of a stream that has been readable before to a `sink`.
    pub(in crate::go_format) fn read_messages(
        &self,
        disk: &dyn Disk,
        progress: &ImportProgress,
        sink: Sink,
    ) -> io::Result<()> {
        let result = self.open(disk).and_then(|reader| {
            reader.read(&mut |record| {
                progress.add(&record);
                sink(record)
            })
        });
        let explain = |error| format!("it cannot read {:?}: {error}", self.path());
        result.map(drop).map_err(|it| io::Error::other(explain(it)))
    }

    /// Returns whether the directory still has the definition of a stream.
    pub(in crate::go_format) fn is_defined(&self, disk: &dyn Disk) -> io::Result<bool> {
        Ok(list(disk, &self.path())?
            .iter()
            .any(|name| name == "meta.inf"))
    }

    /// Returns whether the directory has neither a definition nor blocks.
    pub(in crate::go_format) fn is_remnant(&self, disk: &dyn Disk) -> io::Result<bool> {
        Ok(!self.is_defined(disk)? && list(disk, &format!("{}/msgs", self.path()))?.is_empty())
    }

    /// Compares the stream with its import record.
    pub(in crate::go_format) fn status(&self, disk: &dyn Disk) -> io::Result<Status> {
        let file = self.record_file();
        let import_record = match file.read(disk)? {
            Entry::Missing => return Ok(Status::New),
            Entry::Imported(import_record) if self.is_defined(disk)? => import_record,
            Entry::Imported(_) | Entry::Final => return Ok(Status::Unchanged),
        };
        // The error of a device says nothing about a change.
        if self.is_locked(disk) {
            return Ok(Status::Changed);
        } else if stamp(disk, &self.path())? == import_record.stamp {
            return Ok(Status::Unchanged);
        }
        let compare = || {
            log::info!("Comparing {:?} with what was imported", self.path());
            let (_, current) = self.open(disk)?.read(&mut |_| Ok(()))?;
            if !import_record.covers(&current) {
                return Ok(Status::Changed);
            }
            // After an error, the next start only has to compare again.
            let _ = file.write(disk, &current);
            io::Result::Ok(Status::Unchanged)
        };
        match compare() {
            Err(error) if error.kind() == ErrorKind::InvalidData => Ok(Status::Changed),
            status => status,
        }
    }

    /// Returns a size in bytes that the copy does not exceed. This does not read the messages.
    pub(in crate::go_format) fn bytes_max(&self, disk: &dyn Disk) -> io::Result<u64> {
        let mut bytes = STREAM_BYTES;
        walk_directory(disk, &self.path(), &mut |_, file, length| {
            let is_compressed = file.array().is_ok_and(|head| head == COMPRESSED);
            let plain = if is_compressed {
                BLOCK_BYTES_MAX
            } else {
                length
            };
            // An index repeats the subjects, and a journal has everything twice.
            bytes = bytes.saturating_add(plain.saturating_mul(4));
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Reads all messages, and returns about the size of the copy in bytes.
    pub(in crate::go_format) fn measure(&self, disk: &dyn Disk) -> io::Result<u64> {
        let reader = self.open(disk)?;
        let mut estimate = SizeEstimate::new(reader.definition.config.compression);
        reader.read(&mut |record| estimate.add_message(record))?;
        Ok(STREAM_BYTES + estimate.total()?)
    }

    /// Copies the stream to a single server, and prepares its import record. `others` are the
    /// streams that its account had before this start.
    pub(in crate::go_format) fn import(
        &self,
        disk: &dyn Disk,
        id: u64,
        others: &[StreamConfig],
        progress: &ImportProgress,
    ) -> io::Result<Directory> {
        let reader = self.open(disk)?;
        reader.check_for_single_server(others)?;
        let directory = Directory::new(&self.account, &self.name, id);
        let content = self.copy(&reader, &directory, &mut |record| {
            progress.add(&record);
            Ok(())
        })?;
        let path = &reader.path;
        for warning in &content.warnings {
            log::warn!("Import of {path:?}: {warning}");
        }
        log::info!("Imported {path:?} with {} messages", content.copied.count());
        Ok(directory)
    }

    /// Writes the stream into a `directory`, and prepares its import record. `observe` gets each
    /// message.
    pub(in crate::go_format) fn copy(
        &self,
        reader: &Reader,
        directory: &Directory,
        observe: Sink,
    ) -> io::Result<Content> {
        let disk = reader.disk;
        build(disk, directory, &reader.definition, |sink| {
            let (mut content, import_record) = reader.read(&mut |record| {
                observe(record)?;
                sink(record)
            })?;
            content
                .consumers
                .retain(|_, it| !it.definition.config.mem_storage);
            self.record_file().prepare(disk, &import_record)?;
            Ok(content)
        })
        .inspect_err(|_| self.record_file().withdraw(disk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_without_an_effect_keep_no_stream_offline() {
        let json = r#"{"name": "S", "republish": {"src": "a", "dest": ""},
            "sources": [{"name": "O"}, {"name": "O"}], "placement": {"preferred": "n1"}}"#;
        let mut config = serde_json::from_str(json).unwrap();
        assert!(check_stored(&mut config).unwrap().is_empty());
        assert!(config.republish.is_none() && config.sources.len() == 1);
    }

    #[test]
    fn harmless_settings_are_turned_off_with_a_warning() {
        let json = r#"{"name": "S", "allow_batched": true, "template_owner": "T"}"#;
        let mut config = serde_json::from_str(json).unwrap();
        assert_eq!(check_stored(&mut config).unwrap().len(), 1);
        assert!(config.allow_batched && config.template_owner.is_empty());
    }
}
