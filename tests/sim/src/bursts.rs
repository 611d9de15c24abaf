//! Random inputs for the memory search. A *burst* is a number of new clients that all send the same
//! kind of operation many times.

use crate::rng::Rng;

/// Approximate maximum number of bytes that the clients of a burst send together.
const BURST_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of operations that the clients of a burst send together.
const OPERATIONS_MAX: usize = 40_000;

/// Token of a subject, reply subject or queue group. The value is its minimum length in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Name {
    /// The token is the same in all operations.
    Same(usize),
    /// The token is different in each operation.
    Distinct(usize),
}

impl Name {
    fn random(rng: &mut Rng) -> Self {
        let len = *rng.pick(&[1, 1, 1, 1, 100, 1900]);
        *rng.pick(&[Name::Same(len), Name::Distinct(len)])
    }

    fn text(self, number: usize) -> String {
        match self {
            Name::Same(len) => "0".repeat(len),
            Name::Distinct(len) => format!("{number:0len$x}"),
        }
    }
}

/// Subject of a subscription.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pattern {
    /// `>`, which matches all messages.
    All,
    /// A single token.
    Literal(Name),
    /// A distinct token that is followed by this number of `*` tokens.
    Deep(usize),
}

/// Operation that the clients of a burst repeat.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    /// SUB. If `expires` is set, an UNSUB ends the subscription after one message.
    Sub {
        pattern: Pattern,
        group: Option<Name>,
        expires: bool,
    },
    /// PUB with a payload of `len` bytes.
    Pub {
        subject: Name,
        reply: Option<Name>,
        len: usize,
    },
    /// PUB that announces 1 MiB and is followed by only this number of bytes.
    Incomplete(usize),
    /// PING.
    Ping,
    /// SUB with an invalid subject, which the server answers with an error.
    InvalidSub,
}

impl Operation {
    fn random_sub(rng: &mut Rng) -> Self {
        let (literal, deep) = (
            Pattern::Literal(Name::random(rng)),
            Pattern::Deep(size(rng, 1000)),
        );
        Operation::Sub {
            pattern: *rng.pick(&[Pattern::All, Pattern::All, literal, literal, deep]),
            group: rng.once_in(2).then(|| Name::random(rng)),
            expires: rng.once_in(5),
        }
    }

    fn random(rng: &mut Rng) -> Self {
        match rng.below(16) {
            0 => Operation::Incomplete(size(rng, 500_000)),
            1 => Operation::Ping,
            2 => Operation::InvalidSub,
            3..=5 => Operation::random_sub(rng),
            kind => Operation::Pub {
                subject: Name::random(rng),
                reply: rng.once_in(2).then(|| Name::random(rng)),
                len: if kind < 10 { 0 } else { size(rng, 1024 * 1024) },
            },
        }
    }

    /// Returns the protocol text of the operation with this number in its burst.
    pub(crate) fn text(self, number: usize) -> String {
        match self {
            Operation::Sub {
                pattern,
                group,
                expires,
            } => {
                let pattern = match pattern {
                    Pattern::All => ">".to_owned(),
                    Pattern::Literal(name) => name.text(number),
                    Pattern::Deep(tokens) => format!("{number:x}{}", ".*".repeat(tokens)),
                };
                let group = group.map_or(String::new(), |name| name.text(number) + " ");
                let mut text = format!("SUB {pattern} {group}{number:x}\r\n");
                if expires {
                    text += &format!("UNSUB {number:x} 1\r\n");
                }
                text
            }
            Operation::Pub {
                subject,
                reply,
                len,
            } => {
                let reply = reply.map_or(String::new(), |name| format!("r.{} ", name.text(number)));
                let (subject, payload) = (subject.text(number), "x".repeat(len));
                format!("PUB {subject} {reply}{len}\r\n{payload}\r\n")
            }
            Operation::Incomplete(len) => format!("PUB 0 1048576\r\n{}", "x".repeat(len)),
            Operation::Ping => "PING\r\n".to_owned(),
            Operation::InvalidSub => "SUB . 1\r\n".to_owned(),
        }
    }
}

/// New clients that all repeat the same kind of operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Burst {
    /// Number of clients.
    pub(crate) clients: usize,
    /// Number of operations of each client.
    pub(crate) each: usize,
    pub(crate) operation: Operation,
    /// Shard of all clients. `None` distributes them over all shards.
    pub(crate) shard: Option<usize>,
    /// Whether the clients read what the server sends.
    pub(crate) reads: bool,
    /// Whether the clients disconnect when the next burst starts.
    pub(crate) leaves: bool,
    /// Shard that runs only rarely during the burst.
    pub(crate) slow_shard: Option<usize>,
}

impl Burst {
    /// Returns a random burst. The first burst of an input usually subscribes.
    pub(crate) fn random(rng: &mut Rng, shards: usize, is_first: bool) -> Self {
        let operation = if is_first && !rng.once_in(8) {
            Operation::random_sub(rng)
        } else {
            Operation::random(rng)
        };
        let operations = (BURST_BYTES_MAX / operation.text(0).len()).min(OPERATIONS_MAX);
        let clients = size(rng, operations.min(2_000));
        let is_single = matches!(operation, Operation::Incomplete(_));
        Burst {
            clients,
            each: if is_single {
                1
            } else {
                size(rng, operations / clients)
            },
            operation,
            shard: rng.once_in(2).then(|| rng.below(shards)),
            reads: rng.once_in(2),
            leaves: rng.once_in(5),
            slow_shard: (shards > 1 && rng.once_in(3)).then(|| rng.below(shards)),
        }
    }
}

/// Returns a random number from 1 to `max`. All orders of magnitude are equally likely.
fn size(rng: &mut Rng, max: usize) -> usize {
    let high = max >> rng.between(0, max.ilog2() as usize);
    rng.between(high.div_ceil(2), high)
}
