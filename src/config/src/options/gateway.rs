//! Options for the connections to other clusters.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::dial::ServerUrl;
use gnatsd_core::gateway::{NAME_BYTES_MAX, is_cluster_name};

use super::leaves::remotes::list;
use super::{logins, tls};
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Located, Value};
use crate::draft::Draft;
use crate::entries::{self, STRICT, Unknown};
use crate::error::{ConfigError, Reason};
use crate::findings::Findings;
use crate::settings::{Advertise, ClusterEntry, GatewayOptions};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::url::parse_gateway;
use crate::values::{self, bool, int, listen, port, positive_or, text};

/// What `gateways` takes, in an error message.
const ENTRIES: &str = "a list of blocks such as {name: WEST, url: \"nats://west:7222\"}";
/// Error for a single server that stores streams.
const NEEDS_CLUSTER: &str = "with JetStream, gateway needs a server_name and a cluster block with a \
                             port, also for a single server";

/// Top-level option for gateways.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[Opt {
    keys: &["gateway"],
    about: "Connections to other clusters. A reload can change their list, logins and \
                certificates, but it cannot add or remove the block.",
    effect: Effect::Read(read_block),
    #[cfg(test)]
    tests: &[
        fails("gateway { port: 1 }", "1:1: gateway needs a name"),
        fails("gateway { name: A }", "1:1: gateway needs a port"),
        fails(
            "cluster { name: B, port: 1 }\ngateway { name: A, port: 2 }",
            "2:1: the gateway has the name \"A\", but its cluster \"B\"",
        ),
        reads("cluster { port: 1 }\ngateway { name: A, port: 2 }", |o| {
            o.cluster
                .as_ref()
                .is_some_and(|it| it.name.as_deref() == Some("A"))
        }),
        fails(
            "jetstream {}\ngateway { name: A, port: 1 }",
            "2:1: with JetStream, gateway needs a server_name and a cluster block with a port, \
             also for a single server",
        ),
    ],
    ..Opt::NEW
}];

