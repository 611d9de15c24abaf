//! One stream, and the *turn* in which it handles its input.
//!
//! The turn is the only code that runs a commit, reads the files again, or turns damage into loss.
//! The handlers in the other files change the [`Contents`] and write to the gate. They return a
//! [`Fault`] if they cannot go on, and never call this file.
//!
//! | file | content |
//! | --- | --- |
//! | `mailbox.rs`, `subscriptions.rs` | the input, and where it comes from |
//! | `publish.rs`, `checks.rs`, `sources.rs` | messages of publishers and of other streams |
//! | `get.rs`, `calls.rs`, `consumer_calls.rs` | requests |
//! | `backup.rs`, `restore.rs` | backups |
//! | `writing.rs` | the exchange between the contents and the committer |

mod backup;
mod calls;
mod checks;
mod consumer_calls;
mod failure;
mod get;
mod mailbox;
mod publish;
mod restore;
mod sources;
mod subscriptions;
mod writing;

use std::io;
use std::pin::pin;
use std::rc::Rc;

use serde_json::json;

use self::backup::Backups;
use self::consumer_calls::ConsumerCalls;
use self::failure::{Failure, refuse_if};
use self::get::DirectGet;
pub(crate) use self::mailbox::{Command, Item, Mailbox};
use self::publish::{Buffers, Intake};
use self::restore::{Restore, Step};
use self::sources::Sources;
use self::subscriptions::Subscriptions;
use self::writing::CommitJob;
use crate::api::{
    self, ApiError, ConsumerInfo, MILLISECOND, Request, SECOND, StreamCall, StreamConfig,
    StreamEvent, StreamInfo,
};
use crate::commit::Committer;
use crate::consumer::{ConsumerId, Consumers};
use crate::contents::{Contents, Reading};
use crate::files::{self, Builder, Directory, Found, StreamDefinition, Trust};
use crate::go_format::GoStream;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::links::{Address, Purpose};
use crate::runtime::{NEVER, Panic, Runtime, TaskId, catch_panic, until};
use crate::services::{Account, Caller, Summary};
use crate::store::Fault;

/// Time without input after which a stream frees its buffers.
const REST_AFTER: Nanos = 2 * SECOND;

/// Time by which the answer precedes the backlog of a stored push consumer. nats.go otherwise calls
/// the handler before `Subscribe` has returned.
const ANSWER_LEAD: Nanos = MILLISECOND;

/// Bytes of answers from which a stream handles no request until they have left.
const HELD_BYTES_MAX: usize = 16 << 20;

/// Time after which a stream that cannot read its files first tries again. It doubles each time.
const OUTAGE_DELAY_MIN: Nanos = SECOND;

/// Longest time between two attempts to read the files of a stream.
const OUTAGE_DELAY_MAX: Nanos = 30 * SECOND;

/// Part of its life that a stream is in.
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

/// The times that belong to the turn itself.
#[derive(Default)]
struct Timers {
    /// Expiry and deliveries wait until this time after a failed read.
    resume_at: Nanos,
    /// Time at which the stream frees its buffers.
    rest_at: Nanos,
}

/// What a stream keeps while it is offline because it cannot read its files.
struct Outage {
    /// The consumers from before. Those in memory have no other state.
    consumers: Consumers,
    /// Time of the next attempt.
    retry_at: Nanos,
    /// Time between the last attempt and the next one.
    delay: Nanos,
}

/// Why a stream only reserves its name.
enum Reservation {
    /// A client is sending a backup.
    Restore(Box<Restore>),
    /// This stream of nats-server could not be imported.
    Go(GoStream),
}

/// The successful answer to a request of the API.
struct Reply {
    body: Vec<u8>,
    /// The stored push consumer that the request has created.
    new_push_consumer: Option<ConsumerId>,
}

/// A stream with its consumers.
pub(crate) struct Stream {
    account: Rc<Account>,
    mailbox: Rc<Mailbox>,
    stage: Stage,
    contents: Contents,
    committer: Committer,
    commit_job: Option<CommitJob>,
    intake: Intake,
    sources: Sources,
    subscriptions: Subscriptions,
    backups: Backups,
    reservation: Option<Reservation>,
    outage: Option<Box<Outage>>,
    timers: Timers,
    buffers: Buffers,
}

/// The start of a stream, and what the server asks it between two turns.
impl Stream {
    /// Lists an empty stream in its account.
    ///
    /// [`create`](Self::create), [`load`](Self::load), [`start_restore`](Self::start_restore) or
    /// [`reserve`](Self::reserve) must follow.
    pub(crate) fn new(
        mailbox: Rc<Mailbox>,
        account: Rc<Account>,
        definition: StreamDefinition,
        directory: Option<Directory>,
    ) -> Box<Self> {
        let StreamDefinition {
            created, config, ..
        } = definition;
        let mut stream = Box::new(Self {
            mailbox,
            stage: Stage::Detached,
            committer: Committer::new(account.clone(), &config.name, created),
            commit_job: None,
            intake: Intake::new(account.clone(), &config),
            sources: Sources::new(account.clone()),
            subscriptions: Subscriptions::default(),
            backups: Backups::new(account.clone()),
            reservation: None,
            outage: None,
            timers: Timers::default(),
            buffers: Buffers::default(),
            contents: Contents::new(&account, created, config, directory),
            account,
        });
        stream.apply_config();
        stream
    }

