//! Comparison with the best reference server, which is chosen separately for each scenario.

use crate::compare::cells::Cell;
use crate::compare::record::Record;
use crate::figure::Figure;
use crate::samples::{Table, short};

/// Builds a Markdown table comparing each server against the best baseline server in each scenario.
/// Returns `None` if fewer than two baseline servers were measured.
pub(super) fn table(record: &Record<'_>) -> Option<Table> {
    let is_rival = |name: &str| record.plan.references.contains(&name);
    let servers = record.servers.iter().map(|server| &*server.peer.name);
    let others: Vec<&str> = servers.filter(|name| !is_rival(name)).collect();
    if record.servers.len() - others.len() < 2 {
        return None;
    }
    let mut head = vec!["scenario", "best reference", "value"];
    head.extend(&others);
    let mut table = Table::markdown(&head);
    for cells in record.by_scenario() {
        for figure in record.figures(&cells[0].scenario) {
            let rivals = cells.iter().filter(|cell| is_rival(&cell.server));
            let Some((best, value)) = best(rivals, *figure) else {
                continue;
            };
            let mut row = vec![
                cells[0].scenario.to_string(),
                best.server.clone(),
                format!("{} {}", short(value), figure.unit()),
            ];
            row.extend(others.iter().map(|name| {
                let cell = cells.iter().find(|cell| cell.server == *name);
                let ratio = cell.and_then(|cell| cell.times_better(best, *figure));
                ratio.map_or_else(
                    || "-".to_owned(),
                    |ratio| format!("{}x", short(ratio.median)),
                )
            }));
            table.push(row);
        }
    }
    Some(table)
}

/// Finds the server with the best median for the given metric. Returns its results and that median.
fn best<'c>(cells: impl Iterator<Item = &'c Cell>, figure: Figure) -> Option<(&'c Cell, f64)> {
    let measured = cells.filter_map(|cell| Some((cell, cell.figure(figure)?.median)));
    measured.reduce(|one, other| match figure.times_better(other.1, one.1) {
        Some(times) if times > 1.0 => other,
        _ => one,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::cells::tests::cell;

    #[test]
    fn best_server_has_the_lowest_cost() {
        let cells = [
            cell("newest", &[30, 31, 32]),
            cell("missing", &[]),
            cell("oldest", &[20, 25, 50]),
            cell("debian", &[26, 27, 28]),
        ];
        let (best, value) = best(cells.iter(), Figure::Cpu).unwrap();
        assert_eq!((&*best.server, value), ("oldest", 25.0));
        assert!(super::best(cells[1..2].iter(), Figure::Cpu).is_none());
    }
}
