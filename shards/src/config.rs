//! Configuration of the runtime: number of shards, driver, pinning and lanes.

use std::error::Error;
use std::fmt;
use std::str::FromStr;

/// Requested I/O driver: io_uring, epoll, or the best one available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DriverChoice {
    /// Use io_uring if the kernel allows it, otherwise fall back to epoll with a warning.
    #[default]
    Auto,
    /// Use io_uring, and fail to start if it is unavailable.
    Uring,
    /// Use the epoll driver without checking for io_uring.
    Epoll,
}

impl FromStr for DriverChoice {
    type Err = UnknownDriver;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        match word {
            "auto" => Ok(Self::Auto),
            "uring" => Ok(Self::Uring),
            "epoll" => Ok(Self::Epoll),
            _ => Err(UnknownDriver(word.to_owned())),
        }
    }
}

/// Error returned when parsing an unknown I/O driver name. Holds the rejected name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownDriver(pub String);

impl fmt::Display for UnknownDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown driver {:?}: want auto, uring or epoll", self.0)
    }
}

impl Error for UnknownDriver {}

/// I/O driver that the shards use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverKind {
    /// The io_uring driver, running on a glommio executor.
    Uring,
    /// The epoll driver.
    Epoll,
}

impl fmt::Display for DriverKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Uring => "uring",
            Self::Epoll => "epoll",
        })
    }
}

/// Configuration of a lane, which is a queue between two shards. See [`Lanes`](crate::Lanes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneConfig {
    /// Capacity of the inter-shard queue, in entries. Must be at least 1. Use a power of two to
    /// avoid wasting memory.
    pub entries: usize,
    /// Queue length at which a sleeping receiver is woken. Must be between 1 and `entries / 2 + 1`.
    pub wakes_at: usize,
}

/// Runtime configuration, passed to [`start`](crate::start).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Number of shards (threads), at least 1. If it exceeds the number of CPUs, no shard is
    /// pinned.
    pub shards: usize,
    /// I/O driver that the shards use.
    pub driver: DriverChoice,
    /// Whether to pin each shard to its own CPU, if the system permits it.
    pub pin: bool,
    /// Thread name prefix. Threads are named `<thread_name>-<n>`, which Linux truncates to 15
    /// bytes.
    pub thread_name: String,
    /// Queues to create in each direction between every pair of shards. Empty by default.
    pub lanes: Vec<LaneConfig>,
}

impl Default for Config {
    /// Returns a configuration with one pinned shard (thread) per available CPU. The threads are
    /// named `shard-<n>`.
    fn default() -> Self {
        Self {
            shards: crate::placement::allowed_cpus().len().max(1),
            driver: DriverChoice::Auto,
            pin: true,
            thread_name: "shard".to_owned(),
            lanes: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_words_are_read_and_written() {
        assert_eq!("auto".parse(), Ok(DriverChoice::Auto));
        assert_eq!("uring".parse(), Ok(DriverChoice::Uring));
        assert_eq!("epoll".parse(), Ok(DriverChoice::Epoll));
        assert_eq!(DriverKind::Uring.to_string(), "uring");
        assert_eq!(DriverKind::Epoll.to_string(), "epoll");
    }

    #[test]
    fn an_unknown_driver_is_named() {
        let error = "Uring".parse::<DriverChoice>().unwrap_err();
        assert_eq!(
            error.to_string(),
            "unknown driver \"Uring\": want auto, uring or epoll"
        );
    }

    #[test]
    fn the_default_has_a_shard() {
        assert!(Config::default().shards >= 1);
    }
}
