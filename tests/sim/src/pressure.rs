//! Simulation of a service that answers faster than its requester reads.
//!
//! ```text
//!   requester ──ask──> account 1 ──> … ──> account n ──> responder
//!       ^ slow             │ watcher           │ meter (latency reports)
//!       └──────────────── replies ─────────────┘
//! ```
//!
//! A seed chooses the length of the chain, streamed or single responses, the latency reports, and
//! the number of subscriptions of each client. Connections move all the time.
//!
//! The other simulations let a shard stand still for long, so they cannot judge a duration. Here
//! time passes in *rounds*, in which each shard that is awake runs one turn.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::accounts::{
    AccountSpec, Accounts, AccountsSpec, ExportSpec, ImportSpec, Latency, ResponseType, Sampling,
};
use gnatsd_core::engine::EngineConfig;

use crate::history::{Fault, Finding};
use crate::reader::{Reader, ServerOp};
use crate::rng::Rng;
use crate::server::Server;
use crate::sockets::SocketId;
use crate::users;
use crate::world::{Options, Tally};

const NAMES: [&str; 4] = ["A", "B", "C", "D"];
/// Duration of a round.
const ROUND: Duration = Duration::from_micros(100);
/// Bytes that the requester reads in a round, which makes 30 MB/s.
const READ_BYTES: usize = 3_000;
/// Size of all replies together, in bytes. It is three times `max_pending`.
const REPLY_BYTES: usize = 3 * 1024 * 1024;
/// Most rounds for which a shard may be halted: 2 ms of draining, and two for each later stage.
const HALT_ROUNDS_MAX: u32 = 20 + 8;
/// Number of rounds without any delivery after which the simulation is stuck.
const IDLE_ROUNDS_MAX: u32 = 20_000;

/// What a seed has chosen.
#[derive(Debug)]
struct Plot {
    shards: usize,
    /// Number of imports between the requester and the responder.
    hops: usize,
    /// Whether one request gets all replies. Otherwise each has a request of its own.
    is_streamed: bool,
    reply_len: usize,
    /// Subscriptions to the replies in the middle of the chain.
    watchers: usize,
    /// Subscriptions to the latency reports.
    meters: usize,
    /// Subscriptions in another account, whose messages take many turns.
    crowd: usize,
}

impl Plot {
    fn new(rng: &mut Rng, options: &Options) -> Self {
        let hops = rng.between(1, 3);
        Plot {
            shards: options.shards.unwrap_or(*rng.pick(&[1, 2, 2, 3])),
            hops,
            is_streamed: rng.once_in(2),
            reply_len: *rng.pick(&[4_000, 8_000, 30_000]),
            watchers: if hops > 1 { *rng.pick(&[0, 1, 6]) } else { 0 },
            meters: *rng.pick(&[0, 1, 20]),
            crowd: *rng.pick(&[0, 0, 2_000]),
        }
    }

    fn replies(&self) -> usize {
        REPLY_BYTES / self.reply_len
    }

    fn requests(&self) -> usize {
        if self.is_streamed { 1 } else { self.replies() }
    }

