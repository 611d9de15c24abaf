//! The option `compression` of a hub and of a remote.

use std::time::Duration;

use gnatsd_core::leaf::{Compression, ROUND_TRIP_DEFAULT};

use crate::conf::Value;
use crate::error::Reason;
use crate::values;

/// Mode without the option. Source: nats-server 2.15.
pub(super) const DEFAULT: Compression = Compression::Auto(ROUND_TRIP_DEFAULT);

/// Reads the option.
pub(super) fn read(value: &Value) -> Result<Compression, Reason> {
    let wanted =
        "off, accept, s2_auto or s2_fast, true or false, or a block with mode and rtt_thresholds";
    parse(value).ok_or_else(|| values::wrong_value(value, wanted))
}

/// Reads a mode, or a block with `mode` and `rtt_thresholds`. Only the first threshold counts,
/// because there is one level.
fn parse(value: &Value) -> Option<Compression> {
    let Value::Map(map) = value else {
        return mode(value);
    };
    let mut read = DEFAULT;
    let mut threshold = ROUND_TRIP_DEFAULT;
    for entry in map.iter() {
        let value = &entry.value.value;
        match &*entry.key.to_lowercase() {
            "mode" => read = mode(value)?,
            "rtt_thresholds" | "thresholds" | "rtts" | "rtt" => {
                if let Some(first) = values::array(value, "").ok()?.first() {
                    threshold = values::seconds_or_duration(&first.value, Duration::ZERO).ok()?;
                }
            }
            _ => return None,
        }
    }
    Some(match read {
        Compression::Auto(_) => Compression::Auto(threshold),
        other => other,
    })
}

fn mode(value: &Value) -> Option<Compression> {
    if let Ok(is_on) = values::bool(value) {
        return Some(if is_on { DEFAULT } else { Compression::Off });
    }
    let name = values::text(value).ok()?.to_lowercase();
    match name.strip_prefix("s2_").unwrap_or(&name) {
        "disabled" | "not supported" | "not_supported" => Some(Compression::Off),
        "accept" => Some(Compression::Accept),
        "" | "auto" | "enabled" => Some(DEFAULT),
        "fast" | "better" | "best" => Some(Compression::Always),
        _ => None,
    }
}
