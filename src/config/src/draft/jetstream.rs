//! Options of JetStream while they are read, and the decision whether the server stores streams.

use std::sync::Arc;

use gnatsd_core::accounts::DEFAULT_SYSTEM_ACCOUNT;
use gnatsd_core::conf::Position;

use crate::findings::Findings;
use crate::settings::{JetStreamOptions, Options, UnservedStreams};

/// Warning text for JetStream on a member of a cluster.
const IN_CLUSTER: &str = "a member of a cluster stores nothing, so streams, key-value stores and \
    object stores work only through its nats-server members";

/// What the file and the flags say about JetStream.
#[derive(Default)]
pub(crate) struct JetStreamDraft {
    pub(crate) options: JetStreamOptions,
    pub(crate) is_enabled: bool,
    /// The key with its position, or the flag, for warnings.
    pub(crate) origin: String,
    /// Value and position of the domain.
    pub(crate) domain: Option<(String, Position)>,
    /// Whether the file asks for encryption.
    pub(crate) is_encrypted: bool,
    /// Position of `extension_hint: will_extend`.
    pub(crate) extension: Option<Position>,
}

impl JetStreamDraft {
    /// Enables JetStream in `options`, or warns why it stays off.
    pub(crate) fn finish(self, options: &mut Options, findings: &mut Findings) {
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