    /// Writes the directory of a new stream, and answers the request for it.
    pub(crate) async fn create(&mut self, caller: Caller) {
        let created = catch_panic(pin!(self.try_to_create())).await;
        let answer = match created {
            Ok(Ok(info)) => caller.success(&info),
            Ok(Err(failure)) => {
                self.end();
                Err(failure.split().0)
            }
            Err(panic) => Err(self.contain(panic)),
        };
        self.committer.gate().answer(caller, answer);
    }

    async fn try_to_create(&mut self) -> Result<StreamInfo, Failure> {
        let definition = self.contents.definition();
        let last = definition.config.first_seq.saturating_sub(1);
        if let Some(directory) = self.directory() {
            let new = directory.clone();
            let job = self.runtime().spawn(move |disk| {
                Builder::new(disk, new.clone(), definition)?.finish(last, 0)?;
                files::open(disk, &new, Trust::AsTheyAre).inspect_err(|_| drop(new.delete(disk)))
            });
            let found = job.wait().await.map_err(|error| {
                log::error!("{} cannot be created: {error}", self.contents.name());
                ApiError::stream_create(error.kind())
            })?;
            self.recover(directory, Ok(found), Trust::AsTheyAre).await;
        }
        self.contents.skip_to(last, 0);
        self.attach();
        self.committer.gate().advise(StreamEvent::Created);
        Ok(StreamInfo {
            did_create: true,
            ..self.info().await?
        })
    }

    /// Reads the files of a stream at the start of the server. `opened` is the result of the job
    /// that has read its journal.
    pub(crate) async fn load(
        &mut self,
        directory: Directory,
        opened: Result<io::Result<Found>, Panic>,
    ) {
        let loaded = match opened {
            Ok(found) => catch_panic(pin!(self.recover(directory, found, Trust::AfterSync))).await,
            Err(panic) => Err(panic),
        };
        if let Err(panic) = loaded {
            self.contain(panic);
        }
    }

    /// Answers the request for a restore that announces `bytes` of messages.
    pub(crate) fn start_restore(&mut self, caller: Caller, bytes: u64) {
        let restore = Restore::new(
            self.account.clone(),
            self.contents.config(),
            self.task(),
            &caller,
        );
        let answer = restore.invite(bytes, self.committer.gate());
        match answer {
            Ok(_) => self.reservation = Some(Reservation::Restore(Box::new(restore))),
            Err(_) => self.end(),
        }
        let answer = answer.and_then(|body| caller.success(&body));
        self.committer.gate().answer(caller, answer);
    }

    /// Keeps the name of a stream that could not be imported, until a client deletes it.
    pub(crate) fn reserve(&mut self, stream: GoStream, reason: String) {
        self.go_offline(reason);
        self.reservation = Some(Reservation::Go(stream));
    }

    pub(crate) fn account(&self) -> &Rc<Account> {
        &self.account
    }

    pub(crate) fn task(&self) -> TaskId {
        self.mailbox.task()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// Returns whether any answer waits for the disk.
    pub(crate) fn has_waiting_answers(&self) -> bool {
        self.committer.held_bytes() > 0
    }

    /// Returns the number of subjects whose subscribers matter to the consumers.
    pub(crate) fn receiver_count(&self) -> usize {
        self.contents.consumers().receiver_count()
    }

    /// Returns the state of the consumers whose names are not before `first`.
    pub(crate) fn consumer_infos(&self, first: &str) -> impl Iterator<Item = ConsumerInfo> {
        let consumers = self.contents.consumers().visible_from(first);
        consumers.map(|it| it.info(&self.contents.config().name, self.runtime().time_of_day()))
    }

    /// Returns when the stream needs a turn without new input.
    pub(crate) fn next_timer(&self) -> Nanos {
        let mut timer = self.timers.rest_at;
        if self.is_serving() {
            let consumers = self.contents.consumers().next_timer();
            let service = consumers
                .min(self.contents.next_expiry())
                .min(self.sources.next_timer());
            timer = timer.min(service.max(self.timers.resume_at));
        }
        if let Some(Reservation::Restore(restore)) = &self.reservation {
            timer = timer.min(restore.timer());
        }
        timer
            .min(self.backups.next_timer())
            .min(self.next_attempt())
            .min(self.contents.next_id_timer())
            .min(self.committer.next_commit(&self.contents.unwritten()))
    }

    /// Panics unless the invariants of the contents and of the committer hold.
    #[cfg(any(test, feature = "simulated"))]
    pub(crate) fn check_invariants(&self) {
        self.contents.check_invariants();
        let last = self.contents.store().last();
        self.committer
            .check_invariants(last, &self.contents.unwritten());
    }

    #[inline]
    fn runtime(&self) -> &Runtime {
        self.contents.runtime()
    }

    /// Returns when an offline stream tries to read its files again.
    fn next_attempt(&self) -> Nanos {
        match (&self.outage, self.stage) {
            (Some(outage), Stage::Detached | Stage::Serving) => outage.retry_at,
            _ => NEVER,
        }
    }

    fn directory(&self) -> Option<Directory> {
        self.contents.store().directory().cloned()
    }

    #[inline]
    fn is_offline(&self) -> bool {
        self.committer.health().is_offline()
    }

    fn is_serving(&self) -> bool {
        self.stage == Stage::Serving && !self.is_offline()
    }

    #[inline]
    fn consumers(&mut self) -> ConsumerCalls<'_> {
        ConsumerCalls {
            account: &self.account,
            contents: &mut self.contents,
            committer: &mut self.committer,
        }
    }

