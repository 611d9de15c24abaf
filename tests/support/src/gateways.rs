//! Helpers that configure the gateways of clusters on free ports, and wait for their connections.

use std::net::{Ipv4Addr, SocketAddr};

use super::builder::Builder;
use super::driver::Driver;
use super::ports::reserve_port;
use super::server::Server;
use super::wait::{TIMEOUT, wait_until};

/// Name of a cluster, and the port for gateways of one of its servers.
#[derive(Clone, Copy, Debug)]
pub struct Region {
    /// Name of the cluster.
    pub name: &'static str,
    /// Address of the port for gateways.
    pub address: SocketAddr,
}

impl Region {
    /// Reserves a port for a server of the cluster `name`.
    pub fn new(name: &'static str) -> Self {
        let address = (Ipv4Addr::LOCALHOST, reserve_port()).into();
        Region { name, address }
    }

    /// Returns the block `gateway` of the server, which lists `others` and has further `keys`.
    pub fn conf(self, others: &[Region], keys: &str) -> String {
        let entry =
            |it: &Region| format!("{{name: {:?}, url: 'nats://{}'}}\n", it.name, it.address);
        let (Region { name, address }, list) = (self, String::from_iter(others.iter().map(entry)));
        format!("gateway {{\nname: {name:?}, listen: '{address}', gateways: [{list}]\n{keys}\n}}\n")
    }

    /// Returns a builder for the server. `rest` follows the block of [`conf`](Self::conf).
    pub fn server(self, driver: Driver, others: &[Region], keys: &str, rest: &str) -> Builder {
        let conf = self.conf(others, keys) + rest;
        Server::with(driver).monitor().conf(&conf)
    }
}

/// Starts the clusters `EAST` and `WEST` with one server each, and waits for their gateways.
/// `rest` follows the block `gateway` of both.
pub fn two_clusters(driver: Driver, cores: usize, rest: &str) -> [Server; 2] {
    let regions = ["EAST", "WEST"].map(Region::new);
    let servers = regions.map(|it| it.server(driver, &regions, "", rest).cores(cores).start());
    servers[0].wait_gateways(&["WEST"]);
    servers[1].wait_gateways(&["EAST"]);
    servers
}

impl Server {
    /// Waits until the server has outbound connections to exactly these `clusters`, which must be
    /// sorted.
    #[track_caller]
    pub fn wait_gateways(&self, clusters: &[&str]) {
        wait_until(TIMEOUT, &format!("gateways to {clusters:?}"), || {
            let page = self.http("/gatewayz").json();
            let outbound = page["outbound_gateways"].as_object().expect("an object");
            outbound.keys().eq(clusters)
        });
    }
}
