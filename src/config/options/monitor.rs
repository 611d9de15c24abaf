//! Options for the monitoring port.

use crate::config::block::{Change, Effect, Opt};
use crate::config::cli::ValueKind;
use crate::config::draft::Draft;
use crate::config::flag::{Flag, Section};
#[cfg(test)]
use crate::config::test_support::{fails, reads, warns};
use crate::config::values::{int, listen, port};

/// Options for the monitoring port.
pub(in crate::config) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["http_port", "monitor_port"],
        flag: Some(Flag::new(
            &["m", "http_port"],
            ValueKind::Int,
            Section::Server,
            "-m, --http_port <port>",
            "Use port for http monitoring",
        )),
        about: "Port for monitoring over HTTP, on the same address as the port for clients. -1 selects \
                a free port.",
        example: "8222",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.http_port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("net: h; monitor_port: 8222", |o| {
                o.http_host == "h" && o.http_port == 8222
            }),
            reads("--http_port -1", |o| o.http_port == -1),
            fails(
                "http_port: -2",
                "1:12: http_port: -2 is not a port from -1 to 65535",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["http"],
        about: "Address and port for monitoring over HTTP in one value.",
        example: "\"127.0.0.1:8222\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let (host, number) = listen(value)?;
            draft.options.http_port = port(number)?;
            if host.is_some() {
                draft.http_host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("http: 8222; monitor_port: 8223", |o| o.http_port == 8223),
            reads("net: h; http: 'i:1'\nhttp_port: 2", |o| {
                o.http_host == "i" && o.http_port == 2
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["https_port"],
        flag: Some(Flag::new(
            &["ms", "https_port"],
            ValueKind::Int,
            Section::Server,
            "-ms,--https_port <port>",
            "Use port for https monitoring",
        )),
        about: "Port for monitoring over HTTPS instead, with the certificate of the tls block.",
        example: "8222",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.https_port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("-ms 8443 --tlscert a --tlskey b", |o| {
            o.https_port == 8443
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["https"],
        about: "Address and port for monitoring over HTTPS in one value.",
        example: "\"127.0.0.1:8222\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let (host, number) = listen(value)?;
            draft.options.https_port = port(number)?;
            if host.is_some() {
                draft.http_host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("tls {}; https: ':8443'", |o| {
            o.https_port == 8443 && o.http_host == "0.0.0.0"
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["http_base_path"],
        effect: Effect::Missing("the monitoring pages have no path in front of their names"),
        #[cfg(test)]
        tests: &[warns(
            "http_base_path: /nats",
            "\"http_base_path\" is not supported: ",
        )],
        ..Opt::NEW
    },
];
