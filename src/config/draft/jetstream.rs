//! Options of JetStream while they are read, and the decision whether the server stores streams.

use std::sync::Arc;

use gnatsd_core::accounts::DEFAULT_SYSTEM_ACCOUNT;
use gnatsd_core::conf::Position;

use crate::config::findings::Findings;
use crate::config::settings::{JetStreamOptions, Options, UnservedStreams};

/// Warning text for JetStream on a member of a cluster.
const IN_CLUSTER: &str = "a member of a cluster stores nothing, so streams, key-value stores and \
    object stores work only through its nats-server members";

/// What the file and the flags say about JetStream.
#[derive(Default)]
pub(in crate::config) struct JetStreamDraft {
    pub(in crate::config) options: JetStreamOptions,
    pub(in crate::config) is_enabled: bool,
    /// The key with its position, or the flag, for warnings.
    pub(in crate::config) origin: String,
    /// Value and position of the domain.
    pub(in crate::config) domain: Option<(String, Position)>,
    /// Whether the file asks for encryption.
    pub(in crate::config) is_encrypted: bool,
    /// Position of `extension_hint: will_extend`.
    pub(in crate::config) extension: Option<Position>,
}

impl JetStreamDraft {
    /// Enables JetStream in `options`, or warns why it stays off.
    pub(in crate::config) fn finish(self, options: &mut Options, findings: &mut Findings) {
        let origin = &self.origin;
        if !self.is_enabled {
            let mut accounts = options.accounts.accounts.iter();
            if let Some(account) = accounts.find(|a| a.uses_jetstream && options.cluster.is_none())
            {
                findings.add_ignored(format!(
                    "\"jetstream\" of the account {:?} has no effect, because the server has no JetStream",
                    account.name
                ));
            }
        } else if options.cluster.is_some() {
            findings.missing(origin, IN_CLUSTER);
            options.unserved_streams = Some(UnservedStreams::InCluster);
        } else if self.is_encrypted {
            options.unserved_streams = Some(UnservedStreams::Encrypted);
        } else {
            // The requests of all accounts reach the streams through the system account.
            let accounts = Arc::make_mut(&mut options.accounts);
            if accounts.system.is_none() {
                accounts.system = Some(DEFAULT_SYSTEM_ACCOUNT.into());
                accounts.is_system_hidden = true;
            }
            options.jetstream = Some(self.options);
        }
    }
}
