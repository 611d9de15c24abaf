//! Addresses and names of the hosts of a simulated cluster.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use gnatsd_core::dial::ServerUrl;
use gnatsd_core::route::Address;

use super::plan::HostId;
use crate::rng::Rng;

/// Port on which all servers accept routes.
pub(super) const ROUTE_PORT: u16 = 6222;
/// Port on which the servers of a tree accept leaves.
pub(super) const LEAF_PORT: u16 = 7422;
/// Port on which the servers of a region accept gateways.
pub(super) const GATEWAY_PORT: u16 = 7222;
/// Name that stands for all hosts.
pub(super) const ALL_HOSTS: &str = "bus";

/// Returns the name that stands for one host.
pub(super) fn of_host(host: HostId) -> String {
    format!("n{host}.{ALL_HOSTS}")
}

/// Returns the address that a host has at the start.
pub(super) fn first_address(host: HostId) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(host + 10).expect("few hosts"))
}

/// Returns the URL of a port at the first address of a host.
pub(super) fn url_of(host: HostId, port: u16) -> ServerUrl {
    ServerUrl {
        address: Address {
            host: first_address(host).to_string(),
            port,
        },
        requires_tls: false,
        websocket_path: None,
        credentials: None,
    }
}

/// Addresses of the hosts, and what the name service knows of them.
#[derive(Debug)]
pub(super) struct Names {
    /// Current address of each host.
    pub(super) addresses: Vec<Ipv4Addr>,
    /// Address of each host in the name service. It may be missing or out of date.
    pub(super) published: Vec<Option<Ipv4Addr>>,
}

impl Names {
    pub(super) fn new(hosts: usize) -> Self {
        Names {
            addresses: (0..hosts).map(first_address).collect(),
            published: vec![None; hosts],
        }
    }

    /// Moves a host to a free address. Addresses are scarce, so another host has often had it.
    pub(super) fn move_host(&mut self, host: HostId, rng: &mut Rng) {
        let all = (0..self.addresses.len() + 2).map(first_address);
        let free: Vec<Ipv4Addr> = all.filter(|a| !self.addresses.contains(a)).collect();
        self.addresses[host] = *rng.pick(&free);
    }

    /// Returns the host that has `address` now.
    pub(super) fn owner(&self, address: IpAddr) -> Option<HostId> {
        self.addresses.iter().position(|&own| own == address)
    }

    /// Returns the addresses of a name, beginning with a random one. Unknown names have none.
    pub(super) fn resolve(&self, name: &str, rng: &mut Rng) -> Vec<SocketAddr> {
        let hosts = self.published.iter().enumerate();
        let named = hosts.filter(|&(host, _)| name == ALL_HOSTS || name == of_host(host));
        let found = named.filter_map(|(_, &address)| Some((address?, ROUTE_PORT).into()));
        let mut addresses: Vec<SocketAddr> = found.collect();
        let first = rng.below(addresses.len());
        addresses.rotate_left(first);
        addresses
    }
}
