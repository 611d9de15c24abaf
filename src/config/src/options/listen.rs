//! Options for the client port and the name of the server.

use crate::block::{Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::draft::Draft;
use crate::error::Reason;
use crate::flag::{Flag, Section};
#[cfg(test)]
use crate::settings::PORT_RANDOM;
use crate::settings::{Advertise, HOST_DEFAULT, PORT_DEFAULT};
#[cfg(test)]
use crate::test_support::{fails, reads};
use crate::values::{self, int, listen, text};

/// Options for the client port and the name of the server.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["host", "net"],
        flag: Some(Flag::new(
            &["a", "addr", "net"],
            ValueKind::Text,
            Section::Server,
            "-a, --addr <host>",
            "Bind to host address (default: 0.0.0.0)",
        )),
        about: "Address or host name that the server listens on for clients.",
        default: "\"0.0.0.0\"",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            draft.options.host = host(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("net: h", |o| o.host == "h"),
            reads("host: ''", |o| o.host == HOST_DEFAULT),
            reads("--net h -a i", |o| o.host == "i" && o.http_host == "i"),
            fails("host: [1]", "1:7: host must be a string, not a list"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["port"],
        flag: Some(Flag::new(
            &["p", "port"],
            ValueKind::Int,
            Section::Server,
            "-p, --port <port>",
            "Use port for clients (default: 4222)",
        )),
        about: "Port for clients. -1 selects a free port.",
        default: "4222",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|draft, value| {
            draft.options.port = client_port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("port: 0", |o| o.port == PORT_DEFAULT),
            reads("Port: 6; port: 5", |o| o.port == 5),
            reads("-p 1 --port -1", |o| o.port == PORT_RANDOM),
            fails(
                "port: 70000",
                "1:7: port: 70000 is not a port from -1 to 65535",
            ),
            fails(
                "port: x",
                "1:7: port must be a whole number, not the string \"x\"",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["listen"],
        about: "Address and port in one value. A port alone leaves the address as it is.",
        example: "\"0.0.0.0:4222\"",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|draft, value| {
            let (host, port) = listen(value)?;
            draft.options.port = client_port(port)?;
            // A port alone must not reset the host. The server could otherwise become reachable
            // from outside although the file sets a loopback address.
            if let Some(host) = host {
                draft.options.host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("HOST: h; listen: 4333", |o| o.host == "h" && o.port == 4333),
            reads("listen: 127.0.0.1:5", |o| {
                o.host == "127.0.0.1" && o.port == 5
            }),
            reads("listen: \"[::1]:-1\"", |o| {
                o.host == "::1" && o.port == PORT_RANDOM
            }),
            reads("listen: 5; port: 6", |o| o.port == 6),
            reads("port: 6; listen: 5", |o| o.port == 5),
            fails(
                "listen: abc",
                "1:9: listen: Could not parse address string \"abc\"; write it as host:port",
            ),
            fails("listen: a:b", "1:9: listen: Could not parse port \"b\""),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["proxy_protocol"],
        about: "Whether a load balancer may name the address of a client in a PROXY header. \
                Whoever reaches the port can then claim any address. `websocket` has a key of its own.",
        default: "false",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            draft.options.proxy_protocol = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("proxy_protocol: true", |o| o.proxy_protocol),
            fails(
                "proxy_protocol: 2",
                "1:17: proxy_protocol must be true or false, not the number 2",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["client_advertise"],
        flag: Some(Flag::new(
            &["client_advertise"],
            ValueKind::Text,
            Section::Server,
            "    --client_advertise <string>",
            "Client URL to advertise to other servers",
        )),
        about: "Address that the server advertises to clients instead of the one it listens on.",
        example: "\"nats.example.com:4222\"",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            draft.options.client_advertise = Advertise::parse(text(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("client_advertise: h:7", |o| {
                let advertise = o.client_advertise.as_ref();
                advertise.is_some_and(|a| a.host == "h" && a.port == Some(7))
            }),
            reads("--client_advertise=", |o| o.client_advertise.is_none()),
            fails(
                "client_advertise: 'a:b:c'",
                "1:19: client_advertise: invalid address \"a:b:c\": too many colons",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["server_name"],
        flag: Some(Flag::new(
            &["n", "name", "server_name"],
            ValueKind::Text,
            Section::Server,
            "-n, --name, --server_name <name>",
            "Server name (default: its id)",
        )),
        about: "Name of the server in INFO and on the monitoring pages. Without it, the id of the \
                server is its name.",
        example: "\"gnatsd-1\"",
        effect: Effect::Set(|draft, value| {
            let name = text(value)?;
            // White space would make log lines and monitoring queries ambiguous.
            if name.contains(char::is_whitespace) {
                return Err(Reason::ServerName);
            }
            draft.options.server_name = (!name.is_empty()).then(|| name.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("server_name: a-1", |o| {
                o.server_name.as_deref() == Some("a-1")
            }),
            reads("-n me", |o| o.server_name.as_deref() == Some("me")),
            fails(
                "server_name: \"a b\"",
                "1:14: server name cannot contain spaces",
            ),
        ],
        ..Opt::NEW
    },
];

/// Returns `text` as the host, or the default host if it is empty.
fn host(text: &str) -> String {
    let host = if text.is_empty() { HOST_DEFAULT } else { text };
    host.to_owned()
}

/// Checks the port for client connections. 0 selects the default port.
fn client_port(number: i64) -> Result<i32, Reason> {
    Ok(match values::port(number)? {
        0 => PORT_DEFAULT,
        port => port,
    })
}
