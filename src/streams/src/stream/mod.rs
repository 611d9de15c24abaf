//! One stream: the rules between its input, its store and its consumers.
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs`, `mailbox.rs` | a turn, and its input |
//! | `publish.rs`, `ids.rs` | checking and storing a message |
//! | `retention.rs`, `lifetimes.rs` | removing messages by limits, requests and time |
//! | `get.rs`, `calls.rs`, `consumer_calls.rs` | requests |
//! | `subscriptions.rs`, `feed.rs` | where messages come from |
//! | `commit.rs`, `recover.rs` | writing and loading |
//! | `snapshot.rs`, `restore.rs` | backups |

mod backup;
mod calls;
mod commit;
mod consumer_calls;
mod get;
mod ids;
mod lifetimes;
mod mailbox;
mod publish;
mod recover;
mod restore;
mod retention;
mod sources;
mod subscriptions;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use gnatsd_core::quote::Printable;

use self::backup::Backup;
use self::commit::Committer;
pub(crate) use self::commit::RESERVE_BYTES;
use self::ids::Ids;
use self::lifetimes::Lifetimes;
pub(crate) use self::mailbox::{Command, Item, Items, Mailbox};
use self::restore::Restore;
use self::sources::Sources;
use self::subscriptions::Subscriptions;
use crate::api::{
    ApiError, Compression, ConsumerInfo, Lost, SECOND, StreamConfig, StreamState, SubjectTransform,
    Time,
};
use crate::commit::Gate;
use crate::consumer::{ConsumerId, Consumers, Context};
use crate::files::{Directory, StreamDefinition};
use crate::go_format::GoStream;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::links::{Address, Purpose};
use crate::runtime::{NEVER, Runtime, Share, TaskId};
use crate::services::{Account, Summary};
use crate::store::{Fault, Store};

/// Time without input after which a stream frees its buffers.
const REST_AFTER: Nanos = 2 * SECOND;

/// Time in which mirrors and sources create their consumers again.
const FEEDS_RETURN_WITHIN: Nanos = 10 * SECOND;

/// What a stream does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The server is starting, or the account does not have JetStream. Nothing expires.
    Detached,
    Serving,
    /// Messages are still stored, but no longer delivered.
    Draining,
    /// The stream is deleted, or the server has stopped.
    Ended,
}

/// A stream with its consumers.
pub(crate) struct Stream {
    task: TaskId,
    account: Rc<Account>,
    runtime: Rc<Runtime>,
    mailbox: Rc<Mailbox>,
    stage: Stage,
    config: Rc<StreamConfig>,
    transform: Option<SubjectTransform>,
    republish: Option<SubjectTransform>,
    summary: Rc<RefCell<Summary>>,
    /// The bytes of the messages, in the totals of the server and of the account.
    used: [Share; 2],
    store: Store,
    committer: Committer,
    gate: Gate,
    consumers: Consumers,
    /// The stored push consumer that the current request has created.
    new_push_consumer: Option<ConsumerId>,
    /// Messages that consumers are done with, and that retention may remove.
    done: Vec<u64>,
    ids: Ids,
    lifetimes: Lifetimes,
    feeds: Sources,
    subscriptions: Subscriptions,
    snapshots: Vec<Backup>,
    restore: Option<Box<Restore>>,
    /// The stream of nats-server whose name this offline stream reserves.
    go_stream: Option<GoStream>,
    /// The last sequences that were found damaged or missing.
    lost: Vec<u64>,
    /// When all messages are checked for interest, because consumers in memory have vanished.
    interest_check_at: Nanos,
    /// Timers and deliveries wait until this time after a failed read.
    resume_at: Nanos,
    rest_at: Nanos,
    used_items: Items,
    subject_buffer: Vec<u8>,
    header_buffer: Vec<u8>,
}

/// Names the stream in the log.
impl fmt::Display for Stream {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(
            formatter,
            "Stream '{} > {}'",
            Printable(self.account.name().as_bytes()),
            Printable(self.config.name.as_bytes())
        )
    }
}

impl Stream {
    /// Lists an empty stream in its account. [`create`](Self::create) or
    /// [`recover`](Self::recover) must follow.
    pub(crate) fn new(
        task: TaskId,
        mailbox: Rc<Mailbox>,
        account: Rc<Account>,
        definition: StreamDefinition,
        directory: Option<Directory>,
    ) -> Box<Self> {
        let (
            runtime,
            StreamDefinition {
                created, config, ..
            },
        ) = (account.services().runtime().clone(), definition);
        let mut stream = Box::new(Self {
            task,
            mailbox,
            stage: Stage::Detached,
            config: Rc::default(),
            transform: None,
            republish: None,
            summary: Rc::new(RefCell::new(Summary {
                created,
                ..Summary::default()
            })),
            used: account
                .totals(config.storage)
                .map(|totals| Share::new(&totals.used)),
            store: Store::new(account.services(), directory),
            committer: Committer::default(),
            gate: Gate::new(account.clone(), &config.name),
            consumers: Consumers::default(),
            new_push_consumer: None,
            done: Vec::new(),
            ids: Ids::default(),
            lifetimes: Lifetimes::default(),
            feeds: Sources::default(),
            subscriptions: Subscriptions::default(),
            snapshots: Vec::new(),
            restore: None,
            go_stream: None,
            lost: Vec::new(),
            interest_check_at: NEVER,
            resume_at: 0,
            rest_at: 0,
            used_items: Items::default(),
            subject_buffer: Vec::new(),
            header_buffer: Vec::new(),
            account,
            runtime,
        });
        stream.set_config(config);
        stream
    }

    fn set_config(&mut self, config: StreamConfig) {
        self.transform = config
            .subject_transform
            .as_ref()
            .and_then(|rule| rule.compile().ok());
        self.republish = config
            .republish
            .as_ref()
            .and_then(|rule| rule.compile().ok());
        self.store.configure(
            config.compression != Compression::None,
            config.max_msgs_per_subject > 1,
        );
        self.feeds.configure(&config, &mut self.gate);
        self.mailbox.set_silent(config.no_ack);
        self.config = Rc::new(config);
        self.account
            .list(self.task, self.config.clone(), self.summary.clone());
        if self.stage != Stage::Detached {
            self.subscriptions
                .update(Some(&self.config), &mut self.gate);
        }
    }

    fn definition(&self) -> StreamDefinition {
        StreamDefinition {
            account: self.account.name().to_owned(),
            created: self.summary.borrow().created,
            config: (*self.config).clone(),
        }
    }

    fn with_consumers(&mut self) -> (&mut Consumers, Context<'_>) {
        (
            &mut self.consumers,
            Context {
                stream: &self.config,
                store: &mut self.store,
                gate: &mut self.gate,
                done: &mut self.done,
            },
        )
    }

    pub(crate) fn task(&self) -> TaskId {
        self.task
    }

    pub(crate) fn account(&self) -> &Rc<Account> {
        &self.account
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    fn is_offline(&self) -> bool {
        self.summary.borrow().is_offline
    }

    fn is_serving(&self) -> bool {
        self.stage == Stage::Serving && !self.is_offline()
    }

    /// Returns whether any answer waits for the disk.
    pub(crate) fn has_waiting_answers(&self) -> bool {
        self.gate.held_bytes() > 0
    }

    /// Returns the number of subjects whose subscribers matter to the consumers.
    pub(crate) fn receiver_count(&self) -> usize {
        self.consumers.receiver_count()
    }

    pub(crate) fn consumer_infos(&self) -> impl Iterator<Item = ConsumerInfo> {
        self.consumers
            .visible()
            .map(|consumer| consumer.info(&self.gate))
    }

    /// Returns when the stream needs a turn without new input.
    pub(crate) fn next_timer(&self) -> Nanos {
        let ids = self.ids.oldest_time().map_or(NEVER, |time| {
            time.saturating_add(self.config.duplicate_window)
                .saturating_add(SECOND)
        });
        let service = self
            .consumers
            .next_timer()
            .min(self.lifetimes.next_timer())
            .min(self.feeds.next_timer())
            .min(self.interest_check_at);
        let service = if self.is_serving() {
            service.max(self.resume_at)
        } else {
            NEVER
        };
        let transfers = self
            .snapshots
            .iter()
            .map(Backup::timer)
            .chain(self.restore.as_deref().map(Restore::timer));
        transfers
            .fold(service, Nanos::min)
            .min(ids)
            .min(self.rest_at)
            .min(self.next_commit())
    }

    /// Handles the input that has arrived and the timers, delivers messages, and starts a commit.
    pub(crate) async fn turn(&mut self) {
        self.poll_disk().await;
        self.ids.forget(
            self.runtime
                .now()
                .saturating_sub(self.config.duplicate_window),
        );
        if self.lifetimes.next_timer() <= self.runtime.now() {
            Box::pin(self.serve()).await;
        }
        let mut items = self.mailbox.take(std::mem::take(&mut self.used_items));
        if !items.is_empty() {
            self.rest_at = self.runtime.now() + REST_AFTER;
        }
        for item in items.drain() {
            let result = match item {
                Item::Command(command) if self.has_ended() => {
                    self.mailbox.push(*command);
                    continue;
                }
                Item::Command(command) => Box::pin(self.obey(*command)).await,
                Item::Message(address, message) => {
                    self.runtime
                        .pace(20 + message.payload.len() / 32 + message.headers.len() / 4)
                        .await;
                    self.receive(address, message).await
                }
            };
            if let Err(fault) = result {
                Box::pin(self.handle_fault(fault)).await;
            }
        }
        self.used_items = items;
        if self.restore.is_some() {
            Box::pin(self.serve_restore()).await;
        }
        if !self.snapshots.is_empty() {
            Box::pin(self.serve_snapshots()).await;
        }
        if !self.has_ended() {
            self.serve().await;
            self.rest();
            self.settle().await;
        }
        self.gate
            .flush(!self.has_ended() && self.has_uncommitted_changes());
        self.mailbox
            .set_taken(self.uncommitted_bytes() + self.gate.held_bytes());
    }

    async fn receive(&mut self, address: Address, message: Message<'_>) -> Result<(), Fault> {
        match address.purpose {
            Purpose::Publish => return self.publish(message).await,
            _ if self.has_ended() || self.is_offline() => {}
            Purpose::Acknowledgement => return self.acknowledge(address.id, message).await,
            Purpose::DirectGet if self.config.mirror_direct && self.pass_to_origin(message) => {}
            Purpose::DirectGet => return self.direct_get(message).await,
            Purpose::Pull => Box::pin(self.pull(address.id, message)).await,
            Purpose::FlowControl => return Box::pin(self.confirm_flow(address.id, message)).await,
            Purpose::Source => return self.copy(address.id, message).await,
            Purpose::SourceAnswer => {
                Box::pin(self.handle_feed_answer(address.id, message)).await;
                // The origin may have come or gone, and with it its direct gets.
                if self.config.mirror_direct && self.config.mirror.is_some() {
                    self.subscriptions
                        .update(Some(&self.config), &mut self.gate);
                }
            }
            Purpose::Backup => self.confirm_chunk(address.id, message),
            Purpose::Restore => Box::pin(self.receive_chunk(message)).await,
            Purpose::Api => {}
        }
        Ok(())
    }

    async fn obey(&mut self, command: Command) -> Result<(), Fault> {
        if matches!(command, Command::Attach | Command::Drain | Command::Stop) {
            self.abort_transfers().await;
        }
        match command {
            _ if self.has_ended() => {}
            Command::Api(caller, request) => return self.call(caller, request).await,
            Command::Attach => self.attach(),
            Command::CheckInterest => {
                let (consumers, context) = self.with_consumers();
                consumers.ask_all(&context);
            }
            Command::Drain => {
                self.stage = Stage::Draining;
                self.consumers.disconnect(&mut self.gate);
            }
            Command::Stop => {
                self.write_everything().await;
                self.stage = Stage::Ended;
            }
        }
        Ok(())
    }

    /// Starts to serve on the current links of the account, or stops if it has none.
    fn attach(&mut self) {
        self.stage = if self.account.is_enabled() {
            Stage::Serving
        } else {
            Stage::Detached
        };
        self.consumers.disconnect(&mut self.gate);
        self.consumers.reconnect(&mut self.gate);
        self.consumers.mark_active(self.runtime.now());
        self.feeds.stop(&mut self.gate);
        self.subscriptions
            .update(Some(&self.config), &mut self.gate);
        self.interest_check_at = self.runtime.now() + FEEDS_RETURN_WITHIN;
    }

    /// Runs the timers and serves the consumers.
    async fn serve(&mut self) {
        while self.is_serving()
            && self.resume_at <= self.runtime.now()
            && let Err(fault) = self.try_to_serve().await
        {
            Box::pin(self.handle_fault(fault)).await;
        }
    }

    async fn try_to_serve(&mut self) -> Result<(), Fault> {
        let now = self.runtime.now();
        if self.lifetimes.next_timer() <= now {
            Box::pin(self.expire_durably()).await?;
        }
        if self.interest_check_at <= now {
            self.interest_check_at = NEVER;
            Box::pin(self.remove_unneeded()).await?;
        }
        self.feeds
            .run_timers(self.store.last(), self.store.last_time(), &mut self.gate);
        self.consumers.wake_waiting(now);
        loop {
            let (consumers, mut context) = self.with_consumers();
            let inactive = consumers.serve(&mut context).await?;
            self.remove_done().await?;
            let Some(id) = inactive else { return Ok(()) };
            Box::pin(self.delete_consumer(id)).await?;
        }
    }

    /// Frees the buffers of an idle stream.
    fn rest(&mut self) {
        if self.rest_at <= self.runtime.now() && self.mailbox.is_empty() {
            self.rest_at = NEVER;
            self.store.rest();
            self.mailbox.take(Items::default());
            (self.used_items, self.header_buffer, self.done) = Default::default();
        }
    }

    /// Returns the state with all changes so far.
    async fn state(&mut self) -> Result<StreamState, Fault> {
        let (first, last) = (self.store.first().await?, self.store.last());
        let first_seq = first.map_or(last + u64::from(last > 0), |first| first.sequence);
        Ok(StreamState {
            messages: self.store.messages(),
            bytes: self.store.bytes(),
            first_seq,
            first_ts: Time(first.map_or(0, |first| first.time)),
            last_seq: last,
            last_ts: Time(self.store.last_time()),
            consumer_count: self.consumers.count() as u64,
            num_subjects: self.store.subjects().count() as u64,
            num_deleted: first.map_or(0, |_| last + 1 - first_seq - self.store.messages()),
            lost: (!self.lost.is_empty()).then(|| Lost {
                msgs: self.lost.clone(),
                bytes: 0,
            }),
            ..StreamState::default()
        })
    }
}

/// Reason for which an operation has not succeeded.
enum Failure {
    /// The client gets this error, and nothing has changed.
    Refused(ApiError),
    Fault(Fault),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Refused(error)
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl Failure {
    /// Returns the error for the client, and the result for the stream.
    fn split(self) -> (ApiError, Result<(), Fault>) {
        match self {
            Self::Refused(error) => (error, Ok(())),
            Self::Fault(fault) => (
                ApiError::store_failed("the stream cannot read its files"),
                Err(fault),
            ),
        }
    }
}

/// Refuses an operation if a condition holds.
#[inline]
fn refuse_if(condition: bool, error: ApiError) -> Result<(), ApiError> {
    if condition { Err(error) } else { Ok(()) }
}
