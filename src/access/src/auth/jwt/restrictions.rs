//! Checks from where, how and when a user may connect.

use std::net::IpAddr;
use std::time::Duration;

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
        let invalid = || Denial::fault("src has an invalid network").quoting(network);
        is_allowed |= is_in_network(ip, network).ok_or_else(invalid)?;
    }
    is_allowed
        .then_some(())
        .ok_or_else(|| Denial::intended(format!("src does not include {ip}")))
}

/// Returns whether a network such as `10.0.0.0/8` has `ip`, or `None` if it is malformed.
fn is_in_network(ip: IpAddr, network: &str) -> Option<bool> {
    let (base, prefix) = network.split_once('/')?;
    let base: IpAddr = base.parse().ok()?;
    let prefix: u32 = prefix.parse().ok().filter(|_| !prefix.starts_with('+'))?;
    if prefix > if base.is_ipv4() { 32 } else { 128 } {
        return None;
    }
    let equal_bits = match (base, ip) {
        (IpAddr::V4(base), IpAddr::V4(ip)) => (base.to_bits() ^ ip.to_bits()).leading_zeros(),
        (IpAddr::V6(base), IpAddr::V6(ip)) => (base.to_bits() ^ ip.to_bits()).leading_zeros(),
        (IpAddr::V6(base), IpAddr::V4(ip)) if prefix >= 96 => {
            (base.to_bits() ^ ip.to_ipv6_mapped().to_bits()).leading_zeros()
        }
        _ => return Some(false),
    };
    Some(equal_bits >= prefix)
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
