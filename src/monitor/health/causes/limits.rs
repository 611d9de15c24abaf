//! The share of a limit from which its use is a cause.

/// Share of a limit from which its use is a cause, in percent.
pub(super) const LIMIT_PERCENT: u64 = 90;

/// Returns whether at least [`LIMIT_PERCENT`] of a limit are in use.
pub(super) fn is_near(used: u64, max: u64) -> bool {
    used > 0 && u128::from(used) * 100 >= u128::from(max) * u128::from(LIMIT_PERCENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_near_from_90_percent() {
        assert!(!is_near(899, 1000) && is_near(900, 1000) && is_near(1, 0));
        assert!(!is_near(0, 0) && !is_near(u64::MAX / 2, u64::MAX));
    }
}