    // The turn

    /// Handles the input that has arrived and the timers, delivers messages, and starts a commit.
    pub(crate) async fn turn(&mut self) {
        let prepared = catch_panic(pin!(self.prepare())).await;
        prepared.unwrap_or_else(|panic| drop(self.contain(panic)));
        let mut items = self.mailbox.take();
        if !items.is_empty() {
            self.timers.rest_at = self.runtime().now() + REST_AFTER;
            // The input behind a panic is still handled. It may hold the command to stop.
            let mut input = items.drain();
            loop {
                let handled = catch_panic(pin!(self.handle_input(&mut input))).await;
                let Err(panic) = handled else { break };
                self.contain(panic);
            }
        }
        self.mailbox.give_back(items);
        let finished = catch_panic(pin!(self.finish())).await;
        finished.unwrap_or_else(|panic| drop(self.contain(panic)));
        self.flush();
        let uncommitted =
            self.contents.store().unwritten_bytes() + self.committer.bytes_in_flight();
        self.mailbox
            .set_taken(uncommitted + self.committer.held_bytes());
    }

    /// Catches up with the disk and the time, so that the input sees no expired message or id.
    async fn prepare(&mut self) {
        if let Err(fault) = self.poll_disk() {
            self.handle_fault(fault).await;
        }
        if self.next_attempt() <= self.runtime().now() {
            Box::pin(self.recover_again(&ApiError::read_failed())).await;
            if self.is_serving() {
                self.attach();
            }
        }
        self.contents.forget_old_ids();
        if self.contents.next_expiry() <= self.runtime().now() {
            Box::pin(self.serve()).await;
        }
    }

    async fn handle_input(&mut self, input: &mut impl Iterator<Item = Item<'_>>) {
        for item in input {
            let result = match item {
                // The server passes a request behind the deletion to the next stream of this name.
                Item::Command(command) if self.has_ended() => {
                    self.mailbox.push(*command);
                    continue;
                }
                Item::Command(command) => Box::pin(self.obey(*command)).await,
                Item::Message(address, message) => {
                    let work = 20 + message.payload.len() / 32 + message.headers.len() / 4;
                    self.runtime().pace(work).await;
                    self.receive(address, message).await
                }
            };
            if let Err(fault) = result {
                self.handle_fault(fault).await;
            }
            self.advise_of_removals();
        }
    }

    /// Does the work that follows from the input, and starts a commit if one is due.
    async fn finish(&mut self) {
        if self.reservation.is_some() {
            Box::pin(self.serve_restore()).await;
        }
        if !self.backups.is_empty()
            && let Err(fault) = Box::pin(
                self.backups
                    .serve(&mut self.contents, self.committer.gate()),
            )
            .await
        {
            self.handle_fault(fault).await;
        }
        if !self.has_ended() {
            self.serve().await;
            self.rest();
            if let Err(fault) = self.settle().await {
                self.handle_fault(fault).await;
            }
        }
    }

    /// Sends the output that waits for no commit.
    fn flush(&mut self) {
        self.advise_of_removals();
        self.committer
            .flush(self.contents.store().unwritten_bytes());
    }

    /// Publishes the advisories for unacknowledged messages that have left the stream.
    #[inline]
    fn advise_of_removals(&mut self) {
        if self.contents.consumers().has_removals_to_advise() {
            let (consumers, _, mut context) = self
                .contents
                .with_consumers(&self.account, self.committer.gate());
            consumers.advise_of_removals(&mut context);
        }
    }

    /// Runs the timers and serves the consumers.
    async fn serve(&mut self) {
        while self.is_serving()
            && self.timers.resume_at <= self.runtime().now()
            && let Err(fault) = self.try_to_serve().await
        {
            self.handle_fault(fault).await;
        }
    }

