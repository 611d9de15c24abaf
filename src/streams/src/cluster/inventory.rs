//! What a member finds in its store at a start.

use std::io;

use super::entry::{Entry, Stage};
use crate::files::{self, CATALOGUE_ACCOUNT, Directory, Trust};
use crate::go_format;
use crate::interface::{Disk, Member};

/// The directories of a member. None is loaded before the catalogue assigns it.
#[derive(Default)]
pub(crate) struct Inventory {
    /// Id of the catalogue, or 0 without one.
    pub(crate) cluster: u64,
    /// The streams and replicas.
    pub(crate) directories: Vec<Directory>,
    /// The streams that no catalogue has had yet, with their ids.
    unadopted: Vec<(u64, files::StreamDefinition)>,
}

impl Inventory {
    /// Adds the replicas to the other `streams` of a store. This blocks.
    ///
    /// # Errors
    /// The server must run without streams. The message names the remedy.
    pub(crate) fn take(disk: &dyn Disk, member: &str, streams: Vec<Directory>) -> io::Result<Self> {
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
        } else if cluster == 0 && go_format::has_unimported(disk)? {
            return Err(io::Error::other(
                "the store has streams of nats-server, which a member cannot import. Start it once \
                 without its cluster block, or use another store_dir",
            ));
        }
        let definitions = streams.iter().filter_map(|it| {
            Some((
                it.id(),
                files::open(disk, it, Trust::AsTheyAre).ok()?.definition,
            ))
        });
        let unadopted = definitions.filter(|it| it.1.revision.is_none()).collect();
        directories.extend(streams);
        Ok(Self {
            cluster,
            directories,
            unadopted,
        })
    }

    /// Returns the entries with which the catalogue would adopt the streams of a single server.
    pub(crate) fn take_offers(&mut self, member: &Member) -> Vec<Entry> {
        self.unadopted
            .drain(..)
            .map(|(id, definition)| Entry::new(id, definition, Stage::Live, vec![member.clone()]))
            .collect()
    }
}
