//! Load shapes and scenarios, and their names.
//!
//! For example, `fanout10:128` is the shape `fanout` with 10 subscribers and payloads of 128 bytes.

mod everyday;
mod mqtt;
mod paced;
mod streams;

use std::fmt;
use std::str::FromStr;

pub(crate) use everyday::{Everyday, Traffic, Way};
pub(crate) use mqtt::Mqtt;
pub(crate) use paced::{Paced, Pattern};
pub(crate) use streams::{Job, Stored};

use crate::Result;
use crate::demands::{Demands, SyncInterval, User};

/// Maximum number of connections in a load test.
const CONNECTIONS_MAX: usize = 60_000;

/// Maximum number of operations per second in a load test. One thread cannot generate more.
const RATE_MAX: usize = 1_000_000;

/// Maximum number of subscriptions in a load test.
const SUBSCRIPTIONS_MAX: usize = 4_000_000;

/// Maximum number of subjects in the `mixed` workload, where every batch must cover all subjects.
const MIXED_SUBJECTS_MAX: usize = 10_000;

/// Maximum number of requests in flight in the load `service`.
const REQUESTS_MAX: usize = 10_000;

/// Type of workload: which clients connect and what they send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One publisher without subscribers.
    Publish,
    /// One publisher and one subscriber.
    OneToOne,
    /// One publisher and one subscriber, with varying payload sizes across the given number of
    /// subjects.
    Mixed(usize),
    /// One publisher sending to the given number of subscribers.
    FanOut(usize),
    /// The given number of publishers sending to one subscriber on a shared subject.
    FanIn(usize),
    /// The given number of publisher-subscriber pairs, each on its own subject.
    Pairs(usize),
    /// One publisher sending to a queue group of the given size.
    Queue(usize),
    /// Request-reply workload with one request in flight at a time.
    RequestReply,
    /// Request-reply load with the given number of requesters. Each requester has its own responder
    /// and one request in flight.
    RequestPairs(usize),
    /// Publishes at a fixed rate across many connections.
    Paced(Paced),
    /// Sends the given number of requests per second without waiting for replies.
    Open(usize),
    /// Sends one request at a time while another publisher floods the server.
    Flooded,
    /// Holds the given number of idle connections, each with one subscription.
    Idle(usize),
    /// Opens connections with the given concurrency, closing each after its first PONG.
    Connect(usize),
    /// Sends the given number of SUB/UNSUB pairs per second alongside request-reply traffic. A rate
    /// of 0 runs only the requests.
    SubscriptionChurn(usize),
    /// Opens the given number of TLS connections per second while established clients send PINGs.
    Handshakes(usize),
    /// Performs the given number of bcrypt logins per second while an established client sends
    /// PINGs.
    Logins(usize),
    /// Creates the given number of subscriptions and publishes to only eight of their subjects.
    Hot(usize),
    /// Creates the given number of subscriptions and publishes evenly across their subjects.
    Uniform(usize),
    /// Creates the given number of subscriptions and publishes mostly to a few of their subjects,
    /// following a Zipf distribution.
    Zipf(usize),
    /// Several publishers whose subjects, sizes or headers change with every message.
    Everyday(Everyday),
    /// One publisher, and one subscriber in another account that imports its messages.
    Stream,
    /// One requester with the given number of requests in flight, and a responder in another
    /// account that exports its service.
    Service(usize),
    /// Clients of JetStream.
    Stored(Stored),
    /// Devices that use MQTT.
    Mqtt(Mqtt),
}

/// Workload type whose name takes a numeric suffix, such as `fanout10`.
struct CountedShape {
    name: &'static str,
    of: fn(usize) -> Shape,
    /// Count to use when the workload name has no numeric suffix, as in plain `fanout`.
    default: usize,
    min: usize,
    max: usize,
}

impl CountedShape {
    const fn connections(name: &'static str, of: fn(usize) -> Shape, default: usize) -> Self {
        let (min, max) = (1, CONNECTIONS_MAX);
        Self {
            name,
            of,
            default,
            min,
            max,
        }
    }

    const fn subscriptions(name: &'static str, of: fn(usize) -> Shape) -> Self {
        Self {
            name,
            of,
            default: 100_000,
            min: 1,
            max: SUBSCRIPTIONS_MAX,
        }
    }

