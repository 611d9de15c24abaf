//! Services for the shard that owns the routes to other servers.

use std::sync::Arc;
use std::thread;

use crossbeam_channel::Sender;
use gnatsd_core::route::{Address, Dial};
use gnatsd_shards::Handle;

use super::control::Control;
use crate::listen::{self, ConnectionIds};
use crate::text::host_port;

/// Services that the cluster shard uses to dial peer servers and report their client URLs.
#[derive(Clone, Debug)]
pub struct RouteServices {
    /// Shard that owns the routes.
    pub shard: Handle<Control>,
    /// Connection id generator.
    pub ids: Arc<ConnectionIds>,
    /// Channel for reporting the client URLs of all other servers whenever these URLs change.
    pub client_urls: Sender<Vec<String>>,
}

impl RouteServices {
    /// Connects to another server on a new thread, because this can take a second. The shard gets
    /// the result as [`Control::Dialled`].
    pub(super) fn dial(&self, dial: Dial) {
        let services = self.clone();
        let failed = dial.clone();
        let thread = thread::Builder::new().name("dialler".to_owned());
        let spawned = thread.spawn(move || {
            let Address { host, port } = &dial.address;
            log::debug!("Trying to connect to route on {}", host_port(host, port));
            let connected = listen::connect(host, *port, &services.ids);
            let connected = connected
                .map_err(|text| log::error!("Error trying to connect to route: {text}"))
                .ok();
            // Sending fails only if the shard has ended, and then the process ends, too.
            let _ = services.shard.send(Control::Dialled(dial, connected));
        });
        if let Err(error) = spawned {
            log::error!("Error trying to connect to route: {error}");
            let _ = self.shard.send(Control::Dialled(failed, None));
        }
    }

    /// Reports the client URLs of all other servers.
    pub(super) fn announce_client_urls(&self, urls: &[String]) {
        // Sending fails only while the process ends.
        let _ = self.client_urls.send(urls.to_vec());
    }
}