    fn config(&self) -> EngineConfig {
        let mut accounts = NAMES.map(AccountSpec::named);
        for at in 0..self.hops {
            let mut service = ExportSpec::service("ask");
            if self.is_streamed {
                service.response = ResponseType::Streamed;
            }
            service.latency = (self.meters > 0 && at + 1 == self.hops).then(|| Latency {
                sampling: Sampling::Percent(100),
                subject: "latency".into(),
            });
            accounts[at + 1].exports.push(service);
            let import = ImportSpec::service(NAMES[at + 1], "ask");
            accounts[at].imports.push(import);
        }
        let accounts = Accounts::compile(AccountsSpec::of(accounts), &Accounts::with_seed(1));
        let mut config = EngineConfig {
            accounts: Arc::new(accounts.expect("valid accounts")),
            moves_connections: true,
            ..EngineConfig::default()
        };
        (config.auth.is_required, config.auth.has_users) = (true, true);
        // The notice that pauses the responder can wait behind a message for the crowd. Only a
        // `max_pending` of the usual size has room for what is sent meanwhile.
        if self.crowd == 0 {
            config.limits.pending_bytes_max = REPLY_BYTES / 3;
        }
        config.limits.turn_work = if self.crowd > 0 { 16 << 10 } else { 128 << 10 };
        config
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Requester,
    Responder,
    Listener,
}

struct Client {
    role: Role,
    socket: SocketId,
    reader: Reader,
    /// Numbers of the messages that it has yet to receive.
    due: Range<usize>,
}

struct Simulation {
    rng: Rng,
    plot: Plot,
    server: Server,
    clients: Vec<Client>,
    /// For each shard, the rounds since its present halt began.
    halted: Vec<u32>,
    tally: Tally,
}

/// Runs the simulation of a seed and returns its statistics, or the fault that was found.
pub(crate) fn run(seed: u64, options: &Options) -> Result<Tally, Finding> {
    let mut rng = Rng::new(seed);
    let plot = Plot::new(&mut rng, options);
    let entries = *rng.pick(&[2, 8]);
    let server = Server::new(plot.shards as u16, entries, plot.config(), options.mutant);
    let mut shared = server.shared.borrow_mut();
    shared.memory.record_operation(plot.reply_len + 100, false);
    shared.is_traced = options.trace;
    shared.trace(format_args!("{plot:?}"));
    drop(shared);
    let mut simulation = Simulation {
        halted: vec![0; plot.shards],
        rng,
        plot,
        server,
        clients: Vec::new(),
        tally: Tally::default(),
    };
    simulation.begin()?;
    let mut idle_rounds = 0;
    while simulation.clients.iter().any(|it| !it.due.is_empty()) {
        let copies = simulation.tally.copies;
        simulation.run_round()?;
        idle_rounds = (idle_rounds + 1) * u32::from(simulation.tally.copies == copies);
        if idle_rounds > IDLE_ROUNDS_MAX {
            let missing = simulation.clients.iter().map(|it| (it.role, it.due.len()));
            let text = format!("missing: {:?}", missing.collect::<Vec<_>>());
            return Err(simulation.finding(Fault::Gap, &text));
        }
    }
    let Simulation {
        server, mut tally, ..
    } = simulation;
    server.end().for_each(|stats| tally.count_shard(&stats));
    Ok(tally)
}

impl Simulation {
    fn finding(&self, fault: Fault, text: &str) -> Finding {
        let text = format!("{text}: {:?}", self.plot);
        Finding { fault, text }
    }

    /// Connects a client with `subs` subscriptions to `subject`, which each get `count` messages.
    fn connect(&mut self, role: Role, account: usize, subject: &str, [subs, count]: [usize; 2]) {
        let unread_max = match role {
            Role::Requester => 16 * READ_BYTES,
            _ => usize::MAX,
        };
        let shard = self.rng.below(self.plot.shards);
        let socket = self.server.connect(shard, unread_max);
        let user = users::name_in(NAMES[account]);
        let mut text = format!("CONNECT {{\"verbose\":false,\"user\":\"{user}\"}}\r\n");
        text.extend((0..subs).map(|sid| format!("SUB {subject} {sid}\r\n")));
        self.server.send(socket, &text);
        self.clients.push(Client {
            role,
            socket,
            reader: Reader::default(),
            due: 0..subs * count,
        });
    }