    const fn rate(name: &'static str, of: fn(usize) -> Shape, default: usize, min: usize) -> Self {
        Self {
            name,
            of,
            default,
            min,
            max: RATE_MAX,
        }
    }
}

const COUNTED_SHAPES: [CountedShape; 16] = [
    CountedShape {
        name: "mixed",
        of: Shape::Mixed,
        default: 8,
        min: 1,
        max: MIXED_SUBJECTS_MAX,
    },
    CountedShape {
        name: "service",
        of: Shape::Service,
        default: 100,
        min: 1,
        max: REQUESTS_MAX,
    },
    CountedShape::connections("fanout", Shape::FanOut, 10),
    CountedShape::connections("fanin", Shape::FanIn, 8),
    CountedShape::connections("pairs", Shape::Pairs, 8),
    CountedShape::connections("queue", Shape::Queue, 10),
    CountedShape::connections("reqrep", Shape::RequestPairs, 8),
    CountedShape::connections("idle", Shape::Idle, 1000),
    CountedShape::connections("connect", Shape::Connect, 8),
    CountedShape::rate("open", Shape::Open, 10_000, 1),
    CountedShape::rate("subchurn", Shape::SubscriptionChurn, 20_000, 0),
    CountedShape::rate("handshakes", Shape::Handshakes, 1000, 1),
    CountedShape::rate("logins", Shape::Logins, 50, 1),
    CountedShape::subscriptions("hot", Shape::Hot),
    CountedShape::subscriptions("uniform", Shape::Uniform),
    CountedShape::subscriptions("zipf", Shape::Zipf),
];

impl FromStr for Shape {
    type Err = Box<dyn std::error::Error>;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "pub" => return Ok(Shape::Publish),
            "1to1" => return Ok(Shape::OneToOne),
            "reqrep" => return Ok(Shape::RequestReply),
            "flooded" => return Ok(Shape::Flooded),
            "stream" => return Ok(Shape::Stream),
            _ => {}
        }
        if let Some(everyday) = Everyday::parse(text) {
            return Ok(Shape::Everyday(everyday));
        }
        if let Some(stored) = Stored::parse(text) {
            return Ok(Shape::Stored(stored));
        }
        if let Some(mqtt) = Mqtt::parse(text) {
            return Ok(Shape::Mqtt(mqtt));
        }
        let digits_at = text
            .find(|c: char| c.is_ascii_digit())
            .unwrap_or(text.len());
        let (word, digits) = text.split_at(digits_at);
        if let Some(paced) = Paced::parse(word, digits)? {
            return Ok(Shape::Paced(paced));
        }
        let Some(counted) = COUNTED_SHAPES.iter().find(|counted| counted.name == word) else {
            return Err(format!("no such shape: {text:?}; see perf help").into());
        };
        let (min, max) = (counted.min, counted.max);
        let count = if digits.is_empty() {
            Some(counted.default)
        } else {
            digits.parse().ok()
        };
        match count {
            Some(count) if (min..=max).contains(&count) => Ok((counted.of)(count)),
            _ => Err(format!("{text:?}: the count must be {min} to {max}").into()),
        }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shape::Publish => f.write_str("pub"),
            Shape::OneToOne => f.write_str("1to1"),
            Shape::Mixed(count) => write!(f, "mixed{count}"),
            Shape::FanOut(count) => write!(f, "fanout{count}"),
            Shape::FanIn(count) => write!(f, "fanin{count}"),
            Shape::Pairs(count) => write!(f, "pairs{count}"),
            Shape::Queue(count) => write!(f, "queue{count}"),
            Shape::RequestReply => f.write_str("reqrep"),
            Shape::RequestPairs(count) => write!(f, "reqrep{count}"),
            Shape::Paced(paced) => paced.fmt(f),
            Shape::Everyday(everyday) => everyday.fmt(f),
            Shape::Stored(stored) => stored.fmt(f),
            Shape::Mqtt(mqtt) => mqtt.fmt(f),
            Shape::Open(rate) => write!(f, "open{rate}"),
            Shape::Flooded => f.write_str("flooded"),
            Shape::Stream => f.write_str("stream"),
            Shape::Service(count) => write!(f, "service{count}"),
            Shape::Idle(count) => write!(f, "idle{count}"),
            Shape::Connect(count) => write!(f, "connect{count}"),
            Shape::SubscriptionChurn(rate) => write!(f, "subchurn{rate}"),
            Shape::Handshakes(rate) => write!(f, "handshakes{rate}"),
            Shape::Logins(rate) => write!(f, "logins{rate}"),
            Shape::Hot(count) => write!(f, "hot{count}"),
            Shape::Uniform(count) => write!(f, "uniform{count}"),
            Shape::Zipf(count) => write!(f, "zipf{count}"),
        }
    }
}

