//! Cost of permissions: compares a restricted user with an unrestricted user on the same server.
//!
//! The list of permissions of a user is called a policy.

use crate::compare::cells::Cell;
use crate::compare::claims::{self, Claim};

/// Maximum CPU cost per delivery with permission checks, relative to an unrestricted user. Applies
/// to the `1to1:16` scenario with 20 permissions.
const POLICY_MAX: f64 = 1.05;

/// Returns the display name for a server benchmarked with `count` permissions, such as `gnatsd+20`.
pub(crate) fn name(server: &str, count: usize) -> String {
    format!("{server}+{count}")
}

/// Compares the CPU cost of a delivery with and without permissions, for every server that was
/// measured with both. The result is ordered by scenario.
pub(crate) fn claims(cells: &[Cell], count: usize) -> Vec<Claim> {
    let claims = cells.iter().filter_map(|none| {
        let scenario = none.scenario;
        let with = name(&none.server, count);
        let is_limited = count == 20 && scenario.to_string() == "1to1:16";
        claims::claim(
            cells,
            format!("{scenario} {}", none.server),
            (scenario, &with),
            &[(scenario, &none.server)],
            is_limited.then_some(POLICY_MAX),
        )
    });
    claims.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::cells::tests::cell;

    #[test]
    fn policy_is_compared_with_the_same_server_without_one() {
        let cells = [
            cell("ours", &[100, 110, 100]),
            cell("ours+20", &[104, 121, 102]),
            cell("theirs", &[500, 500, 500]),
        ];
        let claims = claims(&cells, 20);
        assert_eq!(claims.len(), 1);
        let value = claims[0].to_json();
        assert_eq!(value["of"], "1to1:16 ours+20");
        assert_eq!(value["against"], "1to1:16 ours");
        assert_eq!(value["ratio"]["median"], 1.04);
        assert_eq!(value["holds"], true);
        assert!(super::claims(&cells[2..], 20).is_empty());
    }
}
