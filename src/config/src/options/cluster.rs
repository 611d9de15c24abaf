//! Options for clusters.

use std::time::Duration;

use gnatsd_core::permissions::Rules;
use gnatsd_core::position::Position;

use super::callout::mistake;
use super::{logins, permissions, tls};
use crate::block::{Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::draft::Draft;
#[cfg(test)]
use crate::draft::cluster::ALONE;
use crate::draft::cluster::{ClusterDraft, route_url};
use crate::entries::{self, Unknown};
use crate::error::{ClusterError, Reason};
use crate::findings::Findings;
use crate::flag::{Flag, Section};
use crate::settings::{Advertise, ClusterOptions};
#[cfg(test)]
use crate::test_support::{does_nothing, fails, reads, warns};
use crate::values::{self, bool, int, listen, port, positive_or, text};

/// Top-level cluster options and the flags that override them.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["cluster"],
        about: "Connections to other servers. Without a port for them, the server runs alone. A reload can change \
                most options of a cluster, but it cannot add or remove the cluster.",
        effect: Effect::Read(|draft, entry, findings| {
            let value = &entry.value;
            let Some(map) = findings.take(&value.position, values::map(&value.value)) else {
                return;
            };
            draft.cluster = ClusterDraft {
                position: Some(entry.key_position.clone()),
                ..ClusterDraft::default()
            };
            entries::apply(
                &[BLOCK],
                Unknown::WarnInService,
                map,
                &mut draft.cluster.options,
                findings,
            );
        }),
        #[cfg(test)]
        tests: &[
            warns("cluster { routes = [nats://h:1] }", ALONE),
            reads("cluster { port: 6222, routes = [nats://h:1] }", |o| {
                o.cluster.as_ref().is_some_and(|c| c.routes.len() == 1)
            }),
            does_nothing("--cluster="),
        ],
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["cluster", "cluster_listen"],
            ValueKind::Text,
            Section::Cluster,
            "    --cluster <cluster-url>",
            "Cluster URL for solicited routes",
        )),
        about: "Starts a cluster on the address of a URL, which can contain a user and a password. The port \
                -1 selects a free one. An empty value disables the cluster of the file.",
        effect: Effect::Set(|draft, value| {
            draft.cluster.url = Some(text(value)?.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("--cluster nats://h:1", |o| {
                o.cluster.as_ref().is_some_and(|c| c.port == 1)
            }),
            fails(
                "--cluster nats://u@h:1",
                "expected cluster password to be set",
            ),
            fails(
                "-cluster nats://127.0.0.1",
                "invalid value \"nats://127.0.0.1\" for flag -cluster: missing port in address; write it like nats://host:6222",
            ),
            reads("-cluster nats://u:p@h:-1/", |o| {
                o.cluster
                    .as_ref()
                    .is_some_and(|c| (&*c.host, c.port, &*c.user) == ("h", -1, "u"))
            }),
            fails(
                "-cluster nats://h:-2",
                "invalid value \"nats://h:-2\" for flag -cluster: invalid port; write it like nats://host:6222",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["routes"],
            ValueKind::Text,
            Section::Cluster,
            "    --routes <rurl-1, rurl-2>",
            "Routes to solicit and connect",
        )),
        about: "URLs of other servers in the cluster, separated by commas. An empty value removes the routes \
                of the file.",
        effect: Effect::Set(|draft, value| {
            draft.cluster.routes = Some(text(value)?.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            does_nothing("--routes="),
            reads(
                "--cluster nats://h:1 --routes nats://a:1,,nats://b:1,",
                |o| o.cluster.as_ref().is_some_and(|c| c.routes.len() == 2),
            ),
            fails(
                "--cluster nats://h:1 --routes nats://a:1,nats://u:secret@b",
                "error parsing route url [\"nats://u:xxxxx@b\"]: missing port in address; write it like nats://host:6222",
            ),
            fails(
                "--cluster nats://h:0 --routes nats://a:1",
                "solicited routes require cluster capabilities, e.g. --cluster",
            ),
            fails(
                "--routes nats://h:1",
                "solicited routes require cluster capabilities, e.g. --cluster",
            ),
        ],
        ..Opt::NEW
    },
];

/// Options in the `cluster` block.
pub(crate) const BLOCK: &[Opt<ClusterOptions>] = &[
    Opt {
        keys: &["name"],
        flag: Some(Flag::new(
            &["cluster_name"],
            ValueKind::Text,
            Section::Cluster,
            "    --cluster_name <string>",
            "Cluster name",
        )),
        about: "Name of the cluster. Without it, the server adopts the name of another member.",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            let name = text(value)?;
            if name.contains(' ') {
                return Err(Reason::Cluster(ClusterError::NameSpaces));
            }
            if name == "_" {
                return Err(Reason::Cluster(ClusterError::NameReserved));
            }
            cluster.name = (!name.is_empty()).then(|| name.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "cluster { name: 'a b' }",
                "1:17: cluster name cannot contain spaces",
            ),
            fails("cluster { name: _ }", "1:17: cluster name is reserved"),
            warns(
                "--cluster_name a",
                "--cluster_name has no effect without a cluster",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["listen"],
        about: "Address and port for routes in one value.",
        needs_value: true,
        effect: Effect::Set(|cluster, value| {
            let (host, number) = listen(value)?;
            cluster.port = port(number)?;
            if let Some(host) = host {
                cluster.host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "cluster { listen: a:b }",
            "1:19: listen: Could not parse port \"b\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["host", "net"],
        about: "Address or host name for routes.",
        effect: Effect::Set(|cluster, value| {
            cluster.host = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "cluster { net: 5 }",
            "1:16: net must be a string, not a number; put it in quotes",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["port"],
        about: "Port for routes. Without a port, there is no cluster.",
        needs_value: true,
        effect: Effect::Set(|cluster, value| {
            cluster.port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "cluster { port: 70000 }",
            "1:17: port: 70000 is not a port from -1 to 65535",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["authorization"],
        about: "User and password that other servers log in with, and `permissions` as in the `cluster` block. \
                An omitted list in them allows nothing.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|cluster, entry, findings| {
            let value = &entry.value;
            let Some((logins, _)) = logins::read(value, findings) else {
                return;
            };
            if logins.authorization.users.is_some() {
                findings.refuse(&value.position, Reason::Cluster(ClusterError::Users));
            }
            if logins.authorization.callout.is_some() {
                findings.refuse(&value.position, mistake("cannot decide about routes"));
            }
            // Without a user, any server could join the cluster.
            if !logins.authorization.token.is_empty() {
                findings.refuse(&value.position, Reason::Cluster(ClusterError::Token));
            } else if let Some(error) = logins::lost_password(&logins.authorization) {
                findings.refuse(&value.position, Reason::Login(error));
            }
            if let Some(permissions) = logins.default_permissions() {
                permissions.warn_for_routes(findings);
                set_permissions(
                    cluster,
                    permissions.rules.clone(),
                    &value.position,
                    findings,
                );
            }
            let authorization = logins.authorization;
            cluster.user = authorization.user;
            cluster.password = authorization.password;
            cluster.timeout = authorization.timeout;
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "cluster { authorization { users: [ {user: a, password: b} ] } }",
                "1:25: Cluster authorization does not allow multiple users",
            ),
            fails(
                "cluster { authorization { token: a } }",
                "1:25: Cluster authorization does not support tokens",
            ),
            fails(
                "cluster { authorization { password: a } }",
                "1:25: a password needs a user name, otherwise nobody has to log in",
            ),
            warns(
                "cluster { port: 1, authorization { permissions { import: a } } }",
                "permissions of the cluster name no subject to export, so clients send no messages to other \
                 servers; to allow all add: export: \">\"",
            ),
            warns(
                "cluster { authorization { user: a, password: b, timeout: 2 } }",
                ALONE,
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["routes"],
        about: "URLs of other servers in the cluster. `tls://` needs a `tls` block.",
        change: Change::Live,
        effect: Effect::Read(|cluster, entry, findings| {
            let value = &entry.value;
            let wanted = "a list of URLs";
            let Some(items) = findings.take(&value.position, values::array(&value.value, wanted))
            else {
                return;
            };
            cluster.routes.clear();
            for item in items {
                let url = values::item_text(&item.value, wanted)
                    .and_then(|text| route_url(text).map_err(Reason::Cluster));
                cluster.routes.extend(findings.take(&item.position, url));
            }
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "cluster { routes: ['://x'] }",
                "1:20: error parsing route url [\"://x\"]: missing scheme; write it like nats://host:6222",
            ),
            fails(
                "cluster { routes: 'nats://h:1' }",
                "1:19: routes must be a list of URLs, not a string",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["tls"],
        about: "TLS for routes, with the keys of the `tls` block.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|cluster, entry, findings| {
            cluster.tls = tls::read_block(entry, tls::Port::Routes, findings);
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "cluster { tls { verify: 1 } }",
                "1:25: verify must be true or false, not the number 1",
            ),
            fails(
                "cluster { port: 1, tls { verify_and_map: true } }",
                "1:20: verify_and_map needs the user that certificates must name, in the authorization block \
                 of the cluster",
            ),
            warns(
                "cluster { tls { verify: false } }",
                "routes always need a certificate",
            ),
            warns(
                "cluster { tls { first: auto } }",
                "routes always start with the handshake",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["cluster_advertise", "advertise"],
        flag: Some(Flag::new(
            &["cluster_advertise"],
            ValueKind::Text,
            Section::Cluster,
            "    --cluster_advertise <string>",
            "Cluster URL to advertise to other servers",
        )),
        about: "Address that other servers connect to instead of the one that the server listens on.",
        change: Change::NewConnections,
        effect: Effect::Set(|cluster, value| {
            cluster.advertise = Advertise::parse(text(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            warns(
                "--cluster_advertise h:1",
                "--cluster_advertise has no effect without a cluster",
            ),
            fails(
                "cluster { advertise: 'a:b:c' }",
                "1:22: advertise: invalid address \"a:b:c\": too many colons",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_advertise"],
        flag: Some(Flag::new(
            &["no_advertise"],
            ValueKind::BoolOrWord,
            Section::Cluster,
            "    --no_advertise <bool>",
            "Do not advertise known cluster IPs to clients",
        )),
        about: "Whether clients are not told the addresses of other servers.",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            cluster.no_advertise = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            does_nothing("--no_advertise=false"),
            does_nothing("--no_advertise false"),
            reads("--no_advertise true --cluster nats://h:1", |o| {
                o.cluster.as_ref().is_some_and(|c| c.no_advertise)
            }),
            warns(
                "--no_advertise",
                "--no_advertise has no effect without a cluster",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["connect_retries"],
        flag: Some(Flag::new(
            &["connect_retries"],
            ValueKind::Int,
            Section::Cluster,
            "    --connect_retries <number>",
            "For implicit routes, number of connect retries",
        )),
        about: "Number of further attempts to connect to a server that another one has named. By default, a former \
                member is tried for an hour, and any other server for three minutes.",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            // A negative number has the effect of 0, as in nats-server.
            cluster.connect_retries = positive_or(int(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("cluster { port: 1, connect_retries: 5 }", |o| {
                o.cluster.as_ref().is_some_and(|c| c.connect_retries == 5)
            }),
            reads("cluster { port: 1, connect_retries: -1 }", |o| {
                o.cluster.as_ref().is_some_and(|c| c.connect_retries == 0)
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["permissions"],
        about: "Subjects that clients may get messages for from other servers (`import`), and subjects that \
                other servers may get messages for (`export`). Each is a list or a map with `allow` and \
                `deny`. An omitted list allows all.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|cluster, entry, findings| {
            if let Some(permissions) = permissions::read(&entry.value, findings) {
                let position = &entry.value.position;
                set_permissions(cluster, permissions.into_open_rules(), position, findings);
            }
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "cluster { permissions: 5 }",
                "1:24: permissions must be a block in { }, not a number",
            ),
            warns(
                "cluster { authorization { permissions { import: a } }, permissions { import: b } }",
                "these permissions replace the earlier ones of the cluster",
            ),
            warns(
                "cluster { permissions { import: a, allow_responses: true } }",
                "\"allow_responses\" is not supported here: ",
            ),
            reads("cluster { port: 1, permissions { import: a } }", |o| {
                let cluster = o.cluster.as_ref();
                let rules = cluster.and_then(|cluster| cluster.permissions.as_ref());
                rules.is_some_and(|r| r.publish.allow.is_some() && r.subscribe.allow.is_none())
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["connect_backoff"],
        about: "Whether the time between failed attempts to connect grows to 30 seconds, instead of 1 second.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            cluster.connect_backoff = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("cluster { port: 1, connect_backoff: true }", |o| {
            o.cluster.as_ref().is_some_and(|c| c.connect_backoff)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_interval"],
        is_duration: true,
        about: "Time between two PINGs to another server. Without it, that of clients applies. It is at most 30 \
                seconds.",
        example: "\"30s\"",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            let none = Duration::ZERO;
            let interval = values::seconds_or_duration(value, none)?;
            cluster.ping_interval = Some(interval).filter(|interval| !interval.is_zero());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("cluster { port: 1, ping_interval: \"30s\" }", |o| {
            let cluster = o.cluster.as_ref();
            cluster.is_some_and(|c| c.ping_interval == Some(Duration::from_secs(30)))
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_max"],
        about: "Number of unanswered PINGs after which another server is disconnected. Without it, that of \
                clients applies.",
        example: "2",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            cluster.ping_max = Some(positive_or(int(value)?, 0)?).filter(|&max| max > 0);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("cluster { port: 1, ping_max: 3 }", |o| {
            o.cluster.as_ref().is_some_and(|c| c.ping_max == Some(3))
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_deadline"],
        is_duration: true,
        about: "A route is closed if its socket takes nothing in the second half of this time. Without \
                it, that of clients applies, but at least 10 s.",
        example: "\"10s\"",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            let none = Duration::ZERO;
            let deadline = values::seconds_or_duration(value, none)?;
            cluster.write_deadline = Some(deadline).filter(|deadline| !deadline.is_zero());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("cluster { port: 1, write_deadline: \"10s\" }", |o| {
            let cluster = o.cluster.as_ref();
            cluster.is_some_and(|c| c.write_deadline == Some(Duration::from_secs(10)))
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["pool_size"],
        about: "Smallest number of connections to a nats-server with a route pool, besides those for single \
                accounts. With -1, there is only one connection, as to all other servers.",
        default: "3",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            cluster.pool_size = match int(value)? {
                ..0 => 0,
                size => positive_or(size, ClusterOptions::default().pool_size)?,
            };
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("cluster { port: 1, pool_size: 5 }", |o| {
                o.cluster.as_ref().is_some_and(|c| c.pool_size == 5)
            }),
            reads("cluster { port: 1, pool_size: -1 }", |o| {
                o.cluster.as_ref().is_some_and(|c| c.pool_size == 0)
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["accounts"],
        about: "Accounts that have a connection of their own to each nats-server with a route pool. The system \
                account always has one. Use the same list as these servers.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|cluster, value| {
            let wanted = "a list of account names";
            let names = values::array(value, wanted)?.iter();
            let names = names.map(|item| values::item_text(&item.value, wanted).map(str::to_owned));
            cluster.pinned_accounts = names.collect::<Result<_, _>>()?;
            cluster.pinned_accounts.sort();
            cluster.pinned_accounts.dedup();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("cluster { port: 1, accounts: [B, A, B] }", |o| {
                o.cluster
                    .as_ref()
                    .is_some_and(|c| c.pinned_accounts == ["A", "B"])
            }),
            fails(
                "cluster { accounts: A }",
                "1:21: accounts must be a list of account names, not a string",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["compression"],
        effect: Effect::Missing("messages to other servers are not compressed"),
        #[cfg(test)]
        tests: &[warns(
            "cluster { compression: on }",
            "messages to other servers are not compressed",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_timeout"],
        effect: Effect::Missing("another server is disconnected after the write deadline"),
        #[cfg(test)]
        tests: &[warns(
            "cluster { write_timeout: retry }",
            "another server is disconnected after the write deadline",
        )],
        ..Opt::NEW
    },
];

/// Sets the permissions of routes, and warns about the parts that have no effect.
fn set_permissions(
    cluster: &mut ClusterOptions,
    rules: Rules,
    position: &Position,
    findings: &mut Findings,
) {
    if rules.responses.is_some() {
        let text = "\"allow_responses\" is not supported here: routes carry only the subjects in \
                    import and export";
        findings.ignore(position, text);
    }
    if cluster.permissions.replace(rules).is_some() {
        let text = "these permissions replace the earlier ones of the cluster";
        findings.ignore(position, text);
    }
}
