//! Configured address of a port.

use super::advertise::Advertise;

/// Where a port listens, and what the server tells others instead.
#[derive(Clone, Copy, Debug)]
pub struct PortAddress<'a> {
    /// Address or host name to listen on, without brackets.
    pub host: &'a str,
    /// Port to listen on: 1 to 65535, or [`PORT_RANDOM`](super::PORT_RANDOM).
    pub port: i32,
    /// Address to advertise instead of the one that the server listens on.
    pub advertise: Option<&'a Advertise>,
}

impl<'a> PortAddress<'a> {
    /// Returns the host and the port for INFO. `bound` is the port that the server listens on.
    pub fn advertised(&self, bound: u16) -> (&'a str, u16) {
        match self.advertise {
            Some(advertise) => (&advertise.host, advertise.port.unwrap_or(bound)),
            None => (self.host, bound),
        }
    }
}