impl Shape {
    /// Returns what the messages pass besides one server.
    pub(crate) fn way(self) -> Way {
        match self {
            Shape::Everyday(everyday) => everyday.way,
            _ => Way::Direct,
        }
    }

    /// Returns the TLS and login requirements that the server must enforce for this workload.
    pub(crate) fn demands(self) -> Demands {
        let nothing = Demands::default();
        match self {
            Shape::Handshakes(_) | Shape::Everyday(Everyday { way: Way::Tls, .. }) => Demands {
                requires_tls: true,
                ..nothing
            },
            Shape::Logins(_) => Demands {
                user: User::Hashed,
                ..nothing
            },
            Shape::Stream | Shape::Service(_) => Demands {
                user: User::Plain,
                has_imports: true,
                ..nothing
            },
            Shape::Stored(stored) => Demands {
                streams: Some(stored.sync),
                has_key: stored.job == Job::Encrypted,
                ..nothing
            },
            Shape::Mqtt(_) => Demands {
                streams: Some(SyncInterval::TwoMinutes),
                has_mqtt: true,
                ..nothing
            },
            _ => nothing,
        }
    }
}

/// Benchmark scenario: a workload type and a payload size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scenario {
    pub(crate) shape: Shape,
    /// Payload size in bytes. For [`Shape::Mixed`] and [`Shape::Everyday`], it is the mean size.
    pub(crate) payload_bytes: usize,
}

impl FromStr for Scenario {
    type Err = Box<dyn std::error::Error>;

    fn from_str(text: &str) -> Result<Self> {
        let (shape, bytes) = text.split_once(':').unwrap_or((text, "16"));
        let payload_bytes = bytes
            .parse()
            .map_err(|_| format!("{text:?}: {bytes:?} is no size"))?;
        Ok(Self {
            shape: shape.parse()?,
            payload_bytes,
        })
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shape {
            Shape::Idle(_)
            | Shape::Connect(_)
            | Shape::Handshakes(_)
            | Shape::Logins(_)
            | Shape::Mqtt(Mqtt::Storm | Mqtt::Idle) => self.shape.fmt(f),
            _ => write!(f, "{}:{}", self.shape, self.payload_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shape_names_round_trip() {
        for name in [
            "pub:16",
            "1to1:128",
            "mixed1:128",
            "fanout10:16",
            "fanin8:1024",
            "pairs8:0",
            "queue4:16",
            "reqrep:16",
            "reqrep8:16",
            "open10000:16",
            "flooded:16",
            "stream:128",
            "service100:16",
            "idle1000",
            "connect8",
            "subchurn0:16",
            "subchurn20000:16",
            "handshakes500",
            "logins50",
            "hot100000:16",
            "uniform100000:128",
            "zipf1:16",
            "telemetry:120",
            "workers-route:170",
            "telemetry-leaf:120",
            "telemetry-gateway:120",
            "blobs-tls:65536",
            "js-sync64-always:120",
            "js-recover-2m:64",
            "mqtt-qos1:120",
            "mqtt-storm",
        ] {
            assert_eq!(name.parse::<Scenario>().unwrap().to_string(), name);
        }
        for (short, full) in [
            ("mixed:128", "mixed8:128"),
            ("fanout", "fanout10:16"),
            ("open", "open10000:16"),
            ("subchurn", "subchurn20000:16"),
            ("zipf:1", "zipf100000:1"),
            ("handshakes", "handshakes1000"),
        ] {
            assert_eq!(short.parse::<Scenario>().unwrap().to_string(), full);
        }
    }

    #[test]
    fn invalid_shapes_are_rejected() {
        for name in [
            "",
            "pubs",
            "users-",
            "js-pull",
            "js-pull-1m",
            "mixed0",
            "fanout0",
            "fanout-1",
            "fanoutx",
            "open0",
            "flooded3",
            "hot0",
            "1to1:",
            "1to1:x",
            "10",
            "idle99999999",
        ] {
            assert!(name.parse::<Scenario>().is_err(), "{name}");
        }
    }
}
