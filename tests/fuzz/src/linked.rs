//! Server whose engine is linked to the real streams, which have a simulated disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use gnatsd_core::accounts::{AccountSpec, Accounts, AccountsSpec};
use gnatsd_core::auth::AuthRules;
use gnatsd_core::engine::EngineConfig;
use gnatsd_streams::Streams;
use gnatsd_streams::interface::{
    AccountLimits, Durability, Input, LinkCommand, LinkEvent, LinkId, Nanos, Options, Output,
    Receivers, ServerLimits, Setup,
};
use gnatsd_streams::simulated::SimulatedDisk;

use crate::server::{Conn, Server};
use crate::{cluster, cut, strict_reader};

const SYSTEM_ACCOUNT: &str = "$SYS";
/// Most steps of the streams for one piece of input. A client can keep them busy for ever.
const STEPS_MAX: usize = 60;
/// Time that a step takes.
const STEP_TIME: Nanos = 1000;

/// Member of a cluster that also stores streams. The real server is only ever one of the two, but
/// its engine need not know that.
pub struct LinkedServer {
    /// The engines. Use [`send`](Self::send) for input that the streams must see.
    pub engines: Server,
    streams: Streams,
    disk: Arc<SimulatedDisk>,
    links: BTreeMap<LinkId, Conn>,
    input: Vec<Input>,
    now: Nanos,
    /// Mean size of the pieces in which the streams get the output for a link.
    piece_bytes: u8,
}

impl LinkedServer {
    /// Starts a server on which all `accounts` have JetStream.
    pub fn new(accounts: Vec<AccountSpec>, piece_bytes: u8) -> Self {
        let names = accounts.iter().map(|account| account.name.to_string());
        let options = Options {
            cluster: None,
            site: gnatsd_streams::interface::Site {
                has_leaves: true,
                ..Default::default()
            },
            system_account: SYSTEM_ACCOUNT.into(),
            accounts: names.map(|name| (name, AccountLimits::default())).collect(),
            max_memory: 1 << 30,
            max_storage: 1 << 30,
            durability: Durability::Always,
            is_strict: true,
            max_payload: 1 << 20,
            domain: String::new(),
            limits: ServerLimits::default(),
        };
        let disk = Arc::new(SimulatedDisk::new(0));
        disk.put_directory("streams-gnatsd");
        let setup = Setup {
            disk: disk.clone(),
            seed: [1; 4],
            server_name: "S".into(),
            size_divisor: 1024,
            mutant: None,
        };
        let mut server = LinkedServer {
            engines: Server::new(config(accounts), usize::MAX),
            streams: Streams::new(setup, options),
            disk,
            links: BTreeMap::new(),
            input: Vec::new(),
            now: 1_800_000_000_000_000_000,
            piece_bytes,
        };
        server.run_streams();
        server
    }

    /// Connects a client of `account` that accepts headers.
    pub fn connect(&mut self, account: &str) -> Conn {
        self.engines.grant(account);
        let client = self.engines.open(0);
        self.send(
            client,
            b"CONNECT {\"verbose\":false,\"pedantic\":false,\"headers\":true}\r\n",
        );
        self.engines.take_output(client);
        client
    }

    /// Sends a piece of input, and lets the engines and the streams work.
    pub fn send(&mut self, conn: Conn, piece: &[u8]) {
        self.engines.send(conn, piece);
        self.run_streams();
    }

    fn run_streams(&mut self) {
        let mut events = Vec::new();
        for _ in 0..STEPS_MAX {
            for (&link, &conn) in &self.links {
                let bytes = self.engines.take_output(conn);
                strict_reader::read_client(&bytes);
                let pieces = cut(&bytes, self.piece_bytes).into_iter();
                events.extend(pieces.map(|piece| LinkEvent::Received {
                    link,
                    bytes: piece.into(),
                    is_overflow: false,
                }));
            }
            self.input.push(Input::Links {
                events: std::mem::take(&mut events),
                interest_version: self.engines.interest_version(),
            });
            self.now += STEP_TIME;
            let mut output = Output::default();
            self.streams.step(self.now, &mut self.input, &mut output);
            let is_due = output.wake_at.is_some_and(|time| time <= self.now);
            if output.links.is_empty() && output.jobs.is_empty() && !is_due {
                return;
            }
            let results = output.jobs.into_iter().map(|job| job.run(&*self.disk));
            self.input.extend(results.map(Input::Disk));
            for command in output.links {
                events.extend(self.execute(command));
            }
        }
        self.input.push(Input::Links {
            events,
            interest_version: self.engines.interest_version(),
        });
    }

    fn execute(&mut self, command: LinkCommand) -> Option<LinkEvent> {
        match command {
            LinkCommand::Open {
                link,
                account,
                pacing,
            } => {
                let conn = self.engines.open_link(&account, pacing);
                self.links.insert(link, conn);
                None
            }
            LinkCommand::Send(link, bytes) => {
                let conn = *self.links.get(&link)?;
                self.engines.send(conn, &bytes);
                let ended = self.engines.ended(conn);
                assert_eq!(ended, None, "a link has sent {}", bytes.escape_ascii());
                Some(LinkEvent::Taken(link, bytes.len()))
            }
            LinkCommand::Close(link) => {
                self.engines.close(self.links.remove(&link)?);
                None
            }
            LinkCommand::Ask(question) => {
                let literal_in = match &question.receivers {
                    Receivers::Any => None,
                    Receivers::Literal => Some(&[][..]),
                    Receivers::Group(name) => Some(&**name),
                };
                let answer = (self.links.get(&question.link)).is_some_and(|&it| {
                    self.engines
                        .has_receivers(it, &question.subject, literal_in)
                });
                Some(LinkEvent::Answer(question.id, answer))
            }
            LinkCommand::AwaitShards(id) => Some(LinkEvent::Answer(id, true)),
            LinkCommand::Pace(..)
            | LinkCommand::NameStream(..)
            | LinkCommand::Pause(..)
            | LinkCommand::Hold(..)
            | LinkCommand::AwaitInterestChange(_) => None,
        }
    }
}

fn config(accounts: Vec<AccountSpec>) -> EngineConfig {
    let accounts = accounts.into_iter().map(|account| AccountSpec {
        uses_jetstream: true,
        ..account
    });
    let spec = AccountsSpec {
        system: Some(SYSTEM_ACCOUNT.into()),
        stores_streams: true,
        ..AccountsSpec::of(accounts)
    };
    let accounts = Accounts::compile(spec, &Accounts::default()).expect("valid accounts");
    EngineConfig {
        accounts: Arc::new(accounts),
        auth: AuthRules {
            is_required: true,
            timeout: std::time::Duration::from_secs(1),
            ..AuthRules::default()
        },
        ..cluster::config()
    }
}
