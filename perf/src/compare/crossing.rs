//! Cost of messages that cross between the shards of a server, and gain of moving their
//! connections: `perf crossing` and `perf moves`.
//!
//! `perf crossing` measures a load three times: with one shard, with two shards but all connections
//! on one of them, and with two shards and messages that cross. The server assigns a new connection
//! to the shard with the fewest connections, so the order of the connections determines their
//! placement. Moves are switched off, and the monitoring data of the server confirms the placement.
//!
//! The shapes `1to1` and `mixed` measure the cost of a message that crosses. The shape `fanin`
//! measures whether several publishers of one subject scale. Of four publishers, two are on each
//! shard, and half of the messages cross. [`super::claims`] compares the cost of these deliveries
//! with those of a single publisher. The load generator uses the same two CPUs as the shards, so
//! only CPU time is meaningful.

use super::peers::{self, Peer};
use super::placement::Placement;
use crate::Result;
use crate::args::Plan;
use crate::demands::Demands;
use crate::scenario::Shape;
use crate::sets::{ACROSS_SHARDS, ONE_SHARD, SAME_SHARD};

/// Runs `perf crossing`, which measures the cost of cross-shard messages in the server `program`.
/// Any servers in `plan` are also measured.
///
/// # Errors
/// Returns an error if a scenario has several subscribers, if its number of publishers is neither 1
/// nor even, or if the comparison fails.
pub(crate) fn run(program: &str, mut plan: Plan) -> Result<()> {
    for scenario in &plan.scenarios {
        match scenario.shape {
            Shape::OneToOne | Shape::Mixed(_) | Shape::FanIn(1) => {}
            Shape::FanIn(count) if count % 2 == 0 => {}
            _ => {
                return Err(
                    "crossing is about 1to1, mixed, fanin1 and fanin of an even number".into(),
                );
            }
        }
    }
    if plan.server_cpus.is_empty() {
        plan.server_cpus = "0,1".to_owned();
    }
    let mut servers = vec![
        (server(ONE_SHARD, program, 1, false), None),
        (
            server(SAME_SHARD, program, 2, false),
            Some(Placement::Together),
        ),
        (
            server(ACROSS_SHARDS, program, 2, false),
            Some(Placement::Apart),
        ),
    ];
    if !plan.servers.is_empty() {
        let others = peers::read(&plan.servers, &plan.only)?;
        servers.extend(others.into_iter().map(|peer| (peer, None)));
    }
    super::measure(&plan, &servers)
}

/// Runs `perf moves`, which compares one shard of the server `program` with two, with and without
/// moves.
///
/// # Errors
/// Returns an error if the comparison fails.
pub(crate) fn run_moves(program: &str, mut plan: Plan) -> Result<()> {
    if plan.server_cpus.is_empty() {
        plan.server_cpus = "0,1".to_owned();
    }
    let servers = [
        server(ONE_SHARD, program, 1, true),
        server("two shards", program, 2, true),
        server("without moves", program, 2, false),
    ];
    super::measure(&plan, &servers.map(|peer| (peer, None)))
}

/// Returns the definition of our server with this number of shards.
pub(super) fn server(name: &str, program: &str, cores: usize, has_moves: bool) -> Peer {
    let options = format!("-a 127.0.0.1 -p {{port}} -m {{monitor}} --cores {cores}");
    let mut command = vec![program.to_owned()];
    command.extend(options.split(' ').map(str::to_owned));
    Peer {
        name: name.to_owned(),
        command,
        config: vec!["-c".to_owned(), "{config}".to_owned()],
        demands: Demands {
            forbids_moves: !has_moves,
            ..Demands::default()
        },
        ..Peer::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_command_enables_the_monitor() {
        let peer = server("x", "./gnatsd", 2, false);
        assert_eq!(peer.command[..3], ["./gnatsd", "-a", "127.0.0.1"]);
        assert!(peer.command.contains(&"{monitor}".to_owned()));
        assert_eq!(peer.command.last().map(String::as_str), Some("2"));
    }
}