    /// Connects the clients, waits for their subscriptions, and sends the requests.
    fn begin(&mut self) -> Result<(), Finding> {
        let Plot {
            hops,
            watchers,
            meters,
            crowd,
            ..
        } = self.plot;
        let requests = self.plot.requests();
        // An empty reply ends a stream.
        let replies = self.plot.replies() + usize::from(self.plot.is_streamed);
        self.connect(Role::Requester, 0, "inbox", [1, replies]);
        self.connect(Role::Responder, hops, "ask", [1, requests]);
        self.connect(Role::Listener, 1, "_R_.>", [watchers, replies]);
        self.connect(Role::Listener, hops, "latency", [meters, requests]);
        self.connect(Role::Listener, 0, "news", [crowd, 10]);
        self.connect(Role::Listener, 0, "", [0, 0]);
        while self.run_round()? {}
        let [requester, publisher] = [0, 5].map(|at| self.clients[at].socket);
        let request = "PUB ask inbox 0\r\n\r\n";
        self.server.send(requester, &request.repeat(requests));
        self.server
            .send(publisher, &"PUB news 0\r\n\r\n".repeat(10));
        self.server
            .shared
            .borrow_mut()
            .moves
            .start(self.rng.split());
        Ok(())
    }

    /// Runs the shards and the clients once. Returns whether a shard was awake.
    fn run_round(&mut self) -> Result<bool, Finding> {
        let result = self.server.run_round(&mut self.rng, ROUND);
        let was_awake = result.map_err(|(fault, text)| self.finding(fault, &text))?;
        self.tally.steps += 1;
        for at in 0..self.clients.len() {
            self.read(at)?;
        }
        let shared = self.server.shared.borrow();
        for (shard, rounds) in self.halted.iter_mut().enumerate() {
            *rounds = (*rounds + 1) * u32::from(shared.is_halted[shard]);
        }
        if let Some(text) = &shared.memory.excess {
            Err(self.finding(Fault::ExcessMemory, text))
        } else if self.halted.iter().any(|&rounds| rounds > HALT_ROUNDS_MAX) {
            Err(self.finding(Fault::LongHalt, &format!("rounds {:?}", self.halted)))
        } else {
            Ok(was_awake)
        }
    }

    /// Lets a client read and answer. The replies must arrive in their order.
    fn read(&mut self, at: usize) -> Result<(), Finding> {
        let Client { role, socket, .. } = self.clients[at];
        let bytes = match role {
            Role::Requester => READ_BYTES,
            _ => usize::MAX,
        };
        let mut shared = self.server.shared.borrow_mut();
        if let Some(reason) = shared.sockets.all[socket].ended {
            return Err(self.finding(Fault::UnexpectedClose, &format!("{role:?}: {reason:?}")));
        }
        shared.sockets.all[socket].read(bytes, &mut self.clients[at].reader.bytes);
        drop(shared);
        while let Some(op) = self.clients[at].reader.next() {
            let (reply, payload) = match op {
                ServerOp::Message { reply, payload, .. } => (reply, payload),
                ServerOp::Info(_) | ServerOp::Ping => continue,
                other => return Err(self.finding(Fault::Unexpected, &format!("{other:?}"))),
            };
            let Some(number) = self.clients[at].due.next() else {
                return Err(self.finding(Fault::Duplicate, &format!("client {at}")));
            };
            self.tally.copies += 1;
            match (role, reply) {
                (Role::Responder, Some(reply)) => self.answer(socket, &reply, number),
                (Role::Requester, _) if payload != self.reply(number).as_bytes() => {
                    return Err(self.finding(Fault::Reorder, &format!("reply {number}")));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the payload of a reply, which is empty behind the last one.
    fn reply(&self, number: usize) -> String {
        match number < self.plot.replies() {
            true => format!("{number:08}") + &"x".repeat(self.plot.reply_len - 8),
            false => String::new(),
        }
    }

    /// Sends all replies for the request with this number.
    fn answer(&mut self, socket: SocketId, subject: &str, request: usize) {
        let last = match self.plot.is_streamed {
            true => self.plot.replies(),
            false => request,
        };
        for number in request..=last {
            let payload = self.reply(number);
            let text = format!("PUB {subject} {}\r\n{payload}\r\n", payload.len());
            self.server.send(socket, &text);
            self.tally.messages += 1;
        }
    }
}
