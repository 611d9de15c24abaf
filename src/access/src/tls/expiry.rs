//! Warnings about the expiry of the server's certificate.

use jiff::Timestamp;

const DAY_S: i64 = 24 * 60 * 60;

/// Thresholds for certificate expiry warnings, in days remaining. 0 means that the certificate has
/// expired.
const DAYS: [i64; 4] = [30, 7, 1, 0];

/// Returns how many expiry warning thresholds a certificate has crossed. `not_after` and `now` are
/// Unix timestamps.
pub(super) fn due(not_after: i64, now: u64) -> usize {
    let left = not_after.saturating_sub(i64::try_from(now).unwrap_or(i64::MAX));
    DAYS.iter().filter(|days| left <= **days * DAY_S).count()
}

/// Returns an expiry warning for a certificate, or `None` if it has more than 30 days left.
pub(super) fn warning(file: &str, not_after: i64, now: u64) -> Option<String> {
    let at = time_text(not_after);
    match DAYS.get(due(not_after, now).checked_sub(1)?)? {
        0 => Some(format!("The certificate {file} has expired at {at}")),
        1 => Some(format!(
            "The certificate {file} expires within a day, at {at}"
        )),
        days => Some(format!(
            "The certificate {file} expires within {days} days, at {at}"
        )),
    }
}

/// Formats a Unix timestamp as an RFC 3339 string.
pub(super) fn time_text(seconds: i64) -> String {
    Timestamp::from_second(seconds).map_or_else(|_| seconds.to_string(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_before_the_expiry() {
        let not_after = 1_000 * DAY_S;
        for (seconds_left, expected) in [
            (30 * DAY_S + 1, None),
            (
                30 * DAY_S,
                Some("expires within 30 days, at 1972-09-27T00:00:00Z"),
            ),
            (7 * DAY_S + 1, Some("within 30 days")),
            (7 * DAY_S, Some("within 7 days")),
            (DAY_S, Some("within a day")),
            (0, Some("has expired at 1972-09-27T00:00:00Z")),
            (-DAY_S, Some("has expired")),
        ] {
            let now = u64::try_from(not_after - seconds_left).unwrap();
            let warning = warning("a.pem", not_after, now);
            assert_eq!(warning.is_some(), expected.is_some(), "{warning:?}");
            let text = warning.unwrap_or_default();
            assert!(text.contains(expected.unwrap_or_default()), "{text}");
        }
    }
}
