//! Options of the streams that this server stores.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use gnatsd_core::auth::StoreKeys;
use gnatsd_core::stream_limits::{AccountLimits, Durability, ServerLimits};

use super::default_store::{DefaultStore, is_writable};

/// Level of the JetStream API that the server announces.
pub const JETSTREAM_API_LEVEL: u8 = 4;

/// Reason why a server cannot serve the JetStream that its configuration enables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnservedStreams {
    /// The server is in a cluster, and lacks the name with this key.
    Nameless(&'static str),
    /// The server is in a cluster, and has started without JetStream.
    NeedsRestart,
    /// The server is in a cluster, and could not open its store at the start.
    NoStore,
    /// The configuration asks for files that are encrypted with the key of a TPM.
    Encrypted,
}

/// Options of JetStream. Its domain and the accounts that have it are part of the accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JetStreamOptions {
    /// Configured store directory.
    pub store_dir: Option<PathBuf>,
    /// The keys, if the store is encrypted.
    pub keys: Option<StoreKeys>,
    /// Limit for all streams in memory, in bytes. `None` derives it from the memory.
    pub max_memory: Option<u64>,
    /// Limit for all streams in files, in bytes. `None` derives it from the free space.
    pub max_storage: Option<u64>,
    /// What an answer waits for.
    pub durability: Durability,
    /// Whether unknown fields of requests are refused.
    pub is_strict: bool,
    /// Limits for each stream and consumer.
    pub limits: ServerLimits,
    /// Limits of the accounts that have some.
    pub accounts: BTreeMap<Arc<str>, AccountLimits>,
    /// The `server_name` if the server is in a cluster.
    pub member: Option<String>,
    /// Start of the tags in which the holders of a stream must differ, or an empty string.
    pub unique_tag: String,
    /// Most replicated streams on this member.
    pub max_ha_assets: Option<u64>,
    /// Whether a reload has disabled the JetStream of a member, which runs until the server stops.
    pub ends_at_restart: bool,
}

impl Default for JetStreamOptions {
    fn default() -> Self {
        JetStreamOptions {
            store_dir: None,
            keys: None,
            max_memory: None,
            max_storage: None,
            durability: Durability::Always,
            is_strict: true,
            limits: ServerLimits::default(),
            accounts: BTreeMap::new(),
            member: None,
            unique_tag: String::new(),
            max_ha_assets: None,
            ends_at_restart: false,
        }
    }
}

impl JetStreamOptions {
    /// Returns the choice of the store directory, or `None` if one is configured.
    pub fn default_store(&self) -> Option<DefaultStore> {
        let is_unset = (self.store_dir.as_ref()).is_none_or(|it| it.as_os_str().is_empty());
        is_unset.then(|| DefaultStore::of(self.member.as_deref()))
    }

    /// Returns the store directory.
    pub fn directory(&self) -> PathBuf {
        match self.default_store() {
            Some(chosen) => chosen.directory,
            None => self.store_dir.clone().unwrap_or_default(),
        }
    }

    /// Returns a warning if this user cannot create the store directory. It changes no file.
    pub(crate) fn directory_warning(&self) -> Option<String> {
        let directory = std::path::absolute(self.directory()).ok()?;
        let inner = directory.join("jetstream");
        let existing = inner.ancestors().find(|it| it.symlink_metadata().is_ok())?;
        // An existing store is in a directory below these, and needs no rights for them.
        let lists = [&directory, &inner].map(|it| it.read_dir().into_iter().flatten());
        let mut below = lists.into_iter().flatten().flatten();
        if is_writable(existing) || below.any(|entry| is_writable(&entry.path())) {
            return None;
        }
        let fault = match existing.is_dir() {
            true => "this user cannot write to",
            false => "there is no directory at",
        };
        Some(format!(
            "the store in store_dir {directory:?} cannot be created: {fault} {existing:?}"
        ))
    }
}
