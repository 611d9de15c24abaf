//! Whether a leaf connection is compressed.
//!
//! The hub names its mode in its first INFO. A leaf that wants compression answers with an INFO of
//! its own, and both directions then become streams of [S2](crate::s2). Each server decides by
//! itself whether the blocks that it sends are compressed.

use std::time::Duration;

/// Round-trip time up to which [`Compression::Auto`] leaves bytes as they are. Source: nats-server
/// 2.15.
pub const ROUND_TRIP_DEFAULT: Duration = Duration::from_millis(10);

/// The option `compression` of a hub or a remote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// The connection is never compressed.
    #[default]
    Off,
    /// The other server decides.
    Accept,
    /// This server compresses while the round-trip time is above this one.
    Auto(Duration),
    /// This server compresses.
    Always,
}

/// How the edge treats the bytes of a compressed connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packing {
    /// Whether the blocks that this server sends are compressed.
    pub compresses: bool,
    /// Whether the other server may send much, because it has logged in or is a hub.
    pub has_login: bool,
}

impl Compression {
    /// Returns the name of the mode in INFO.
    pub fn name(self) -> &'static str {
        match self {
            Compression::Off => "off",
            Compression::Accept => "accept",
            Compression::Auto(_) => "s2_auto",
            Compression::Always => "s2_fast",
        }
    }

    /// Returns the mode for a connection whose other server has named the mode `other`.
    pub fn beside(self, other: &str) -> Compression {
        match (self, other) {
            (Compression::Accept, "s2_uncompressed") => Compression::Auto(Duration::MAX),
            (Compression::Accept, _) if other.starts_with("s2_") => Compression::Always,
            (Compression::Accept, _) => Compression::Off,
            _ if other.starts_with("s2_") || other == "accept" => self,
            _ => Compression::Off,
        }
    }

    /// Returns the mode that a leaf asks for. On a short line, it spares both servers the chunks
    /// and their checksums, unless one of them always compresses.
    pub fn of_leaf(self, hub: &str, round_trip: Duration) -> Compression {
        let mode = self.beside(hub);
        match mode.compresses(round_trip) || !matches!(hub, "s2_auto" | "accept") {
            true => mode,
            false => Compression::Off,
        }
    }

    /// Returns whether a server in this mode compresses on a line with this round-trip time.
    pub fn compresses(self, round_trip: Duration) -> bool {
        match self {
            Compression::Off | Compression::Accept => false,
            Compression::Auto(threshold) => round_trip > threshold,
            Compression::Always => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Compression::*;
    use super::*;

    #[test]
    fn leaf_asks_only_if_a_server_would_compress() {
        let auto = Auto(ROUND_TRIP_DEFAULT);
        for (own, hub, millis, expected) in [
            (auto, "s2_auto", 1, Off),
            (auto, "s2_auto", 11, auto),
            (auto, "s2_best", 1, auto),
            (auto, "", 11, Off),
            (Always, "off", 1, Off),
            (Always, "accept", 1, Always),
            (Accept, "accept", 11, Off),
            (Accept, "s2_auto", 1, Always),
            (Off, "s2_fast", 11, Off),
        ] {
            let mode = own.of_leaf(hub, Duration::from_millis(millis));
            assert_eq!(mode, expected, "{own:?} {hub} {millis}");
        }
    }
}
