//! The other servers of the cluster and the configured routes that are down, as `/routez` and
//! `/statez` list them.

use gnatsd_core::route::{Address, DownRoute, MemberStatus};
use gnatsd_core::time::Time;
use gnatsd_host::text::host_port;
use serde::Serialize;

/// Returns the host and the port of a route, as in `cluster.urls` of `/varz`.
pub(super) fn url(address: &Address) -> String {
    host_port(&address.host, address.port)
}

/// Another server of the cluster. `T` is the format of a time.
#[derive(Serialize)]
pub(super) struct MemberInfo<'a, T> {
    id: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_error: Option<&'a str>,
}

impl<'a, T> MemberInfo<'a, T> {
    pub(super) fn new(member: &'a MemberStatus, time: impl FnOnce(Time) -> T) -> Self {
        MemberInfo {
            id: &member.identity.id,
            name: &member.identity.name,
            url: member.identity.address.as_ref().map(url),
            state: member.state.name(),
            since: member.since.map(time),
            last_error: member.last_error.as_deref(),
        }
    }
}

/// Configured route that leads to no member.
#[derive(Serialize)]
pub(super) struct DownRouteInfo<'a> {
    url: String,
    attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_error: Option<&'a str>,
}

impl<'a> From<&'a DownRoute> for DownRouteInfo<'a> {
    fn from(route: &'a DownRoute) -> Self {
        DownRouteInfo {
            url: url(&route.address),
            attempts: route.attempts,
            last_error: route.last_error.as_deref(),
        }
    }
}
