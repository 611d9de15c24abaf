//! Cost of messages that cross between the shards of a server: `perf crossing`.
//!
//! `perf crossing` measures a load three times: with one shard, with two shards but all connections
//! on one of them, and with two shards and messages that cross. The server assigns a new connection
//! to the shard with the fewest connections, so the order of the connections determines their
//! placement. The monitoring data of the server confirms the placement.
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
use crate::scenario::Shape;
use crate::sets::{ACROSS_SHARDS, SAME_SHARD};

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
        (server("one shard", program, 1), None),
        (server(SAME_SHARD, program, 2), Some(Placement::Together)),
        (server(ACROSS_SHARDS, program, 2), Some(Placement::Apart)),
    ];
    if !plan.servers.is_empty() {
        let others = peers::read(&plan.servers, &plan.only)?;
        servers.extend(others.into_iter().map(|peer| (peer, None)));
    }
    super::measure(&plan, &servers)
}

fn server(name: &str, program: &str, cores: usize) -> Peer {
    let options = format!("-a 127.0.0.1 -p {{port}} -m {{monitor}} --cores {cores}");
    let mut command = vec![program.to_owned()];
    command.extend(options.split(' ').map(str::to_owned));
    Peer {
        name: name.to_owned(),
        command,
        config: vec!["-c".to_owned(), "{config}".to_owned()],
        ..Peer::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_command_enables_the_monitor() {
        let peer = server("x", "./gnatsd", 2);
        assert_eq!(peer.command[..3], ["./gnatsd", "-a", "127.0.0.1"]);
        assert!(peer.command.contains(&"{monitor}".to_owned()));
        assert_eq!(peer.command.last().map(String::as_str), Some("2"));
    }
}
