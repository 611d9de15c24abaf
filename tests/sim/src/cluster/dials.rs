//! Lookups and dials of the servers, and the limit for their number.

use std::net::SocketAddr;
use std::time::Duration;

use gnatsd_core::engine::NewConnection;
use gnatsd_core::port::PortKind;
use gnatsd_core::route::{DialId, Lookup, Task};
use gnatsd_core::time::Time;

use super::Cluster;
use super::names::{GATEWAY_PORT, LEAF_PORT};
use super::network::End;
use super::process::ProcessId;
use crate::history::Fault;
use crate::shared::Control;
use crate::sockets::Socket;

/// Time after which a server gives up an address that does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Period in which the dials of one address and the lookups of one name are counted.
const DIAL_PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of dials of one address, or lookups of one name, by a server in a
/// [`DIAL_PERIOD`], for each connection that it needs.
const DIALS_MAX: usize = 40;

/// What a server has asked for.
#[derive(Debug)]
enum Request {
    Resolve(Lookup),
    /// The port tells whether the connection is a route, a gateway or goes to a hub.
    Dial(DialId, SocketAddr),
}

/// Returns the report of a failed dial.
fn failure(id: DialId, address: SocketAddr) -> Control {
    match address.port() {
        LEAF_PORT => Control::FailedHubDial(id),
        GATEWAY_PORT => Control::FailedGatewayDial(id),
        _ => Control::FailedDial(id),
    }
}

/// Lookup or dial that is in progress.
pub(super) struct Attempt {
    process: ProcessId,
    task: Request,
    /// Whether the dialled address does not answer, so that the attempt waits for its timeout.
    times_out: bool,
    /// Time at which the attempt continues.
    pub(super) due: Time,
}

impl Cluster<'_> {
    /// Starts the lookups and dials that a server has asked for.
    pub(super) fn start_attempts(&mut self, process: ProcessId) {
        let server = &self.processes[process];
        let tasks = std::mem::take(&mut server.shared.borrow_mut().routes.tasks);
        let host = server.host;
        let tasks = tasks.into_iter().map(|task| match task {
            Task::Resolve(lookup) => Request::Resolve(lookup),
            Task::Dial(dial) => Request::Dial(dial.id, dial.address),
        });
        let remote_dials = std::mem::take(&mut server.shared.borrow_mut().routes.remote_dials);
        let remote_dials = remote_dials
            .iter()
            .map(|(id, address)| Request::Dial(*id, address.socket().expect("an IP address")));
        for task in tasks.chain(remote_dials) {
            let target = match &task {
                Request::Resolve(lookup) => lookup.name.host.clone(),
                Request::Dial(_, address) => address.ip().to_string(),
            };
            self.trace(format_args!("host {host}: {task:?}"));
            self.tally.dials += u64::from(matches!(task, Request::Dial(..)));
            self.count_attempt(process, target);
            self.attempts.push(Attempt {
                process,
                task,
                times_out: false,
                due: self.now + self.network.latency(host, host),
            });
        }
    }

    fn count_attempt(&mut self, process: ProcessId, target: String) {
        let times = self
            .dial_times
            .entry((process, target.clone()))
            .or_default();
        times.retain(|&time| self.now.since(time) < DIAL_PERIOD);
        times.push(self.now);
        // A server with streams dials two channels for each route.
        let has_channels = self.processes[process].base_config.info.jetstream;
        if times.len() > DIALS_MAX * if has_channels { 3 } else { 1 } {
            let text = format!("{} attempts at {target} in {DIAL_PERIOD:?}", times.len());
            let finding = self.processes[process].finding(Fault::TooManyDials, &text);
            self.findings.push(finding);
        }
    }

    /// Continues the attempts that are due.
    pub(super) fn continue_attempts(&mut self) {
        while let Some(at) = self.attempts.iter().position(|a| a.due <= self.now) {
            let attempt = self.attempts.remove(at);
            let process = attempt.process;
            if self.processes[process].shards.is_empty() {
                continue;
            }
            let result = match attempt.task {
                Request::Resolve(ref lookup) => {
                    let addresses = self.names.resolve(&lookup.name.host, &mut self.rng);
                    Some(Control::Resolved(lookup.id, addresses))
                }
                Request::Dial(id, address) if attempt.times_out => Some(failure(id, address)),
                Request::Dial(id, address) => self.dial(attempt, id, address),
            };
            if let Some(result) = result {
                let server = &self.processes[process];
                server
                    .shared
                    .borrow_mut()
                    .send(server.route_shard(), result);
            }
        }
    }

    /// Connects to an address, or waits for the timeout. Returns the result if it is refused.
    fn dial(&mut self, attempt: Attempt, id: DialId, address: SocketAddr) -> Option<Control> {
        let own = self.processes[attempt.process].host;
        let passes = |from, to| self.network.passes(from, to, self.now);
        // The dial of a hub includes its first INFO.
        let is_silent = |host: usize| {
            address.port() == LEAF_PORT
                && self.running[host].is_some_and(|hub| self.processes[hub].is_paused(self.now))
        };
        let owner = self
            .names
            .owner(address.ip())
            .filter(|&host| !is_silent(host));
        let Some(host) = owner.filter(|&host| passes(own, host) && passes(host, own)) else {
            self.attempts.push(Attempt {
                times_out: true,
                due: self.now + CONNECT_TIMEOUT,
                ..attempt
            });
            return None;
        };
        let Some(other) = self.running[host] else {
            return Some(failure(id, address));
        };
        self.connect(attempt.process, id, other, address.port());
        None
    }

    /// Creates the link for a dial of the server `own` that has reached the server `other`.
    fn connect(&mut self, own: ProcessId, dial: DialId, other: ProcessId, port: u16) {
        if self.is_quiet {
            let text = format!("connects to process {other} after the quiet time");
            let finding = self.processes[own].finding(Fault::TooManyDials, &text);
            self.findings.push(finding);
        }
        let kind = match port {
            LEAF_PORT => PortKind::Leaf,
            GATEWAY_PORT => PortKind::Gateway,
            _ => PortKind::Route,
        };
        match kind {
            PortKind::Leaf => self.record_way(own, other),
            PortKind::Gateway => self.record_gateway(own, other),
            _ => {}
        }
        let sides = [(own, other, Some(dial)), (other, own, None)];
        let ends = sides.map(|(process, peer, dial)| {
            let port = if dial.is_some() { port } else { 40_000 };
            let opening = NewConnection {
                dial,
                kind,
                is_greeted: kind == PortKind::Leaf,
                ..NewConnection::new(0, self.processes[peer].address.into(), port)
            };
            let [arrived_max, unread_max] = [0; 2].map(|_| *self.rng.pick(self.socket_sizes));
            let server = &self.processes[process];
            let socket = Socket::new(arrived_max, unread_max);
            let shard = server.route_shard();
            let socket = server.shared.borrow_mut().open(shard, socket, opening);
            End::new(server.host, process, socket, &server.shared)
        });
        let [a, b] = [&ends[0], &ends[1]].map(|end| (end.host, end.socket));
        self.trace(format_args!(
            "link between hosts and connections {a:?} {b:?}"
        ));
        self.network.add_link(ends, kind == PortKind::Gateway);
    }
}
