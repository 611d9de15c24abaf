//! Checks from where, how and when a user may connect.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use jiff::Zoned;
use jiff::civil::Time;
use jiff::tz::TimeZone;

use super::denial::Denial;
use super::fields::Fields;
use crate::auth::ConnectionType;

/// The facts of a login that a JWT can restrict.
#[derive(Clone, Debug)]
pub struct Circumstances {
    /// The present, in the time zone of the server.
    pub now: Zoned,
    /// Address of the client. An IPv4 address is not mapped to IPv6.
    pub ip: IpAddr,
    /// Way in which the client is connected.
    pub kind: ConnectionType,
    /// Returns the time zone with a name such as `Europe/Berlin`.
    pub find_zone: fn(&str) -> Option<TimeZone>,
}

/// Checks the restrictions in the object `nats` of a user. Returns for how long they stay
/// fulfilled, which can be [`Duration::MAX`].
pub(super) fn check(nats: Fields<'_>, login: &Circumstances) -> Result<Duration, Denial> {
    if nats.flag("proxy_required")? {
        return Err(Denial::fault("proxy_required is not supported"));
    }
    check_connection_type(&nats.texts("allowed_connection_types")?, login.kind)?;
    let networks = match nats.text("src") {
        Ok(text) => text
            .split(',')
            .map(str::trim)
            .filter(|it| !it.is_empty())
            .collect(),
        Err(_) => nats.texts("src")?,
    };
    check_address(&networks, login.ip)?;
    let now = match nats.text("times_location")? {
        "" | "Local" => login.now.clone(),
        name => {
            let zone = (login.find_zone)(name).filter(|zone| !zone.is_unknown());
            let unknown = || Denial::fault("times_location is unknown").quoting(name);
            login.now.with_time_zone(zone.ok_or_else(unknown)?)
        }
    };
    check_time_of_day(&nats.objects("times")?, &now)
}

fn check_connection_type(allowed: &[&str], kind: ConnectionType) -> Result<(), Denial> {
    let own = kind.name();
    if allowed.is_empty() || allowed.iter().any(|name| name.eq_ignore_ascii_case(own)) {
        return Ok(());
    }
    Err(Denial::intended(format!(
        "allowed_connection_types does not include {own}"
    )))
}

fn check_address(networks: &[&str], ip: IpAddr) -> Result<(), Denial> {
    let mut is_allowed = networks.is_empty();
    for network in networks {
        let invalid = |_| Denial::fault("src has an invalid network").quoting(network);
        is_allowed |= match (network.parse().map_err(invalid)?, ip) {
            (IpNet::V6(network), IpAddr::V4(ip)) if network.prefix_len() >= 96 => {
                network.contains(&ip.to_ipv6_mapped())
            }
            (network, ip) => network.contains(&ip),
        };
    }
    is_allowed
        .then_some(())
        .ok_or_else(|| Denial::intended(format!("src does not include {ip}")))
}

/// Returns the time until the last end of the ranges that include `now`.
fn check_time_of_day(ranges: &[Fields<'_>], now: &Zoned) -> Result<Duration, Denial> {
    let mut longest = ranges.is_empty().then_some(Duration::MAX);
    for range in ranges {
        let time = |name| {
            let text = range.text(name)?;
            let time = Time::strptime("%H:%M:%S", text);
            time.map_err(|_| Denial::fault(format!("times has an invalid {name}")).quoting(text))
        };
        longest = longest.max(time_left(time("start")?, time("end")?, now));
    }
    longest.ok_or_else(|| Denial::intended("times does not include the present"))
}

/// Returns the time until `end`, or `None` outside of the range. A range may cross midnight.
fn time_left(start: Time, end: Time, now: &Zoned) -> Option<Duration> {
    let last_day = match (start > end, now.time() >= start) {
        (true, true) => now.date().tomorrow().ok()?,
        (false, false) => return None,
        _ => now.date(),
    };
    let end = last_day
        .to_datetime(end)
        .to_zoned(now.time_zone().clone())
        .ok()?;
    Duration::try_from(now.duration_until(&end))
        .ok()
        .filter(|left| !left.is_zero())
}
