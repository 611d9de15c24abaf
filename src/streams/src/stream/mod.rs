//! One stream, and the *turn* in which it handles its input.
//!
//! The turn is the only code that runs a commit, reads the files again, or turns damage into loss.
//! The handlers in the other files change the [`Contents`] and write to the gate. They return a
//! [`Fault`] if they cannot go on, and never call this file.
//!
//! | file | content |
//! | --- | --- |
//! | `stage.rs` | where the stream is in its life, and the timers of the turn |
//! | `mailbox.rs`, `subscriptions.rs`, `relay.rs` | the input, and where it comes from |
//! | `publish.rs`, `checks.rs`, `sources/` | messages of publishers and of other streams |
//! | `open_batches.rs`, `batch_checks.rs`, `fast_batches.rs`, `counters.rs` | batches, counters |
//! | `dead_letters.rs` | dead letters of other streams |
//! | `get.rs`, `calls.rs`, `consumer_calls.rs`, `deposit.rs`, `backup.rs` | requests and backups |
//! | `writing.rs`, `reading.rs` | the disk jobs of commits and recoveries, for the turn alone |

mod backup;
mod batch_checks;
mod calls;
mod checks;
mod consumer_calls;
mod counters;
mod dead_letters;
mod denied;
mod deposit;
mod failure;
mod fast_batches;
mod get;
mod mailbox;
mod open_batches;
mod publish;
mod reading;
mod relay;
mod sources;
mod stage;
mod subscriptions;
mod writing;

use std::io;
use std::pin::pin;
use std::rc::Rc;

use serde_json::json;

use self::backup::Backups;
pub(crate) use self::backup::{PATIENCE, POLL_PERIOD};
use self::calls::Reply;
use self::consumer_calls::ConsumerCalls;
pub(crate) use self::failure::{Failure, refuse_if};
use self::get::DirectGet;
pub(crate) use self::mailbox::{Command, Item, Mailbox};
use self::publish::{Buffers, Intake};
use self::reading::Outage;
pub(crate) use self::reading::open_first;
pub(crate) use self::relay::{Relay, RelayParts, digest};
use self::sources::Sources;
use self::stage::Stage;
pub(crate) use self::stage::Timers;
use self::subscriptions::Subscriptions;
use self::writing::Writer;
use crate::api::{ApiError, Request, StreamCall, StreamConfig, StreamEvent, StreamInfo};
use crate::commit::{Committer, Gate, Health};
use crate::consensus::Dismissal;
use crate::consumer::{ConsumerId, Consumers};
use crate::contents::{Contents, Reading};
use crate::files::{Directory, Found, StreamDefinition, Trust};
use crate::go_format::RecordFile;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::links::{Address, Purpose};
use crate::replicator::Replicator;
use crate::runtime::{NEVER, Panic, Runtime, TaskId, catch_panic, until};
use crate::services::{Account, Caller};
use crate::store::{Fault, Store};

/// A stream with its consumers.
pub(crate) struct Stream {
    account: Rc<Account>,
    mailbox: Rc<Mailbox>,
    stage: Stage,
    contents: Contents,
    committer: Committer,
    writer: Writer,
    intake: Intake,
    sources: Sources,
    subscriptions: Subscriptions,
    backups: Backups,
    /// If this stream only keeps the name of one that was not imported, what records its deletion.
    unimported: Option<RecordFile>,
    outage: Option<Box<Outage>>,
    timers: Timers,
    buffers: Buffers,
}

/// The start of a stream, and what the server asks it between two turns.
impl Stream {
    /// Lists an empty stream in its account.
    ///
    /// The caller then fills it from files, a backup or a group, or calls
    /// [`keep_name`](Self::keep_name).
    pub(crate) fn new(
        mailbox: Rc<Mailbox>,
        account: Rc<Account>,
        definition: StreamDefinition,
        directory: Option<Directory>,
    ) -> Box<Self> {
        let config = &definition.config;
        let mut stream = Box::new(Self {
            mailbox,
            stage: Stage::Detached,
            committer: Committer::new(account.clone(), &config.name, definition.created),
            writer: Writer::new(account.clone()),
            intake: Intake::new(account.clone(), config),
            sources: Sources::new(account.clone()),
            subscriptions: Subscriptions::default(),
            backups: Backups::new(account.clone()),
            unimported: None,
            outage: None,
            timers: Timers::default(),
            buffers: Buffers::default(),
            contents: Contents::new(&account, definition, directory),
            account,
        });
        stream.apply_config();
        stream
    }

