//! Options for leaf nodes: the block `leafnodes`, and its checks against the rest of the file.

mod compression;
mod login;
pub(crate) mod proxy;
pub(crate) mod remotes;

use std::time::Duration;

use gnatsd_access::auth::nkey::{self, KeyKind};
use gnatsd_core::accounts::DEFAULT_ACCOUNT;
use gnatsd_core::leaf::Version;

use super::tls;
use crate::block::{Change, Effect, Opt};
use crate::conf::Entry;
use crate::draft::Draft;
use crate::draft::leaves::{LeafDraft, NO_TIMEOUTS};
use crate::entries::{self, STRICT};
use crate::error::{LoginError, Reason};
use crate::findings::Findings;
use crate::settings::{Advertise, HOST_DEFAULT};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, bool, int, listen, port, text};

/// Default time between two attempts to reach a hub. Source: nats-server 2.x.
const RECONNECT_DEFAULT: Duration = Duration::from_secs(1);

/// First version of nats-server that names itself in the CONNECT of a leaf.
const VERSION_IN_CONNECT: Version = Version([2, 8, 0]);

/// Top-level option for leaf nodes.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[Opt {
    keys: &["leafnodes", "leaf"],
    about: "Block for leaf nodes. With a port, this server is a hub that accepts leaves. \
                With `remotes`, it is a leaf that connects to hubs. It can be both.",
    change: Change::Live,
    effect: Effect::Read(read_block),
    #[cfg(test)]
    tests: &[
        warns("leaf {}", "neither a port nor remotes"),
        fails("leaf { colour: 1 }", "1:8: unknown field \"colour\""),
    ],
    ..Opt::NEW
}];