    async fn try_to_serve(&mut self) -> Result<(), Fault> {
        if self.contents.next_expiry() <= self.runtime().now() {
            Box::pin(self.expire()).await?;
        }
        if self.contents.are_returns_overdue() {
            Box::pin(self.contents.remove_unneeded()).await?;
        }
        self.sources
            .run_timers(&mut self.contents, self.committer.gate());
        self.consumers().serve().await
    }

    async fn expire(&mut self) -> Result<(), Fault> {
        let must_commit = self.contents.needs_durable_expiry();
        let before = self.contents.store().messages();
        self.intake
            .expire(&mut self.contents, &mut self.committer)
            .await?;
        if self.contents.store().messages() < before {
            self.timers.rest_at = self.timers.rest_at.min(self.runtime().now() + REST_AFTER);
            if must_commit
                && self
                    .intake
                    .check_accepting(&self.contents, &self.committer)
                    .is_ok()
            {
                self.committer.demand_sync();
                self.commit_now().await?;
            }
        }
        Ok(())
    }

    /// Frees the buffers of an idle stream.
    fn rest(&mut self) {
        if self.timers.rest_at <= self.runtime().now() && self.mailbox.is_empty() {
            self.timers.rest_at = NEVER;
            self.contents.rest();
            self.mailbox.rest();
            self.buffers = Buffers::default();
        }
    }

    // Messages and commands

    async fn receive(&mut self, address: Address, message: Message<'_>) -> Result<(), Fault> {
        let id = address.id;
        let contents = &mut self.contents;
        let committer = &mut self.committer;
        match address.purpose {
            Purpose::Publish if self.stage == Stage::Ended => {
                let reply = publish::reply_subject(contents.config(), message);
                committer.gate().refuse(reply, &ApiError::STREAM_NOT_FOUND);
            }
            Purpose::Publish => {
                return self
                    .intake
                    .publish(contents, committer, message, &mut self.buffers)
                    .await;
            }
            _ if self.stage == Stage::Ended || committer.health().is_offline() => {}
            Purpose::Acknowledgement => {
                if let Some(payload) = self.consumers().acknowledge(id, message).await? {
                    Box::pin(self.pull(id, Message { payload, ..message })).await;
                }
            }
            Purpose::DirectGet => return self.direct_get(message).await,
            Purpose::Pull => Box::pin(self.pull(id, message)).await,
            Purpose::FlowControl => {
                return Box::pin(self.consumers().confirm_flow(id, message)).await;
            }
            Purpose::Source => {
                let buffers = &mut self.buffers;
                return self
                    .sources
                    .copy(id, message, &self.intake, contents, committer, buffers)
                    .await;
            }
            Purpose::SourceAnswer => {
                self.sources.handle_answer(id, message, contents, committer);
                // The origin may have come or gone, and with it its direct gets.
                if contents.config().mirror_direct && contents.config().mirror.is_some() {
                    self.update_subscriptions();
                }
            }
            Purpose::Backup => self
                .backups
                .confirm_chunk(id, message, contents, committer.gate()),
            Purpose::Restore => Box::pin(self.receive_chunk(message)).await,
            Purpose::Api => {}
        }
        Ok(())
    }

    async fn pull(&mut self, id: ConsumerId, message: Message<'_>) {
        self.await_room().await;
        let is_serving = self.stage == Stage::Serving;
        self.consumers().pull(id, message, is_serving).await;
    }

    async fn direct_get(&mut self, message: Message<'_>) -> Result<(), Fault> {
        let config = self.contents.config();
        if config.mirror_direct && get::is_for_origin(&self.account, config, message) {
            // The origin has appeared since the last update, and answers by itself from now on.
            self.update_subscriptions();
            message.publish(self.committer.gate().events());
            return Ok(());
        }
        self.await_room().await;
        let mut get = DirectGet::new(message);
        while let Err(fault) = get
            .answer(
                &mut self.contents,
                self.committer.gate(),
                &mut self.buffers.headers,
            )
            .await
        {
            Box::pin(self.lose(fault)).await?;
        }
        Ok(())
    }