/// Options in the `gateway` block.
pub(crate) const BLOCK: &[Opt<GatewayOptions>] = &[
    Opt {
        keys: &["name"],
        about: "Name of this cluster. The `cluster` block must have the same one, or none.",
        example: "EAST",
        effect: Effect::Set(|gateway, value| {
            gateway.name = name(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "gateway { name: 'A B', port: 1 }",
            "1:17: the name of a cluster has 1 to 256 bytes, and no blanks",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["listen"],
        about: "Address and port for gateways in one value.",
        example: "\"0.0.0.0:7222\"",
        needs_value: true,
        effect: Effect::Set(|gateway, value| {
            let (host, number) = listen(value)?;
            gateway.port = port(number)?;
            if let Some(host) = host {
                gateway.host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("gateway { name: A, listen: 'h:2' }", |o| {
            o.gateway
                .as_ref()
                .is_some_and(|it| it.host == "h" && it.port == 2)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["host", "net"],
        about: "Address or host name for gateways.",
        effect: Effect::Set(|gateway, value| {
            gateway.host = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("gateway { name: A, port: 1, net: h }", |o| {
            o.gateway.as_ref().is_some_and(|it| it.host == "h")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["port"],
        about: "Port for gateways, usually 7222. -1 selects a free one.",
        needs_value: true,
        effect: Effect::Set(|gateway, value| {
            gateway.port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("gateway { name: A, port: -1 }", |o| {
            o.gateway.as_ref().is_some_and(|it| it.port == -1)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["advertise"],
        about: "Address that other clusters dial instead of the one that the server listens on, \
                such as that of a load balancer.",
        effect: Effect::Set(|gateway, value| {
            gateway.advertise = Advertise::parse(text(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, advertise: 'h:2' }",
            |o| o.gateway.as_ref().is_some_and(|it| it.advertise.is_some()),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["gateways"],
        about: "The clusters to dial. The server skips its own, so all can share one list. It \
                also dials the clusters that it discovers.",
        example: "[{name: WEST, url: \"nats://west.example.com:7222\"}]",
        change: Change::Live,
        effect: Effect::Read(|gateway, entry, findings| {
            let value = &entry.value;
            let items = findings.take(&value.position, values::array(&value.value, ENTRIES));
            gateway.clusters.clear();
            for item in items.unwrap_or_default() {
                read_entry(item, &mut gateway.clusters, findings);
            }
        }),
        #[cfg(test)]
        tests: &[
            reads(
                "gateway { name: A, port: 1, gateways: [{name: A, url: 'x://a:1'}, {name: B, url: 'x://b:1'}] }",
                |o| o.gateway.as_ref().is_some_and(|it| it.clusters.len() == 1),
            ),
            fails(
                "gateway { name: A, port: 1, gateways: [{name: B}] }",
                "1:40: an entry of gateways needs a name and a url",
            ),
            fails(
                "gateway { name: A, port: 1, gateways: [{name: B, url: '//a:1'}, {name: B, url: '//b:1'}] }",
                "1:65: the cluster \"B\" is listed twice",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["reject_unknown_cluster", "reject_unknown"],
        about: "Whether only the clusters in `gateways` are accepted and dialled.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|gateway, value| {
            gateway.rejects_unknown = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, reject_unknown: true }",
            |o| o.gateway.as_ref().is_some_and(|it| it.rejects_unknown),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["authorization"],
        about: "`user`, `password` and `timeout` for the logins of other clusters. This server \
                uses the same login for a cluster whose URLs have none.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(read_login),
        #[cfg(test)]
        tests: &[
            reads(
                "gateway { name: A, port: 1, authorization { user: u, password: p } }",
                |o| o.gateway.as_ref().is_some_and(|it| it.login.user == "u"),
            ),
            fails(
                "gateway { name: A, port: 1, authorization { token: t } }",
                "1:43: the authorization of gateways has only user, password and timeout",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["tls"],
        about: "TLS for gateways, with the keys of the `tls` block. Both ends show their \
                certificates.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|gateway, entry, findings| {
            gateway.tls = tls::read_block(entry, tls::Port::Routes, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "gateway { name: A, port: 1, tls { verify: 1 } }",
            "1:43: verify must be true or false, not the number 1",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["connect_retries"],
        about: "Number of further attempts to reach a discovered cluster that no longer dials \
                this server. By default, it is tried for an hour. A listed cluster is dialled \
                for ever.",
        change: Change::Live,
        effect: Effect::Set(|gateway, value| {
            gateway.connect_retries = positive_or(int(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, connect_retries: 5 }",
            |o| o.gateway.as_ref().is_some_and(|it| it.connect_retries == 5),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["connect_backoff"],
        about: "Whether the time between failed attempts to reach a listed cluster grows to 30 \
                seconds, instead of 1 second.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|gateway, value| {
            gateway.connect_backoff = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, connect_backoff: true }",
            |o| o.gateway.as_ref().is_some_and(|it| it.connect_backoff),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_interval"],
        about: "Time between two PINGs to another cluster. Without it, that of clients applies. \
                It is at most 15 seconds.",
        is_duration: true,
        example: "\"5s\"",
        change: Change::Live,
        effect: Effect::Set(|gateway, value| {
            gateway.ping_interval = Some(values::seconds_or_duration(value, Duration::ZERO)?)
                .filter(|it| !it.is_zero());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, ping_interval: '5s' }",
            |o| {
                o.gateway
                    .as_ref()
                    .is_some_and(|it| it.ping_interval == Some(Duration::from_secs(5)))
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_max"],
        about: "Number of unanswered PINGs after which another cluster is dialled again. Without \
                it, that of clients applies.",
        example: "2",
        change: Change::Live,
        effect: Effect::Set(|gateway, value| {
            gateway.ping_max = Some(positive_or(int(value)?, 0)?).filter(|&max| max > 0);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("gateway { name: A, port: 1, ping_max: 3 }", |o| {
            o.gateway.as_ref().is_some_and(|it| it.ping_max == Some(3))
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_deadline"],
        about: "A connection is closed if its socket takes nothing in the second half of this \
                time. Without it, that of clients applies, but at least 10 s.",
        is_duration: true,
        example: "\"10s\"",
        change: Change::Live,
        effect: Effect::Set(|gateway, value| {
            gateway.write_deadline = Some(values::seconds_or_duration(value, Duration::ZERO)?)
                .filter(|it| !it.is_zero());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, write_deadline: '5s' }",
            |o| {
                o.gateway
                    .as_ref()
                    .is_some_and(|it| it.write_deadline == Some(Duration::from_secs(5)))
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_timeout"],
        effect: Effect::Missing("a connection is closed at its write deadline"),
        #[cfg(test)]
        tests: &[warns(
            "gateway { name: A, port: 1, write_timeout: retry }",
            "a connection is closed at its write deadline",
        )],
        ..Opt::NEW
    },
];

/// Options of an entry of `gateways`.
pub(crate) const ENTRY: &[Opt<ClusterEntry>] = &[
    Opt {
        keys: &["name"],
        about: "Name of the other cluster.",
        change: Change::Live,
        effect: Effect::Set(|cluster, value| {
            Arc::make_mut(&mut cluster.remote).name = name(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, gateways: [{name: B, url: '//b:1'}] }",
            |o| {
                o.gateway
                    .as_ref()
                    .is_some_and(|it| it.clusters[0].remote.name == "B")
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["url", "urls"],
        about: "URL of a member of that cluster, or a list of them. `tls://` needs a `tls` block. A \
                login stands in front of the host, as in \
                `nats://gate:s3cret@west.example.com:7222`.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|cluster, entry, findings| {
            Arc::make_mut(&mut cluster.remote)
                .urls
                .extend(list(entry, url, findings));
        }),
        #[cfg(test)]
        tests: &[fails(
            "gateway { name: A, port: 1, gateways: [{name: B, url: 'nats://u@b:1'}] }",
            "1:55: invalid url of a gateway: the user has no password",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["tls"],
        about: "TLS for dialling this cluster, in place of that of the `gateway` block.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|cluster, entry, findings| {
            cluster.tls = tls::read_block(entry, tls::Port::Remote, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "gateway { name: A, port: 1, gateways: [{name: B, url: '//b:1', tls {}}] }",
            |o| {
                o.gateway
                    .as_ref()
                    .is_some_and(|it| it.tls_for("B").is_some() && it.tls_for("C").is_none())
            },
        )],
        ..Opt::NEW
    },
];

fn mistake(text: impl Into<String>) -> Reason {
    Reason::Gateway(text.into())
}

fn name(value: &Value) -> Result<String, Reason> {
    match text(value)? {
        name if is_cluster_name(name) && name != "_" => Ok(name.to_owned()),
        _ => Err(mistake(format!(
            "the name of a cluster has 1 to {NAME_BYTES_MAX} bytes, and no blanks"
        ))),
    }
}

fn url(text: &str) -> Result<ServerUrl, Reason> {
    parse_gateway(text).map_err(|why| mistake(format!("invalid url of a gateway: {why}")))
}

fn read_block(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let (value, position) = (&entry.value, &entry.key_position);
    let Some(map) = findings.take(&value.position, values::map(&value.value)) else {
        return;
    };
    let (mut gateway, errors) = (GatewayOptions::default(), findings.errors.len());
    entries::apply(
        &[BLOCK],
        Unknown::WarnInService,
        map,
        &mut gateway,
        findings,
    );
    match (gateway.name.is_empty(), gateway.port) {
        _ if findings.errors.len() > errors => {}
        _ if map.is_empty() => findings.ignore(position, "gateway is empty, and has no effect"),
        (true, _) => findings.refuse(position, mistake("gateway needs a name")),
        (_, 0) => findings.refuse(position, mistake("gateway needs a port")),
        _ => {
            gateway.clusters.retain(|it| it.remote.name != gateway.name);
            draft.gateway = Some((gateway, position.clone()));
        }
    }
}

/// Adds an entry of `gateways` to `clusters`, unless it is invalid.
fn read_entry(item: &Located, clusters: &mut Vec<ClusterEntry>, findings: &mut Findings) {
    let map = values::map(&item.value).map_err(|_| values::wrong_item(&item.value, ENTRIES));
    let Some(map) = findings.take(&item.position, map) else {
        return;
    };
    let (mut cluster, errors) = (ClusterEntry::default(), findings.errors.len());
    entries::apply(&[ENTRY], STRICT, map, &mut cluster, findings);
    let name = &cluster.remote.name;
    if findings.errors.len() > errors {
        return;
    } else if name.is_empty() || cluster.remote.urls.is_empty() {
        return findings.refuse(
            &item.position,
            mistake("an entry of gateways needs a name and a url"),
        );
    } else if clusters.iter().any(|it| it.remote.name == *name) {
        return findings.refuse(
            &item.position,
            mistake(format!("the cluster {name:?} is listed twice")),
        );
    }
    clusters.push(cluster);
}

fn read_login(gateway: &mut GatewayOptions, entry: &Entry, findings: &mut Findings) {
    let position = &entry.value.position;
    let Some((logins, _)) = logins::read(&entry.value, findings) else {
        return;
    };
    let login = &logins.authorization;
    // Each of these would be ignored, and the port would be more open than its file says.
    if login.users.is_some()
        || login.callout.is_some()
        || !login.token.is_empty()
        || logins.default_permissions().is_some()
    {
        let text = "the authorization of gateways has only user, password and timeout";
        findings.refuse(position, mistake(text));
    } else if let Some(error) = logins::lost_password(login) {
        findings.refuse(position, Reason::Login(error));
    }
    gateway.login = logins.authorization;
}

/// Enables the gateways, and gives their name to the cluster. `cluster_name` is that of its block.
pub(crate) fn finish(draft: &mut Draft, cluster_name: Option<&str>) -> Option<ConfigError> {
    let (gateway, position) = draft.gateway.take()?;
    if let Some(other) = cluster_name.filter(|it| *it != gateway.name) {
        let text = format!(
            "the gateway has the name {:?}, but its cluster {other:?}",
            gateway.name
        );
        return Some(ConfigError {
            position: Some(position),
            reason: mistake(text),
        });
    }
    match &mut draft.options.cluster {
        Some(cluster) => cluster.name = Some(gateway.name.clone()),
        // Without a catalogue, it would answer for the streams of all clusters.
        None if draft.jetstream.is_enabled => {
            return Some(ConfigError {
                position: Some(position),
                reason: mistake(NEEDS_CLUSTER),
            });
        }
        None => {}
    }
    draft.options.gateway = Some(gateway);
    None
}