/// Options in the `leafnodes` block.
pub(crate) const BLOCK: &[Opt<LeafDraft>] = &[
    Opt {
        keys: &["listen"],
        about: "Address and port on which a hub accepts leaves, such as `0.0.0.0:7422`. It \
                replaces `host` and `port`.",
        needs_value: true,
        effect: Effect::Set(|draft, value| {
            let (host, number) = listen(value)?;
            draft.options.port = port(number)?;
            if let Some(host) = host {
                draft.options.host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("leaf { port: 1, listen: 'h:2' }", |o| {
            o.leaves.iter().any(|it| it.host == "h" && it.port == 2)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["host", "net"],
        about: "Address on which a hub accepts leaves. The default stands for all addresses of \
                the machine.",
        default: "\"0.0.0.0\"",
        effect: Effect::Set(|draft, value| {
            draft.options.host = text(value)?.trim_matches(['[', ']']).to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("leaf { port: 1, net: '[::1]' }", |o| {
            o.leaves.iter().any(|it| it.host == "::1")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["port"],
        about: "Port on which a hub accepts leaves, usually 7422. Without it, no leaf can \
                connect, not even over WebSocket.",
        example: "7422",
        needs_value: true,
        effect: Effect::Set(|draft, value| {
            draft.options.port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "leaf { port: 70000 }",
            "1:14: port: 70000 is not a port from -1 to 65535",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["advertise", "leafnode_advertise"],
        about: "Host and port that this hub tells its leaves for later connections. Set it if \
                they reach the hub through NAT or a load balancer.",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.advertise = Advertise::parse(text(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("leaf { port: 1, advertise: h }", |o| {
            o.leaves.iter().any(|it| it.advertise.is_some())
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_advertise"],
        about: "Whether this hub keeps its own address and those of the other members from its \
                leaves. They then use only their configured URLs.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.no_advertise = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("leaf { port: 1, no_advertise: true }", |o| {
            o.leaves.iter().any(|it| it.no_advertise)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["authorization"],
        about: "Block with the logins of leaves. It has `user` and `password`, or `nkey`, and \
                the `account` that the leaf joins. For several leaves, it has a list `users` of \
                blocks with `user`, `password` and `account`. `timeout` limits the time for a \
                login. Without users here, leaves log in like clients.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(login::read),
        #[cfg(test)]
        tests: &[
            reads("leaf { port: 1, authorization { users: [] } }", |o| {
                o.leaves.iter().any(|it| !it.authorization.is_open())
            }),
            fails(
                "leaf { authorization { token: t } }",
                "1:24: unknown field \"token\"",
            ),
            fails(
                "leaf { authorization { password: p } }",
                "1:22: a password needs a user name, otherwise nobody has to log in",
            ),
            fails(
                "leaf { authorization { users: [{user: a, pass: b}, {user: a, pass: c}] } }",
                "1:52: Duplicate user \"a\" detected",
            ),
            fails(
                "leaf { port: 1, authorization { account: X } }",
                "1:42: leafnodes names the unknown account \"X\"",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["tls"],
        about: "Block with the certificate of the port for leaves, which then demands TLS. It \
                has the keys of the `tls` block for clients, which does not apply to this port.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.options.tls = tls::read_block(entry, tls::Port::Clients, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { port: 1, tls { verify_and_map: true } }",
            |o| o.leaves.iter().any(|it| it.maps_certificates()),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["reconnect", "reconnect_delay", "reconnect_interval"],
        about: "Time that a leaf waits before its next attempt to connect to a hub. After a \
                failed attempt, it adds a random time of up to the same length.",
        default: "\"1s\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.reconnect_delay = values::seconds_or_duration(value, RECONNECT_DEFAULT)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("leaf { port: 1, reconnect: 3 }", |o| {
            o.leaves.iter().any(|it| it.reconnect_delay.as_secs() == 3)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["remotes"],
        about: "List of blocks, one for each connection that this server keeps to a hub. Each \
                joins one local account to one account of the hub.",
        example: "[{url: \"tls://edge:s3cret@hub.example.com\"}]",
        change: Change::Live,
        effect: Effect::Read(remotes::read),
        #[cfg(test)]
        tests: &[
            fails(
                "leaf { remotes: [{url: 'nats://h'}, {url: 'nats://h:7422'}] }",
                "1:37: duplicate remote: an earlier one has the same URLs, account and credentials",
            ),
            fails("leaf { remotes: [{}] }", "1:18: a remote needs a url"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["dial_timeout"],
        effect: Effect::Missing(NO_TIMEOUTS),
        #[cfg(test)]
        tests: &[warns("leaf { port: 1, dial_timeout: 1 }", NO_TIMEOUTS)],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_interval"],
        effect: Effect::Missing(NO_TIMEOUTS),
        #[cfg(test)]
        tests: &[warns("leaf { port: 1, ping_interval: 1 }", NO_TIMEOUTS)],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_max"],
        effect: Effect::Missing(NO_TIMEOUTS),
        #[cfg(test)]
        tests: &[warns("leaf { port: 1, ping_max: 1 }", NO_TIMEOUTS)],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_deadline"],
        effect: Effect::Missing(NO_TIMEOUTS),
        #[cfg(test)]
        tests: &[warns("leaf { port: 1, write_deadline: 1 }", NO_TIMEOUTS)],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_timeout"],
        effect: Effect::Missing(NO_TIMEOUTS),
        #[cfg(test)]
        tests: &[warns("leaf { port: 1, write_timeout: 1 }", NO_TIMEOUTS)],
        ..Opt::NEW
    },
    Opt {
        keys: &["compression"],
        about: "When this hub compresses what it sends to leaves: `s2_auto` above a round-trip time \
                of 10 ms, `s2_fast` always, `accept` if the leaf wants it, and `off` never. A block \
                such as `{mode: s2_auto, rtt_thresholds: [\"50ms\"]}` sets another time.",
        default: "\"s2_auto\"",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            draft.options.compression = compression::read(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("leaf { port: 1, compression: s2_best }", |o| {
                o.leaves.iter().any(|it| it.compression.name() == "s2_fast")
            }),
            reads("leaf { port: 1, compression { rtt: ['1ms'] } }", |o| {
                o.leaves
                    .iter()
                    .any(|it| it.compression.compresses(Duration::from_millis(2)))
            }),
            fails(
                "leaf { port: 1, compression: zip }",
                "1:30: compression must be off, accept, s2_auto or s2_fast, true or false, or a \
                 block with mode and rtt_thresholds, not the string \"zip\"",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["min_version", "minimum_version"],
        about: "Oldest version of a leaf that this hub accepts.",
        example: "\"2.10.0\"",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            let version = Version::parse(text(value)?).filter(|it| *it >= VERSION_IN_CONNECT);
            let mistake = || format!("min_version must be a version from {VERSION_IN_CONNECT} on");
            draft.options.version_min = Some(version.ok_or_else(|| Reason::Leaf(mistake()))?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "leaf { port: 1, min_version: '2.7.4' }",
            "1:30: min_version must be a version from 2.8.0 on",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["isolate_leafnode_interest", "isolate"],
        about: "Whether no leaf connection of this server learns the subscriptions behind another \
                one. This saves traffic and memory with many leaves, and is no permission.",
        default: "false",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            draft.options.isolates = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("leaf { port: 1, isolate: true }", |o| {
            o.leaves.iter().any(|it| it.isolates)
        })],
        ..Opt::NEW
    },
];

fn read_block(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value)) else {
        return;
    };
    let mut block = LeafDraft::default();
    block.options.reconnect_delay = RECONNECT_DEFAULT;
    block.options.compression = compression::DEFAULT;
    let errors = findings.errors.len();
    let positions = entries::apply(&[BLOCK], STRICT, map, &mut block, findings);
    // After an error, an option may still have its default value.
    if findings.errors.len() > errors {
        return;
    }
    let mut options = block.options;
    if options.port == 0 {
        if !positions.contains_key("remotes") {
            return findings.ignore(
                &entry.key_position,
                "leafnodes has neither a port nor remotes",
            );
        }
        for key in ["tls", "authorization"] {
            if let Some(at) = positions.get(key) {
                findings.ignore(
                    at,
                    &format!("{key:?} needs a port, and does not apply to remotes"),
                );
            }
        }
    }
    if !options.maps_certificates() {
        for (name, at) in block.without_password {
            findings.refuse(&at, Reason::Login(LoginError::UserWithoutPassword(name)));
        }
    }
    if let Some(tls) = &options.tls {
        for remote in &mut options.remotes {
            remote.default_pins.clone_from(&tls.pinned_certs);
        }
    }
    if options.host.is_empty() {
        options.host = HOST_DEFAULT.to_owned();
    }
    draft.options.leaves = Some(options);
    draft.leaf_accounts = block.accounts;
}

/// Checks the accounts that the block names, when those of the file are known.
pub(crate) fn check_accounts(draft: &Draft, findings: &mut Findings) {
    let spec = &draft.options.accounts;
    let is_system = |name: &str| spec.system.as_deref() == Some(name);
    for (name, at) in &draft.leaf_accounts {
        let is_listed = spec.accounts.iter().any(|it| *it.name == **name);
        let text = match spec.has_resolver {
            true if nkey::decode(KeyKind::Account, name).is_err() => {
                "with an operator, leafnodes needs a public key as account".to_owned()
            }
            false if !is_listed && name != DEFAULT_ACCOUNT && !is_system(name) => {
                format!("leafnodes names the unknown account {name:?}")
            }
            _ => continue,
        };
        findings.refuse(at, Reason::Leaf(text));
    }
    let mut remotes = draft.options.remotes().iter();
    if let Some(at) = &draft.jetstream.extension
        && remotes.any(|it| is_system(&it.remote.account))
    {
        let text = "will_extend is not supported: give this server its own JetStream domain";
        findings.refuse(at, Reason::Leaf(text.into()));
    }
}