    async fn obey(&mut self, command: Command) -> Result<(), Fault> {
        match command {
            Command::Api(caller, request) => return self.call(caller, request).await,
            Command::CheckInterest => {
                let (consumers, store, context) = self
                    .contents
                    .with_consumers(&self.account, self.committer.gate());
                consumers.ask_all(store, &context);
            }
            Command::Attach => {
                self.abort_transfers().await;
                if !self.has_ended() {
                    self.attach();
                }
            }
            Command::FollowClock => {
                self.contents.follow_clock();
                // The journal has the deadlines of deliveries by the old clock.
                if self.runtime().clock_lead() > 0 && self.contents.consumers().count() > 0 {
                    self.committer.request_snapshot();
                }
            }
            Command::Drain => {
                self.stage = Stage::Draining;
                self.abort_transfers().await;
                let (consumers, _, mut context) = self
                    .contents
                    .with_consumers(&self.account, self.committer.gate());
                consumers.disconnect(&mut context);
            }
            Command::Stop => {
                // The stage comes first, so that the server also stops after a panic.
                self.stage = Stage::Ended;
                self.abort_transfers().await;
                self.await_disk_or_recover().await;
                if self.committer.demand_everything(&self.contents.unwritten()) {
                    self.commit_or_recover().await;
                    self.await_disk_or_recover().await;
                }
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
        let (consumers, _, mut context) = self
            .contents
            .with_consumers(&self.account, self.committer.gate());
        consumers.reconnect(&mut context);
        self.sources.stop();
        self.update_subscriptions();
    }

    /// Lets all parts of the stream, and the catalogue of its account, follow the configuration.
    fn apply_config(&mut self) {
        let config = self.contents.config();
        self.intake.configure(config);
        self.sources.configure(config);
        self.mailbox.set_silent(config.no_ack);
        let summary = self.committer.summary().clone();
        self.account.list(self.task(), config.clone(), summary);
        if self.stage != Stage::Detached {
            self.update_subscriptions();
        }
    }

    fn update_subscriptions(&mut self) {
        let config = Some(&**self.contents.config());
        self.subscriptions
            .update(config, &self.account, self.committer.gate());
    }

    // Requests of the API

    async fn call(&mut self, caller: Caller, request: Request) -> Result<(), Fault> {
        // The request sees the deliveries that earlier input has caused.
        self.serve().await;
        self.await_room().await;
        let work = 3000 + caller.body.len() + 4 * self.contents.config().subjects.len();
        self.runtime().pace(work).await;
        let mut new_push_consumer = None;
        let mut result = Ok(());
        let answered = catch_panic(pin!(self.answer(&caller, request))).await;
        let answer = match answered {
            Ok(Ok(reply)) => {
                new_push_consumer = reply.new_push_consumer;
                Ok(reply.body)
            }
            Ok(Err(Failure::Fault(fault @ Fault::Commit(_)))) => {
                self.handle_fault(fault).await;
                let health = self.committer.health();
                health.check_changeable().and(Err(ApiError::write_failed()))
            }
            Ok(Err(failure)) => {
                let error;
                (error, result) = failure.split();
                Err(error)
            }
            Err(panic) => Err(self.contain(panic)),
        };
        self.runtime().charge(answer.as_ref().map_or(0, Vec::len));
        self.committer.gate().answer(caller, answer);
        if let Some(id) = new_push_consumer {
            self.commit_now().await?;
            let (consumers, _, context) = self
                .contents
                .with_consumers(&self.account, self.committer.gate());
            if let Some(consumer) = consumers.wake(id) {
                consumer.hold_backlog(context.now() + ANSWER_LEAD);
            }
        }
        self.flush();
        self.runtime().pace(0).await;
        result
    }

    async fn answer(&mut self, caller: &Caller, request: Request) -> Result<Reply, Failure> {
        let kind = caller.kind;
        if let Some(Reservation::Restore(_)) = self.reservation {
            let is_creation = matches!(request, Request::StreamCreate(_));
            refuse_if(is_creation, ApiError::STREAM_NAME_IN_USE)?;
            return Err(ApiError::STREAM_NOT_FOUND.into());
        }
        if self.is_offline() && !matches!(request, Request::StreamDelete(_)) {
            self.committer.health().check_changeable()?;
        }
        let mut new_push_consumer = None;
        let body = match request {
            Request::Stream(_, StreamCall::ConsumerCreate(request)) => {
                let created = self.consumers().create(*request).await?;
                new_push_consumer = created.new_push_consumer;
                api::response(kind, &created.info)
            }
            Request::Stream(_, call) => self.answer_call(caller, call).await?,
            Request::StreamDelete(_) => {
                self.delete().await?;
                api::response(kind, &json!({ "success": true }))
            }
            Request::StreamCreate(request) => {
                let differs = request.config != **self.contents.config();
                refuse_if(differs, ApiError::STREAM_NAME_IN_USE)?;
                let mut info = self.info().await?;
                info.did_create = true;
                api::response(kind, &info)
            }
            Request::StreamUpdate(request) => {
                api::response(kind, &self.update(request.config).await?)
            }
            _ => return Err(ApiError::BAD_REQUEST.into()),
        };
        Ok(Reply {
            body,
            new_push_consumer,
        })
    }

    async fn answer_call(&mut self, caller: &Caller, call: StreamCall) -> Result<Vec<u8>, Failure> {
        let kind = caller.kind;
        let body = match call {
            StreamCall::Info(request) => {
                let mut info = self.info().await?;
                calls::add_details(&mut info, &self.contents, &request).await;
                return Ok(api::response(kind, &info));
            }
            StreamCall::Consumer(name, call) => {
                return self.consumers().call(kind, &name, call).await;
            }
            StreamCall::ConsumerCreate(_) => return Err(ApiError::BAD_REQUEST.into()),
            StreamCall::ConsumerNames(offset) => self.consumers().names(offset),
            StreamCall::ConsumerList(offset) => self.consumers().list(offset).await,
            StreamCall::Purge(request) => {
                let purged =
                    calls::purge(&mut self.contents, &mut self.committer, &request).await?;
                json!({ "success": true, "purged": purged })
            }
            StreamCall::Get(request) => loop {
                match get::get(self.contents.search(), &request).await {
                    Ok(found) => {
                        break json!({ "message": found.ok_or(ApiError::NO_MESSAGE_FOUND)? });
                    }
                    Err(fault) => self.lose(fault).await?,
                }
            },
            StreamCall::DeleteMessage(request) => {
                if !request.no_erase {
                    // A rewrite would leave a copy of the message.
                    self.await_disk_or_recover().await;
                }
                calls::delete_message(&mut self.contents, &mut self.committer, &request).await?;
                json!({ "success": true })
            }
            StreamCall::Snapshot(request) => {
                refuse_if(!self.is_serving(), ApiError::TEMPORARILY_UNAVAILABLE)?;
                let gate = self.committer.gate();
                self.backups
                    .start(request, &caller.client, &mut self.contents, gate)
                    .await?
            }
        };
        Ok(api::response(kind, &body))
    }

    async fn info(&mut self) -> Result<StreamInfo, Fault> {
        let summary = Summary {
            state: self.contents.state().await?,
            origins: self.sources.infos(),
            created: self.contents.created(),
            ..Summary::default()
        };
        Ok(summary.into_info(self.contents.config(), self.account.services()))
    }

    async fn update(&mut self, mut config: StreamConfig) -> Result<StreamInfo, Failure> {
        calls::check_update(&self.account, &self.contents, &mut config)?;
        self.committer.health().check_changeable()?;
        let old = self.contents.config().clone();
        self.contents.update(config);
        self.committer.demand_journal();
        self.apply_config();
        self.contents.enforce_update(&old).await?;
        if self.contents.config().allow_msg_ttl && !old.allow_msg_ttl {
            let mut from = 0;
            while let Err(fault) = self.contents.apply_stored_lifetimes(&mut from).await {
                self.lose(fault).await?;
            }
        }
        if self.contents.config().subject_delete_marker_ttl > 0 {
            // A marker removes its message, so it must not reach the disk before the new `max_age`.
            self.commit_now().await?;
        }
        while let Err(fault) = self
            .intake
            .expire(&mut self.contents, &mut self.committer)
            .await
        {
            self.lose(fault).await?;
        }
        self.advise_of_removals();
        self.committer.gate().advise(StreamEvent::Updated);
        Ok(self.info().await?)
    }

    async fn delete(&mut self) -> Result<(), ApiError> {
        if let Some(Reservation::Go(stream)) = &self.reservation {
            let stream = stream.clone();
            let job = self.runtime().spawn(move |disk| stream.write_receipt(disk));
            let written = job.wait().await;
            written.map_err(|error| ApiError::stream_delete(error.kind()))?;
        }
        // The earlier clients get their answers, and no job may write into a removed directory.
        self.commit_or_recover().await;
        self.await_disk_or_recover().await;
        until(|| (!self.runtime().has_running_jobs()).then_some(())).await;
        if let Some(directory) = self.directory() {
            let job = self.runtime().spawn(move |disk| directory.delete(disk));
            if let Err(error) = job.wait().await {
                self.go_offline(error.to_string());
                return Err(ApiError::stream_delete(error.kind()));
            }
        }
        self.end();
        self.committer.gate().advise(StreamEvent::Deleted);
        Ok(())
    }

    /// Ends the consumers and subscriptions, and frees the name.
    fn end(&mut self) {
        self.close_clients();
        self.subscriptions
            .update(None, &self.account, self.committer.gate());
        self.account.unlist(&self.contents.config().name);
        self.committer.close();
        self.stage = Stage::Ended;
    }

    /// Ends all backups, consumers and sources.
    fn close_clients(&mut self) {
        self.backups.abort(&self.contents, self.committer.gate());
        let clients = self.contents.take_consumers();
        let (.., mut context) = self
            .contents
            .with_consumers(&self.account, self.committer.gate());
        clients.close(&mut context);
        if let Some(outage) = self.outage.take() {
            outage.consumers.close(&mut context);
        }
        self.sources.stop();
    }

    // Restores

    fn take_restore(&mut self) -> Option<Box<Restore>> {
        match self.reservation.take() {
            Some(Reservation::Restore(restore)) => Some(restore),
            other => {
                self.reservation = other;
                None
            }
        }
    }

    async fn receive_chunk(&mut self, message: Message<'_>) {
        if let Some(Reservation::Restore(restore)) = &mut self.reservation
            && let Err(error) = restore.receive(message, self.committer.gate()).await
        {
            self.end_restore(Err(error)).await;
        }
    }

    /// Unpacks a complete archive, or gives up a silent client.
    async fn serve_restore(&mut self) {
        let Some(Reservation::Restore(restore)) = &mut self.reservation else {
            return;
        };
        let result = match restore.next_step() {
            Step::Wait => return,
            Step::Fail(error) => Err(error),
            Step::Unpack(_only_one) => self.unpack().await.map_err(|failure| failure.split().0),
        };
        self.end_restore(result).await;
    }

    async fn unpack(&mut self) -> Result<StreamInfo, Failure> {
        let restore = self.take_restore().expect("a restore is in progress");
        let result = async {
            let (unpacked, files) = restore.unpack(self.contents.definition()).await?;
            if let Some((directory, found)) = files {
                self.recover(directory, found, Trust::AsTheyAre).await;
                self.committer.health().check_changeable()?;
            }
            restore.take_over(unpacked, &mut self.contents).await?;
            Ok(self.info().await?)
        };
        let result = result.await;
        self.reservation = Some(Reservation::Restore(restore));
        result
    }

    async fn end_restore(&mut self, result: Result<StreamInfo, ApiError>) {
        let Some(restore) = self.take_restore() else {
            return;
        };
        let name = self.contents.name();
        match &result {
            Ok(info) => {
                log::info!("{name} is restored with {} message(s)", info.state.messages);
                self.attach();
                self.committer.gate().advise(StreamEvent::Created);
            }
            Err(error) => {
                log::warn!("{name} is not restored: {error}");
                match restore.discard(self.directory()).await {
                    Ok(()) => self.end(),
                    Err(error) => self.go_offline(error.to_string()),
                }
            }
        }
        restore.finish(result, self.committer.gate());
    }

    /// Ends all backups and the restore, because their links are about to close.
    async fn abort_transfers(&mut self) {
        self.backups.abort(&self.contents, self.committer.gate());
        self.end_restore(Err(ApiError::TEMPORARILY_UNAVAILABLE))
            .await;
    }

    // Commits

    /// Shows the state to others, and starts a commit if one is due.
    async fn settle(&mut self) -> Result<(), Fault> {
        self.poll_disk()?;
        self.contents.compact_memory().await;
        let state = self.contents.state().await?;
        self.advise_of_removals();
        self.intake.set_used(state.bytes);
        let origins = self.sources.infos();
        if let Some(work) = writing::prepare(
            &mut self.contents,
            &mut self.committer,
            &self.account,
            state,
            origins,
        ) {
            self.commit_job = Some(self.runtime().spawn(move |disk| work.run(disk)));
        }
        Ok(())
    }

    /// Uses the results of the disk jobs that have ended. Returns whether no job runs any more.
    fn poll_disk(&mut self) -> Result<bool, Fault> {
        if let Some(outcome) = self.commit_job.as_ref().and_then(CommitJob::take) {
            self.commit_job = None;
            let ended = outcome.apply(&mut self.contents, &mut self.committer, &self.account);
            ended.map_err(Fault::commit)?;
        }
        match self.contents.poll_work() {
            None => Ok(false),
            Some(Ok(())) => Ok(self.commit_job.is_none()),
            Some(Err(failure)) => {
                self.committer
                    .note_failed_work(&failure)
                    .map_err(Fault::commit)?;
                Ok(self.commit_job.is_none())
            }
        }
    }

    /// Waits until no commit is in flight.
    async fn await_commit(&mut self) -> Result<(), Fault> {
        until(|| match self.poll_disk() {
            Ok(_) if self.commit_job.is_some() => None,
            result => Some(result.map(drop)),
        })
        .await
    }

    /// Waits until neither a commit nor background work runs.
    async fn await_disk(&mut self) -> Result<(), Fault> {
        until(|| match self.poll_disk() {
            Ok(false) => None,
            result => Some(result.map(drop)),
        })
        .await
    }

    /// Commits all promises, and sends the output that waits for them.
    async fn commit_now(&mut self) -> Result<(), Fault> {
        self.await_commit().await?;
        self.settle().await?;
        self.await_commit().await?;
        self.flush();
        Ok(())
    }

    /// Works like [`commit_now`](Self::commit_now), but may replace the contents. The caller must
    /// not have begun to change them.
    async fn commit_or_recover(&mut self) {
        if let Err(fault) = self.commit_now().await {
            self.handle_fault(fault).await;
            self.flush();
        }
    }

    /// Works like [`await_disk`](Self::await_disk), but may replace the contents. The caller must
    /// not have begun to change them.
    async fn await_disk_or_recover(&mut self) {
        if let Err(fault) = self.await_disk().await {
            self.handle_fault(fault).await;
        }
    }

    /// Waits before a request until the answers so far leave room for another one.
    async fn await_room(&mut self) {
        if self.committer.held_bytes() > HELD_BYTES_MAX {
            Box::pin(self.commit_or_recover()).await;
        }
        let links = self.account.services().links();
        until(|| {
            if links.is_congested() {
                links.wake_on_room();
                return None;
            }
            Some(())
        })
        .await;
    }

    // Faults

    /// Makes the contents agree with the files again after a fault.
    #[cold]
    fn handle_fault(&mut self, fault: Fault) -> impl Future<Output = ()> {
        Box::pin(async move {
            match self.lose(fault).await {
                Ok(()) | Err(Fault::Damaged(_)) => {}
                Err(Fault::Commit(error)) => self.recover_again(&error).await,
                Err(Fault::Disk(error)) => {
                    log::error!("{} cannot read its files: {error}", self.contents.name());
                    self.recover_again(&ApiError::read_failed()).await;
                    // The same read may fail again, and each failure reads all files.
                    self.timers.resume_at = self.runtime().now() + SECOND;
                }
            }
        })
    }

    /// Turns a damaged message into a lost one. Any other fault is returned.
    async fn lose(&mut self, fault: Fault) -> Result<(), Fault> {
        match fault {
            Fault::Damaged(sequence) => self.contents.lose(sequence).await,
            other => Err(other),
        }
    }

    /// Gives up the uncommitted changes, answers their clients with `error`, and reads the files.
    async fn recover_again(&mut self, error: &ApiError) {
        // The files must be at rest before they are read. A commit that still succeeds releases
        // its answers, and further failures only change the health.
        while self.await_disk().await.is_err() {}
        self.committer.give_up(error);
        let Some(directory) = self.directory() else {
            return;
        };
        // A failed sync is never repeated: Linux would report a success for pages that it has
        // dropped. The files are then read as they are, without what that commit has added.
        let health = self.committer.health_of_files();
        let trust = match health.is_writing() {
            true => Trust::AfterSync,
            false => Trust::AsTheyAre,
        };
        let end = health.failed_batch();
        let opened = directory.clone();
        let job = self
            .runtime()
            .spawn(move |disk| files::open_until(disk, &opened, trust, end));
        let found = job.wait().await.and_then(|found| {
            // A stream whose journal was unreadable at the start is listed by its directory's name.
            let definition = &found.definition;
            if definition.account != self.account.name()
                || definition.config.name != self.contents.config().name
            {
                return Err(io::Error::other(
                    "its journal has other names than its directory, and needs a restart",
                ));
            }
            Ok(found)
        });
        self.recover(directory, found, trust).await;
    }

    /// Replaces the contents by those of the files. The stream goes offline if they cannot be read.
    async fn recover(&mut self, directory: Directory, found: io::Result<Found>, trust: Trust) {
        self.backups.abort(&self.contents, self.committer.gate());
        self.sources.stop();
        // The consumers that have clients must not see the removals that recovery repeats.
        let (clients, delay) = match self.outage.take() {
            Some(outage) => (outage.consumers, OUTAGE_DELAY_MAX.min(2 * outage.delay)),
            None => (self.contents.take_consumers(), OUTAGE_DELAY_MIN),
        };
        let reading = Reading {
            trust,
            written: self.committer.written(),
        };
        let result = self.contents.recover(directory, found, reading).await;
        if let Ok(recovery) = &result {
            self.committer
                .resume(&recovery.journal, self.contents.store().last());
            self.committer.summary().borrow_mut().created = self.contents.created();
            if recovery.has_decisions {
                self.committer.record_recovery();
            }
        }
        self.apply_config();
        let (consumers, store, mut context) = self
            .contents
            .with_consumers(&self.account, self.committer.gate());
        let (fault, mut consumers) = match result {
            Ok(_) => match consumers.take_over(clients, store, &mut context).await {
                Ok(()) => return,
                Err(fault) => (fault, consumers.take()),
            },
            Err(fault) => {
                // These come from the unfinished recovery, and have no clients.
                drop(consumers.take());
                (fault, clients)
            }
        };
        // The error may pass, so the clients must not be told that their consumers are deleted.
        consumers.disconnect(&mut context);
        self.go_offline(fault.to_string());
        self.outage = Some(Box::new(Outage {
            consumers,
            retry_at: self.runtime().now() + delay,
            delay,
        }));
    }

    /// Refuses everything but the deletion, and ends the attempts of an [`Outage`]. The files stay as
    /// they are.
    fn go_offline(&mut self, reason: String) {
        self.committer.go_offline(reason);
        self.close_clients();
        self.contents.forget_messages();
    }

    /// Takes the stream offline after a panic, and returns the error for its clients.
    ///
    /// # Panics
    /// If the panic may have left state that other streams use in disorder.
    #[cold]
    fn contain(&mut self, panic: Panic) -> ApiError {
        if !self.account.is_intact() {
            panic.resume();
        }
        let error = ApiError::stream_offline(&panic);
        // Nothing that the stream has derived from its state may be trusted, so no job that is
        // still to start does so, and no waiting answer leaves.
        self.runtime().cancel_new_jobs();
        self.commit_job = None;
        self.go_offline(panic.to_string());
        self.committer.give_up(&error);
        if let Some(restore) = self.take_restore() {
            restore.finish(Err(error.clone()), self.committer.gate());
        }
        error
    }
}
