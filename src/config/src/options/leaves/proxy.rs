//! The block `proxy` of a remote, which leads its connections through an HTTP proxy.

use std::time::Duration;

use gnatsd_core::route::Address;

use crate::block::{Change, Effect, Opt};
use crate::conf::Entry;
use crate::entries::{self, STRICT};
use crate::error::Reason;
use crate::findings::Findings;
use crate::settings::ProxyOptions;
#[cfg(test)]
use crate::test_support::{fails, reads};
use crate::url::Url;
use crate::values::{self, text};

/// Default of [`ProxyOptions::timeout`]. The proxy must find the hub and connect to it.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Options of the block.
pub(crate) const PROXY: &[Opt<ProxyOptions>] = &[
    Opt {
        keys: &["url"],
        about: "Address of the HTTP proxy, such as `http://proxy:3128`.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|proxy, value| set_url(proxy, text(value)?)),
        #[cfg(test)]
        tests: &[fails(
            "leaf { remotes: [{url: 'ws://h', proxy {url: 'socks://p:1'}}] }",
            "1:46: the url of a proxy must look like http://host:port",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["username"],
        about: "User for the basic authentication at the proxy.",
        change: Change::NewConnections,
        effect: Effect::Set(|proxy, value| {
            proxy.user = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'ws://h', proxy {url: 'http://p:1', username: u}}] }",
            |o| o.remotes()[0].proxy.iter().any(|it| it.user == "u"),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["password"],
        about: "Password for the basic authentication at the proxy. It is sent without encryption.",
        is_secret: true,
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|proxy, value| {
            proxy.password = text(value)?.into();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'ws://h', proxy {url: 'http://p:1', password: x}}] }",
            |o| {
                o.remotes()[0]
                    .proxy
                    .iter()
                    .any(|it| it.password.reveal() == "x")
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["timeout"],
        about: "Longest wait for the HTTP proxy to connect to the hub.",
        default: "\"10s\"",
        is_duration: true,
        change: Change::NewConnections,
        effect: Effect::Set(|proxy, value| {
            proxy.timeout = values::seconds_or_duration(value, TIMEOUT_DEFAULT)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'ws://h', proxy {url: 'http://p:1', timeout: '3s'}}] }",
            |o| {
                o.remotes()[0]
                    .proxy
                    .iter()
                    .any(|it| it.timeout.as_secs() == 3)
            },
        )],
        ..Opt::NEW
    },
];

fn set_url(proxy: &mut ProxyOptions, text: &str) -> Result<(), Reason> {
    if text.is_empty() {
        return Ok(());
    }
    let url = Url::parse(text)
        .ok()
        .filter(|it| text.starts_with("http://") && !it.host.is_empty());
    let Url {
        user, host, port, ..
    } = url
        .ok_or_else(|| Reason::Leaf("the url of a proxy must look like http://host:port".into()))?;
    proxy.address = Some(Address { host, port });
    if let Some((user, password)) = user {
        (proxy.user, proxy.password) = (user, password.unwrap_or_default());
    }
    Ok(())
}

/// Reads the block. Returns `None` if it has no URL.
pub(super) fn read(entry: &Entry, findings: &mut Findings) -> Option<ProxyOptions> {
    let map = findings.take(&entry.value.position, values::map(&entry.value.value))?;
    let mut proxy = ProxyOptions {
        timeout: TIMEOUT_DEFAULT,
        ..ProxyOptions::default()
    };
    entries::apply(&[PROXY], STRICT, map, &mut proxy, findings);
    proxy.address.is_some().then_some(proxy)
}
