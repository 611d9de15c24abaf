//! Services for the shard that owns the connections to other servers.

use std::sync::Arc;
use std::thread;

use crossbeam_channel::{Receiver, Sender};
use gnatsd_core::gateway::GatewayDial;
use gnatsd_core::leaf::HubDial;
use gnatsd_core::route::{Dial, Lookup};

use super::config::ShardConfig;
use super::control::{ClusterChange, Control, RouteServices};
use super::{gateway_dial, hub_dial};
use crate::listen;

impl RouteServices {
    /// Resolves a name. The shard gets the result as [`Control::Resolved`].
    pub(super) fn resolve(&self, Lookup { id, name }: Lookup) {
        self.run_apart(
            move || Control::Resolved(id, listen::resolve(&name.host, name.port)),
            |error| Control::Resolved(id, Err(error)),
        );
    }

    /// Connects to another server. The shard gets the result as [`Control::Dialled`].
    pub(super) fn dial(&self, dial: Dial) {
        let (ids, failed) = (Arc::clone(&self.ids), dial.clone());
        let connect = move || {
            let connected = listen::connect(dial.address, &ids);
            Control::Dialled(dial, connected)
        };
        self.run_apart(connect, |error| Control::Dialled(failed, Err(error)));
    }

    /// Connects to a hub. The shard gets the result as [`Control::DialledHub`].
    pub(super) fn dial_hub(&self, dial: HubDial, config: &ShardConfig) {
        let id = dial.id;
        let ids = Arc::clone(&self.ids);
        let options = config
            .remotes
            .iter()
            .find(|it| it.remote == dial.remote)
            .cloned();
        let account = &dial.remote.account;
        let accounts = &config.engine.accounts;
        let options = match accounts
            .named(account.as_bytes())
            .filter(|it| accounts.is_open(it))
        {
            Some(_) => options.ok_or_else(|| "the remote was removed".to_owned()),
            None => Err(format!(
                "the local account {account} is not loaded, or has expired"
            )),
        };
        let connect = move || {
            let opened = options.and_then(|it| hub_dial::open(&dial, &it, &ids));
            Control::DialledHub(id, opened.map(Box::new))
        };
        self.run_apart(connect, |error| Control::DialledHub(id, Err(error)));
    }

    /// Connects to another cluster. The shard gets the result as [`Control::DialledGateway`].
    pub(super) fn dial_gateway(&self, dial: GatewayDial, config: &ShardConfig) {
        let (id, ids) = (dial.id, Arc::clone(&self.ids));
        let block = config.gateway.as_ref();
        let tls = block.and_then(|it| it.tls_for(&dial.remote.name)).cloned();
        let connect = move || {
            let opened = gateway_dial::open(&dial, tls.as_ref(), &ids);
            Control::DialledGateway(id, opened.map(Box::new))
        };
        self.run_apart(connect, |error| Control::DialledGateway(id, Err(error)));
    }

    /// Runs `work` on a new thread, because it can take seconds, and sends its result to the shard.
    /// `failure` creates the result if there is no thread.
    fn run_apart(
        &self,
        work: impl FnOnce() -> Control + Send + 'static,
        failure: impl FnOnce(String) -> Control,
    ) {
        let shard = self.shard.clone();
        let thread = thread::Builder::new().name("dialler".to_owned());
        let spawned = thread.spawn(move || {
            // Sending fails only if the shard has ended, and then the process ends, too.
            let _ = shard.send(work());
        });
        if let Err(error) = spawned {
            let _ = self.shard.send(failure(error.to_string()));
        }
    }

    /// Reports a change of the cluster, together with those that have not been received yet.
    pub(super) fn announce(&self, add: impl FnOnce(&mut ClusterChange)) {
        merge(&self.changes, add);
    }
}

/// Changes the entry of a channel that has room for one, and no other sender.
fn merge<T: Default>((sender, unread): &(Sender<T>, Receiver<T>), add: impl FnOnce(&mut T)) {
    let mut entry = unread.try_recv().unwrap_or_default();
    add(&mut entry);
    let _ = sender.try_send(entry);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_changes_become_one() {
        let channel = crossbeam_channel::bounded::<ClusterChange>(1);
        merge(&channel, |it| it.client_urls = Some(Default::default()));
        for name in ["a", "b"] {
            merge(&channel, |it| it.name = Some(name.to_owned()));
        }
        let all: Vec<_> = channel.1.try_iter().collect();
        let (client_urls, name) = (Some(Default::default()), Some("b".to_owned()));
        assert_eq!(all, [ClusterChange { client_urls, name }]);
    }
}
