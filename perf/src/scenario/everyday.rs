//! Names of the loads that send what applications send, such as `telemetry` or `workers-route`.

use std::fmt;

/// Traffic in which subjects, sizes or headers change with every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Everyday {
    pub(crate) traffic: Traffic,
    pub(crate) way: Way,
}

/// Kind of application that an everyday load imitates. `loads/everyday.rs` builds its subjects,
/// publishers and subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    Telemetry,
    Million,
    Users,
    Headers,
    Workers,
    Topics,
    Blobs,
}

/// What the messages pass besides one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Direct,
    /// All clients use TLS.
    Tls,
    /// The subscribers are clients of a second server.
    Route,
    /// The publishers are clients of a leaf node, and the subscribers are clients of its hub.
    Leaf,
    /// The subscribers are clients of a server in another cluster.
    Gateway,
}

impl Way {
    /// Returns whether the subscribers are clients of another server than the publishers.
    pub(crate) fn has_second_server(self) -> bool {
        matches!(self, Way::Route | Way::Leaf | Way::Gateway)
    }
}

const TRAFFICS: [(&str, Traffic); 7] = [
    ("telemetry", Traffic::Telemetry),
    ("million", Traffic::Million),
    ("users", Traffic::Users),
    ("headers", Traffic::Headers),
    ("workers", Traffic::Workers),
    ("topics", Traffic::Topics),
    ("blobs", Traffic::Blobs),
];

const WAYS: [(&str, Way); 5] = [
    ("", Way::Direct),
    ("-tls", Way::Tls),
    ("-route", Way::Route),
    ("-leaf", Way::Leaf),
    ("-gateway", Way::Gateway),
];

impl Everyday {
    /// Returns `None` if `text` names another kind of load.
    pub(super) fn parse(text: &str) -> Option<Self> {
        TRAFFICS.into_iter().find_map(|(name, traffic)| {
            let suffix = text.strip_prefix(name)?;
            let (_, way) = WAYS.into_iter().find(|(name, _)| *name == suffix)?;
            Some(Everyday { traffic, way })
        })
    }
}

impl fmt::Display for Everyday {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let traffic = TRAFFICS.iter().filter(|(_, it)| *it == self.traffic);
        let way = WAYS.iter().filter(|(_, it)| *it == self.way);
        let mut names = traffic
            .map(|(name, _)| name)
            .chain(way.map(|(name, _)| name));
        names.try_for_each(|name| f.write_str(name))
    }
}
