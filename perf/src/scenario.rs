//! Load shapes and scenarios, and their names.
//!
//! For example, `fanout10:128` is the shape `fanout` with 10 subscribers and payloads of 128 bytes.

mod paced;

use std::fmt;
use std::str::FromStr;

pub(crate) use paced::{Paced, Pattern};

use crate::Result;
use crate::demands::{Demands, User};

/// Maximum number of connections in a load test.
const CONNECTIONS_MAX: usize = 60_000;

/// Maximum number of operations per second in a load test. One thread cannot generate more.
const RATE_MAX: usize = 1_000_000;

/// Maximum number of subscriptions in a load test.
const SUBSCRIPTIONS_MAX: usize = 4_000_000;

/// Maximum number of subjects in `mixed`. Each batch contains messages on all of them.
const MIXED_SUBJECTS_MAX: usize = 10_000;

/// Kind of load, which determines the connections and what they send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One publisher without subscribers.
    Publish,
    /// One publisher and one subscriber.
    OneToOne,
    /// One publisher and one subscriber, with varying payload sizes on this number of subjects.
    Mixed(usize),
    /// One publisher and this number of subscribers to its subject.
    FanOut(usize),
    /// This number of publishers on one subject, and one subscriber.
    FanIn(usize),
    /// This number of publishers, each with its own subject and subscriber.
    Pairs(usize),
    /// One publisher, and one queue group with this number of members.
    Queue(usize),
    /// Requests and replies with one request in flight.
    RequestReply,
    /// Request-reply load with the given number of requesters. Each requester has its own responder
    /// and one request in flight.
    RequestPairs(usize),
    /// Messages at a fixed rate over many connections.
    Paced(Paced),
    /// This number of requests per second, sent without waiting for replies.
    Open(usize),
    /// One request in flight while another publisher sends at full speed.
    Flooded,
    /// This number of idle connections with one subscription each.
    Idle(usize),
    /// This number of simultaneous connections, each of which is closed after its first PONG.
    Connect(usize),
    /// This number of SUB and of UNSUB operations per second, while other connections exchange
    /// requests. With 0, there are only the requests.
    SubscriptionChurn(usize),
    /// This number of new TLS clients per second, while connected clients send PINGs.
    Handshakes(usize),
    /// This number of logins with a bcrypt-hashed password per second, while a connected client
    /// sends PINGs.
    Logins(usize),
    /// This number of subscriptions, with messages on eight of their subjects.
    Hot(usize),
    /// This number of subscriptions, with messages spread evenly over their subjects.
    Uniform(usize),
    /// This number of subscriptions, with most messages on a few of their subjects (Zipf
    /// distribution).
    Zipf(usize),
}

/// Load shape with a number in its name, such as `fanout10`.
struct CountedShape {
    name: &'static str,
    of: fn(usize) -> Shape,
    /// Number that applies if the name contains none, as in `fanout`.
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

const COUNTED_SHAPES: [CountedShape; 15] = [
    CountedShape {
        name: "mixed",
        of: Shape::Mixed,
        default: 8,
        min: 1,
        max: MIXED_SUBJECTS_MAX,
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
            _ => {}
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
            Shape::Open(rate) => write!(f, "open{rate}"),
            Shape::Flooded => f.write_str("flooded"),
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
    /// Returns what a server must require of its clients for this load, such as TLS.
    pub(crate) fn demands(self) -> Demands {
        let nothing = Demands::default();
        match self {
            Shape::Handshakes(_) => Demands {
                requires_tls: true,
                ..nothing
            },
            Shape::Logins(_) => Demands {
                user: User::Hashed,
                ..nothing
            },
            _ => nothing,
        }
    }
}

/// Kind of load with a payload size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scenario {
    pub(crate) shape: Shape,
    /// Payload size in bytes. For [`Shape::Mixed`], it is the mean size.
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
            Shape::Idle(_) | Shape::Connect(_) | Shape::Handshakes(_) | Shape::Logins(_) => {
                self.shape.fmt(f)
            }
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
            "idle1000",
            "connect8",
            "subchurn0:16",
            "subchurn20000:16",
            "handshakes500",
            "logins50",
            "hot100000:16",
            "uniform100000:128",
            "zipf1:16",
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
