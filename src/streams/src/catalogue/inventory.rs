//! What a member finds in its store at a start.

use std::io;

use super::entry::{Entry, Stage};
use super::messages::Consent;
use crate::api::Storage;
use crate::files::{
    self, CATALOGUE_ACCOUNT, ConsumerDefinition, Directory, StreamDefinition, Trust,
};
use crate::go_format::GoStream;
use crate::go_format::{GoStore, Takings};
use crate::interface::{Disk, LACKS_KEY, Member};

/// A directory with the definition of its stream, and with the consumers of an imported stream in
/// memory.
type Defined = (Directory, StreamDefinition, Vec<ConsumerDefinition>);

/// The directories of a member. None is loaded before the catalogue assigns it.
#[derive(Default)]
pub(crate) struct Inventory {
    /// Id of the catalogue, or 0 without one.
    pub(crate) cluster: u64,
    /// The streams and replicas.
    pub(crate) directories: Vec<Directory>,
    /// The directories whose journals are readable, each with the definition of its stream.
    defined: Vec<Defined>,
    /// The rescue that a crash has interrupted.
    pub(crate) consent: Option<Consent>,
    /// Whether a stop record of this member may be in the catalogue.
    pub(crate) has_stop_mark: bool,
    pub(crate) go_store: GoStore,
    takings: Takings,
}

impl Inventory {
    /// Adds the replicas to the other `streams` of a store. `system` is the system account. This
    /// blocks.
    ///
    /// # Errors
    /// The server must run without streams. The message names the remedy.
    pub(crate) fn take(
        disk: &dyn Disk,
        member: &str,
        system: &str,
        streams: Vec<Directory>,
    ) -> io::Result<Self> {
        let mut directories = files::replica::find(disk)?;
        let catalogues = Vec::from_iter(directories.extract_if(.., |it| it.is_catalogue()));
        let cluster = catalogues.first().map_or(0, Directory::id);
        let own = Directory::of_replica(CATALOGUE_ACCOUNT, member, cluster);
        if let Some(other) = catalogues.iter().find(|it| it.path() != own.path()) {
            return Err(io::Error::other(format!(
                "the store has {}, which belongs to another member or cluster. Use the server_name \
                 {}, or another store_dir",
                other.path(),
                other.names().1
            )));
        }
        let takings = Takings::read(disk)?;
        let go_store = takings.find(disk, system)?;
        if let Some(path) = go_store.uncompared.as_ref().filter(|_| cluster != 0) {
            return Err(io::Error::other(format!(
                "nats-server has written {path:?} after the cluster was founded. To keep the \
                 streams of gnatsd, move the files of nats-server out of the store. To import \
                 those, stop all members, and move \"streams-gnatsd\" out of each store"
            )));
        }
        let is_locked = |it: &GoStream| it.is_locked(disk);
        // The cluster would be founded without these streams, and a later key could not undo that.
        if cluster == 0 && !go_store.streams.is_empty() && go_store.streams.iter().all(is_locked) {
            let text = "nats-server has encrypted this store, and jetstream has no key";
            return Err(io::Error::new(LACKS_KEY, text));
        }
        // Of two directories with one id, the later one counts.
        directories.splice(..0, streams);
        let defined = directories
            .iter()
            .filter_map(|it| {
                let found = files::open(disk, it, Trust::AsTheyAre).ok()?;
                let is_in_memory = found.definition.config.storage == Storage::Memory;
                let consumers = (is_in_memory && !it.is_replica()).then_some(found.consumers);
                Some((it.clone(), found.definition, consumers.unwrap_or_default()))
            })
            .collect();
        Ok(Self {
            cluster,
            directories,
            defined,
            go_store,
            takings,
            consent: files::rescue::read(disk, files::rescue::CONSENT)?,
            has_stop_mark: files::rescue::read(disk, files::rescue::STOP_MARK)?.unwrap_or(false),
        })
    }

    /// Returns the entries with which a catalogue would adopt the streams. A flag marks those that
    /// no catalogue has had yet.
    pub(crate) fn take_offers(&mut self, member: &Member) -> Vec<(bool, Entry)> {
        let offer = |(directory, definition, consumers): Defined| {
            let is_new = definition.revision.is_none();
            let mut entry = Entry::new(
                directory.id(),
                definition,
                Stage::Live,
                vec![member.clone()],
            );
            for it in consumers {
                let json = String::from_utf8_lossy(&it.encode()).into();
                entry.offered_consumers.insert(it.config.name.into(), json);
            }
            entry.has_group = directory.is_replica();
            entry.is_moving = entry.has_group;
            if let Some(import) = self
                .takings
                .imports
                .remove(&entry.id)
                .filter(|_| is_new && !entry.has_group)
            {
                entry.doubt = import.doubt;
                if entry.doubt.is_none() {
                    entry.spread_import(&import.holders);
                }
            }
            (is_new, entry)
        };
        self.defined.drain(..).map(offer).collect()
    }
}