    /// Keeps the name of a stream that could not be imported, until a client deletes it.
    pub(crate) fn keep_name(&mut self, record: RecordFile, reason: String) {
        self.go_offline(reason);
        self.unimported = Some(record);
    }

    pub(crate) fn account(&self) -> &Rc<Account> {
        &self.account
    }

    pub(crate) fn task(&self) -> TaskId {
        self.mailbox.task()
    }

    pub(crate) fn mailbox(&self) -> &Mailbox {
        &self.mailbox
    }

    pub(crate) fn contents(&mut self) -> &mut Contents {
        &mut self.contents
    }

    pub(crate) fn store(&self) -> &Store {
        self.contents.store()
    }

    pub(crate) fn gate(&mut self) -> &mut Gate {
        self.committer.gate()
    }

    pub(crate) fn health(&self) -> &Health {
        self.committer.health()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// Returns whether any answer waits for the disk, or for a successor.
    pub(crate) fn has_waiting_answers(&self) -> bool {
        self.committer.owes_answers()
    }

    #[inline]
    pub(crate) fn consumer_table(&self) -> &Consumers {
        self.contents.consumers()
    }

    /// Returns when the stream needs a turn without new input.
    #[inline(always)]
    pub(crate) fn next_timer(&self) -> Nanos {
        let mut timer = self.timers.rest_at();
        if self.is_serving() {
            let consumers = self.contents.consumers().next_timer();
            let service = consumers
                .min(self.contents.next_expiry())
                .min(self.sources.next_timer());
            timer = timer.min(service.max(self.timers.resume_at()));
        }

        timer
            .min(self.backups.next_timer())
            .min(self.intake.next_timer())
            .min(self.next_attempt())
            .min(self.contents.next_id_timer())
            .min(self.writer.next_commit(&self.contents, &self.committer))
    }

    /// Panics unless the invariants of the contents and of the committer hold.
    pub(crate) fn check_invariants(&self) {
        self.writer
            .check_invariants(&self.contents, &self.committer);
    }

    #[inline]
    fn runtime(&self) -> &Runtime {
        self.contents.runtime()
    }

    /// Returns when an offline stream tries to read its files again.
    fn next_attempt(&self) -> Nanos {
        match (&self.outage, self.stage) {
            (Some(outage), Stage::Detached | Stage::Serving) => outage.retry_at(),
            _ => NEVER,
        }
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
            self.timers.note_input(self.runtime().now());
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
        self.writer.offer_output(&self.committer);
        let taken = self.contents.store().unwritten_bytes() + self.committer.waiting_bytes();
        self.mailbox.set_taken(taken);
    }

    /// Catches up with the disk and the time, so that the input sees no expired message or id.
    async fn prepare(&mut self) {
        if let Err(fault) = self
            .writer
            .poll_disk(&mut self.contents, &mut self.committer)
        {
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
                    self.receive(address, &message).await
                }
            };
            if let Err(fault) = result {
                self.handle_fault(fault).await;
            }
            self.consumers().advise_of_removals();
        }
    }

    /// Does the work that follows from the input, and starts a commit if one is due.
    async fn finish(&mut self) {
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
            let gate = self.committer.gate();
            self.subscriptions
                .follow_origin(self.contents.config(), &self.account, gate);
            self.intake.run_timers(gate);
            self.serve().await;
            self.rest();
            if let Err(fault) = self.settle().await {
                self.handle_fault(fault).await;
            }
        }
    }

    /// Sends the output that waits for no commit.
    pub(crate) fn flush(&mut self) {
        self.consumers().advise_of_removals();
        self.committer
            .flush(self.contents.store().unwritten_bytes());
    }

    /// Runs the timers and serves the consumers.
    async fn serve(&mut self) {
        while self.is_serving()
            && self.timers.resume_at() <= self.runtime().now()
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
            Box::pin(self.consumers().end_returns()).await?;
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
            self.timers.plan_rest(self.runtime().now());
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
        if self.mailbox.is_empty() && self.timers.take_rest(self.runtime().now()) {
            self.contents.rest();
            self.mailbox.rest();
            self.buffers = Buffers::default();
        }
    }

    // Messages and commands

    async fn receive(&mut self, address: Address, message: &Message<'_>) -> Result<(), Fault> {
        let message = *message;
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
            Purpose::Acknowledgement | Purpose::LongAcknowledgement => {
                let next = self.consumers().receive_ack(address, message).await?;
                if let Some(payload) = next {
                    Box::pin(self.pull(id, Message { payload, ..message })).await;
                }
            }
            Purpose::DirectGet => return self.direct_get(message).await,
            Purpose::Pull => Box::pin(self.pull(id, message)).await,
            Purpose::FlowControl | Purpose::LongFlowControl => {
                return Box::pin(self.consumers().confirm_flow(id, message)).await;
            }
            Purpose::Source => {
                let buffers = &mut self.buffers;
                return self
                    .sources
                    .copy(id, message, &self.intake, contents, committer, buffers)
                    .await;
            }
            Purpose::SourceAnswer => self.sources.handle_answer(id, message, contents, committer),
            Purpose::Backup => self
                .backups
                .confirm_chunk(id, message, contents, committer.gate()),
            Purpose::Restore | Purpose::Api | Purpose::Tally => {}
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
            // The origin has returned since the last update, and answers by itself from now on.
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
            Command::ReadSuspects => {
                while let Err(fault) = self.contents.search().read_suspects().await {
                    self.lose(fault).await?;
                }
            }
            Command::CopyDeleted => return self.consumers().delete_orphans().await,
            Command::CheckInterest => self.consumers().check_interest(),
            Command::DeadLetters(parcel) => {
                let intake = (self.stage != Stage::Detached).then_some(&self.intake);
                dead_letters::take(parcel, intake, &mut self.contents, &mut self.committer).await?;
            }
            Command::Attach => {
                self.backups.abort(&self.contents, self.committer.gate());
                self.attach();
            }
            Command::FollowClock => self.consumers().follow_clock(),
            Command::RestartConsumers => return self.contents.restart_consumers().await,
            Command::Deposited => self.consumers().answer_deposited(),
            Command::EndPulls(changes) => self.consumers().end_denied_pulls(&changes).await,
            Command::Revise(revision) => return self.revise(revision.0, &revision.1).await,
            Command::Dismiss(dismissal) => self.dismiss(dismissal).await,
            Command::Drain => {
                self.stage = Stage::Draining;
                self.backups.abort(&self.contents, self.committer.gate());
                self.consumers().disconnect();
            }
            Command::Stop => {
                // The stage comes first, so that the server also stops after a panic.
                self.stage = Stage::Ended;
                self.backups.abort(&self.contents, self.committer.gate());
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
    pub(crate) fn attach(&mut self) {
        self.stage = if self.account.is_enabled() {
            Stage::Serving
        } else {
            Stage::Detached
        };
        self.consumers().reconnect();
        self.sources.stop();
        self.update_subscriptions();
    }

    /// Lets all parts of the stream, and the catalogue of its account, follow the configuration.
    fn apply_config(&mut self) {
        let gate = self.committer.gate();
        self.sources.configure(&mut self.contents, gate);
        let config = self.contents.config();
        self.intake.configure(config);
        self.mailbox.set_silent(config.no_ack);
        let summary = self.committer.summary().clone();
        summary.borrow_mut().receipts = self.contents.receipts().clone();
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

    pub(crate) fn unsubscribe(&mut self) {
        let gate = self.committer.gate();
        self.subscriptions.update(None, &self.account, gate);
    }

    // Requests of the API

    async fn call(&mut self, mut caller: Caller, request: Request) -> Result<(), Fault> {
        // The request sees the deliveries that earlier input has caused.
        self.serve().await;
        if self.is_serving() && self.consumers().must_postpone(&request) {
            self.mailbox.push(Command::Api(caller, request));
            return Ok(());
        }
        self.await_room().await;
        let work = 3000 + caller.body.len() + 4 * self.contents.config().subjects.len();
        self.runtime().pace(work).await;
        let mut new_push_consumer = None;
        let mut changed = deposit::changed_consumer(&request);
        let mut result = Ok(());
        let answered = catch_panic(pin!(self.answer(&caller, request))).await;
        let answer = match answered {
            Ok(Ok(reply)) => {
                new_push_consumer = reply.new_push_consumer;
                changed = reply.consumer.or(changed);
                caller.identity = reply.identity;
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
        self.consumers().answer(caller, answer, changed);
        if let Some(id) = new_push_consumer {
            self.consumers().hold_backlog(id, NEVER);
        }
        self.flush();
        self.runtime().pace(0).await;
        result
    }

    async fn answer(&mut self, caller: &Caller, request: Request) -> Result<Reply, Failure> {
        if self.is_offline() && !matches!(request, Request::StreamDelete(_)) {
            self.committer.health().check_changeable()?;
        }
        if let Some(sequence) = calls::erased_sequence(&request) {
            // The shared log, a rewrite or a dictionary would keep a copy of the erased message.
            if self.committer.demand_release() {
                self.commit_or_recover().await;
            }
            self.await_disk_or_recover().await;
            self.writer
                .clean_shared_log(&self.contents, &self.committer)
                .await?;
            if self.contents.prepare_erasure(sequence).await? {
                self.commit_or_recover().await;
                self.await_disk_or_recover().await;
            }
        }
        let body = match request {
            Request::StreamDelete(_) => self.delete().await.map(|()| json!({ "success": true }))?,
            Request::StreamUpdate(mut request) => {
                calls::check_update(&self.account, &self.contents, &mut request.config)?;
                self.committer.health().check_changeable()?;
                self.update(request.config).await?;
                self.committer.gate().advise(StreamEvent::Updated);
                return Ok(Reply::new(caller, &self.info().await?));
            }
            Request::Stream(_, StreamCall::Get(request)) => loop {
                match get::get(self.contents.search(), &request, caller).await {
                    Ok(found) => break json!({ "message": found? }),
                    Err(fault) => self.lose(fault).await?,
                }
            },
            Request::Stream(_, StreamCall::Snapshot(request)) => {
                refuse_if(!self.is_serving(), ApiError::TEMPORARILY_UNAVAILABLE)?;
                let gate = self.committer.gate();
                let started = self
                    .backups
                    .start(request, caller, &mut self.contents, gate);
                started.await?
            }
            request => {
                let contents = &mut self.contents;
                let committer = &mut self.committer;
                let sources = &self.sources;
                return calls::answer(caller, request, &self.account, contents, committer, sources)
                    .await;
            }
        };
        Ok(Reply::new(caller, &body))
    }

    pub(crate) async fn info(&mut self) -> Result<StreamInfo, Fault> {
        calls::info(&self.account, &mut self.contents, &self.sources).await
    }

    async fn update(&mut self, config: StreamConfig) -> Result<(), Failure> {
        let old = self.contents.config().clone();
        self.contents.update(config);
        self.committer.demand_journal();
        self.apply_config();
        self.contents.enforce_update(&old).await?;
        Box::pin(self.consumers().make_feeds_durable(old.retention)).await?;
        if self.contents.config().allow_msg_ttl && !old.allow_msg_ttl {
            let mut from = 0;
            while let Err(fault) = self.contents.apply_stored_lifetimes(&mut from).await {
                self.lose(fault).await?;
            }
        }
        if self.contents.config().subject_delete_marker_ttl > 0 && !self.is_replica() {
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
        self.consumers().advise_of_removals();
        Ok(())
    }

    async fn delete(&mut self) -> Result<(), ApiError> {
        if let Some(record) = self.unimported.clone() {
            reading::release(&self.contents, record).await?;
        }
        self.come_to_rest().await;
        if let Err(error) = writing::delete_files(&self.account, &self.contents).await {
            self.go_offline(error.to_string());
            return Err(ApiError::stream_delete(error.kind()));
        }
        self.sources.leave(self.committer.gate());
        self.end();
        self.committer.gate().advise(StreamEvent::Deleted);
        Ok(())
    }

    /// Answers the earlier clients, and waits until no job can write into the directory.
    pub(crate) async fn come_to_rest(&mut self) {
        if self.account.services().is_clustered() {
            self.committer.demand_everything(&self.contents.unwritten());
        }
        self.commit_or_recover().await;
        self.await_disk_or_recover().await;
        until(|| (!self.runtime().has_running_jobs()).then_some(())).await;
    }

    /// Ends the consumers and subscriptions, and frees the name.
    pub(crate) fn end(&mut self) {
        self.close_clients();
        self.unsubscribe();
        self.account.unlist(&self.contents.config().name);
        self.committer.close();
        self.writer.leave_shared_log(&self.contents);
        self.stage = Stage::Ended;
    }

    /// Ends all backups, consumers and sources.
    fn close_clients(&mut self) {
        self.backups.abort(&self.contents, self.committer.gate());
        let clients = self.contents.take_consumers();
        self.consumers().give_up_deposit();
        self.consumers().close(clients);
        if let Some(outage) = self.outage.take() {
            self.consumers().close(outage.end().0);
        }
        self.sources.stop();
    }

    // Commits

    /// Shows the state to others, and starts a commit if one is due.
    async fn settle(&mut self) -> Result<(), Fault> {
        self.writer
            .poll_disk(&mut self.contents, &mut self.committer)?;
        self.contents.free_space(&self.account).await;
        let state = self.contents.state().await?;
        self.consumers().advise_of_removals();
        self.intake.set_used(state.bytes);
        let origins = self.sources.infos();
        self.writer
            .start_commit(&mut self.contents, &mut self.committer, state, origins);
        Ok(())
    }

    /// Commits all promises, and sends the output that waits for them.
    async fn commit_now(&mut self) -> Result<(), Fault> {
        self.writer
            .await_commit(&mut self.contents, &mut self.committer)
            .await?;
        self.settle().await?;
        self.writer
            .await_commit(&mut self.contents, &mut self.committer)
            .await?;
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

    /// Waits for the disk, and may replace the contents. The caller must not have changed them yet.
    async fn await_disk_or_recover(&mut self) {
        if let Err(fault) = self
            .writer
            .await_disk(&mut self.contents, &mut self.committer)
            .await
        {
            self.handle_fault(fault).await;
        }
    }

    /// Waits before a request until the answers so far leave room for another one.
    async fn await_room(&mut self) {
        if self.committer.gate().is_crowded() {
            Box::pin(self.commit_or_recover()).await;
        }
        let links = self.account.services().links();
        until(|| links.has_room_or_wakes().then_some(())).await;
    }

    // Clusters

    /// Applies a configuration unless the stream has a later one, and confirms it after its commit.
    async fn revise(&mut self, revision: u64, config: &StreamConfig) -> Result<(), Fault> {
        if !self.is_serving() || self.health().check_changeable().is_err() {
            return Ok(());
        }
        if self.contents.raise_revision(revision) {
            self.update(config.clone())
                .await
                .or_else(|it| it.split().1)?;
        }
        self.committer
            .show_revision(self.contents.revision(), &self.contents.unwritten());
        Ok(())
    }

    /// Ends all writing, because the files now belong to a replica.
    pub(crate) fn abandon_files(&mut self) {
        self.committer.close();
    }

    /// Ends the stream, but leaves its files. A replica needs no round for that.
    pub(crate) async fn dismiss(&mut self, dismissal: Dismissal) {
        match self.is_replica() {
            true => self.writer.replicator_mut().end_reign(None),
            false => self.come_to_rest().await,
        }
        if dismissal == Dismissal::Deleted {
            self.committer.resign();
            self.sources.leave(self.committer.gate());
        } else {
            self.consumers().resign();
        }
        self.end();
        self.committer.gate().send_farewells();
    }

    /// Makes a new stream a follower, which has no turns until it [leads](Self::lead).
    pub(crate) fn replicate(&mut self, replicator: Replicator) {
        self.writer.replicate(replicator);
        self.resign(None);
    }

    fn is_replica(&self) -> bool {
        self.writer.replicator().is_some()
    }

    /// Returns the parts of a replica that its driver works with.
    pub(crate) fn replica_parts(&mut self) -> (&mut Contents, &mut Replicator) {
        (&mut self.contents, self.writer.replicator_mut())
    }

    pub(crate) fn replicator(&self) -> &Replicator {
        self.writer.replicator().expect("the stream is a replica")
    }

    pub(crate) fn relay_parts(&mut self) -> RelayParts<'_> {
        RelayParts {
            account: &self.account,
            mailbox: &self.mailbox,
            contents: &mut self.contents,
            gate: self.committer.gate(),
            intake: &mut self.intake,
            subscriptions: &mut self.subscriptions,
        }
    }

    /// Returns whether a replica has changes that are not committed.
    pub(crate) fn is_ahead(&self) -> bool {
        self.writer.is_ahead(&self.contents, &self.committer)
    }

    /// Starts to serve, because a reign has begun.
    pub(crate) fn lead(&mut self) {
        self.committer.lead(self.contents.store().last());
        self.apply_config();
        self.attach();
    }

    /// Commits all changes of a leader, unless its reign ends first.
    pub(crate) async fn commit_everything(&mut self) {
        while self.is_ahead() {
            if self.committer.has_changes(&self.contents.unwritten()) {
                self.committer.demand_journal();
            }
            self.commit_or_recover().await;
        }
    }

    /// Stops serving, and drops all that lasts only for a reign.
    pub(crate) fn resign(&mut self, fault: Option<Fault>) {
        self.writer.replicator_mut().end_reign(fault);
        self.backups.abort(&self.contents, self.committer.gate());
        self.consumers().resign();
        std::mem::replace(&mut self.sources, Sources::new(self.account.clone())).stop();
        self.intake = Intake::new(self.account.clone(), self.contents.config());
        self.unsubscribe();
        if !self.has_ended() {
            self.stage = Stage::Detached;
        }
    }

    // Faults

    /// Makes the contents agree with the files again after a fault.
    #[cold]
    fn handle_fault(&mut self, fault: Fault) -> impl Future<Output = ()> {
        Box::pin(async move {
            match self.lose(fault).await {
                Err(fault) if self.is_replica() => self.resign(Some(fault)),
                Ok(()) | Err(Fault::Damaged(_)) => {}
                Err(Fault::Commit(error)) => self.recover_again(&error).await,
                Err(Fault::Disk(error)) => {
                    log::error!("{} cannot read its files: {error}", self.contents.name());
                    self.recover_again(&ApiError::read_failed()).await;
                    // The same read may fail again, and each failure reads all files.
                    self.timers.pause(self.runtime().now());
                }
            }
        })
    }

    /// Turns a damaged message into a lost one, unless another replica may have it. Any other fault
    /// is returned.
    async fn lose(&mut self, fault: Fault) -> Result<(), Fault> {
        match fault {
            Fault::Damaged(sequence) if !self.is_replica() => self.contents.lose(sequence).await,
            other => Err(other),
        }
    }

    /// Gives up the uncommitted changes, answers their clients with `error`, and reads the files.
    async fn recover_again(&mut self, error: &ApiError) {
        // The files must be at rest before they are read. A commit that still succeeds releases
        // its answers, and further failures only change the health.
        while self
            .writer
            .await_disk(&mut self.contents, &mut self.committer)
            .await
            .is_err()
        {}
        self.committer.give_up(error);
        let Some(directory) = self.contents.directory() else {
            return;
        };
        let health = self.committer.health_of_files();
        let (found, trust) =
            reading::open_again(&self.account, &self.contents, health, &directory).await;
        self.recover(directory, found, trust).await;
    }

    /// Replaces the contents by those of the files. The stream goes offline if they cannot be read.
    pub(crate) async fn recover(
        &mut self,
        directory: Directory,
        found: io::Result<Found>,
        trust: Trust,
    ) {
        self.backups.abort(&self.contents, self.committer.gate());
        self.sources.stop();
        self.intake.forget_fast_batches();
        // The consumers that have clients must not see the removals that recovery repeats.
        let (clients, attempts) = match self.outage.take() {
            Some(outage) => outage.end(),
            None => (self.contents.take_consumers(), 0),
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
        let (fault, clients) = match result {
            Ok(_) => match self.consumers().take_over(clients).await {
                Ok(()) => return,
                Err(fault) => (fault, self.contents.take_consumers()),
            },
            Err(fault) => {
                // These come from the unfinished recovery, and have no clients.
                drop(self.contents.take_consumers());
                (fault, clients)
            }
        };
        // The error may pass, so the clients must not be told that their consumers are deleted.
        let clients = self.consumers().set_aside(clients);
        self.go_offline(fault.to_string());
        self.outage = Some(Outage::new(clients, attempts + 1, self.runtime().now()));
    }

    /// Refuses everything but the deletion, and ends an [`Outage`]. The files stay as they are.
    pub(crate) fn go_offline(&mut self, reason: String) {
        self.committer.go_offline(reason);
        self.subscriptions
            .refresh(self.contents.config(), &self.account, self.committer.gate());
        self.close_clients();
        self.contents.forget_messages();
    }

    /// Takes the stream offline after a panic, and returns the error for its clients.
    ///
    /// # Panics
    /// If the panic may have left state that other streams use in disorder.
    #[cold]
    pub(crate) fn contain(&mut self, panic: Panic) -> ApiError {
        if !self.account.is_intact() {
            panic.resume();
        }
        let error = ApiError::stream_offline(&panic);
        // Nothing that the stream has derived from its state may be trusted, so no job that is
        // still to start does so, and no waiting answer leaves.
        self.runtime().cancel_new_jobs();
        self.writer.abandon();
        self.go_offline(panic.to_string());
        self.committer.give_up(&error);
        error
    }
}
