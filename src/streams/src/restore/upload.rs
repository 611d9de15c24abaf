//! Receiving a backup, and unpacking it into a new stream.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::rc::Rc;

use gnatsd_core::link::denials::Denials;
use serde_json::{Value, json};

use crate::api::source_keys::CutKeys;
use crate::api::{
    self, ApiError, PublishHeaders, Storage, StreamConfig, StreamEvent, StreamInfo, subjects,
};
use crate::commit::Gate;
use crate::contents::Contents;
use crate::files::{self, Directory, Found, StreamDefinition, Trust};
use crate::format::{Progress, Record};
use crate::go_format::{Unpacked, Upload};
use crate::interface::Nanos;
use crate::links::protocol::{self, Message};
use crate::links::{Address, Purpose};
use crate::runtime::{Share, TaskId};
use crate::services::{Account, Caller, Demand, Scopes};
use crate::stream::{Failure, PATIENCE, POLL_PERIOD, refuse_if};

/// The directory that an archive has been unpacked into, and what recovery finds there.
type NewFiles = (Directory, io::Result<Found>);

/// What a restore needs from the turn.
pub(super) enum Step {
    Wait,
    Fail(ApiError),
    /// The archive is complete. No other one is unpacked while the share exists.
    Unpack(Share),
}

/// What a member needs to restore a stream for the catalogue.
pub(crate) struct Order {
    /// Id of the stream's directory.
    pub(crate) id: u64,
    /// The restore, once the stream is filled. The member finishes it when the stream serves.
    pub(crate) filled: RefCell<Option<Restore>>,
}

/// A restore in progress.
pub(crate) struct Restore {
    account: Rc<Account>,
    config: Rc<StreamConfig>,
    address: Address,
    /// The header `Nats-Request-Info` of the request, for the advisories.
    client: Vec<u8>,
    /// The subjects that the client is denied.
    denials: Option<Rc<Denials>>,
    started: Nanos,
    upload: Upload,
    /// The bytes of the archive, which count as used by the server and by the account.
    received: Scopes<Share>,
    /// The reply subject that waits for the result, once the archive is complete.
    last_reply: Option<Vec<u8>>,
    timer: Nanos,
    order: Option<Rc<Order>>,
}

impl Restore {
    pub(super) fn new(
        account: Rc<Account>,
        config: &Rc<StreamConfig>,
        task: TaskId,
        caller: &Caller,
        order: Option<Rc<Order>>,
    ) -> Self {
        let runtime = account.runtime();
        Self {
            config: config.clone(),
            address: Address {
                purpose: Purpose::Restore,
                task,
                id: 0,
            },
            client: caller.client.clone(),
            denials: caller.denials.clone(),
            started: runtime.now(),
            upload: Upload::new(runtime.random()),
            received: account.used_shares(config),
            last_reply: None,
            order,
            timer: runtime.now() + PATIENCE,
            account,
        }
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.order.is_some()
    }

    /// Ends the work of the stream's task. In a cluster, the answer to a success must still wait.
    pub(super) fn conclude(mut self, result: Result<StreamInfo, ApiError>, gate: &mut Gate) {
        gate.advise(StreamEvent::RestoreComplete {
            client: &self.client,
            start: self.started,
            bytes: self.received.server.own(),
        });
        self.received.set(0);
        match self.order.take().filter(|_| result.is_ok()) {
            Some(order) => drop(order.filled.replace(Some(self))),
            None => self.finish(result),
        }
    }

    pub(crate) fn timer(&self) -> Nanos {
        self.timer
    }

    /// Returns the bytes that the limits leave for the stream.
    fn room(&self) -> u64 {
        let storage = self.config.storage;
        let in_server = self.account.services().limit(storage);
        let in_server = in_server.saturating_sub(self.received.server.others());
        let in_account = self.account.tiers().room(&self.config);
        in_server.min(in_account.saturating_sub(self.received.account.others()))
    }

    fn api_error(&self, error: io::Error) -> ApiError {
        match error.kind() {
            ErrorKind::QuotaExceeded | ErrorKind::StorageFull => {
                ApiError::exceeded(self.config.storage)
            }
            ErrorKind::InvalidData => ApiError::restore_failed(error),
            kind => ApiError::restore_failed(kind),
        }
    }

    /// Subscribes to the chunks if `bytes` of messages fit. Returns the body of the response.
    pub(super) fn invite(&self, bytes: u64, gate: &mut Gate) -> Result<Value, ApiError> {
        refuse_if(bytes > self.room(), ApiError::exceeded(self.config.storage))?;
        let token = self.account.runtime().random_name(22);
        let subject = subjects::restore_chunks(&self.config.name, &token);
        let link = self.account.control();
        self.account
            .services()
            .links()
            .subscribe(link, &subject, "", self.address);
        gate.confirm_subscriptions(link);
        gate.advise(StreamEvent::RestoreCreate {
            client: &self.client,
        });
        Ok(json!({ "deliver_subject": subject }))
    }

    /// Handles a part of the archive. An empty one ends it. An error ends the restore.
    pub(super) async fn receive(
        &mut self,
        message: Message<'_>,
        gate: &mut Gate,
    ) -> Result<(), ApiError> {
        if self.last_reply.is_some() {
            return Ok(());
        }
        let written = self.write_chunk(message).await;
        if written.is_err() || message.payload.is_empty() {
            self.last_reply = Some(message.reply.into());
            self.timer = 0;
        } else {
            self.timer = self.account.runtime().now() + PATIENCE;
            protocol::publish(gate.events(), message.reply, b"");
        }
        written
    }

    async fn write_chunk(&mut self, message: Message<'_>) -> Result<(), ApiError> {
        let offset = self.received.server.own();
        let end = offset + message.payload.len() as u64;
        refuse_if(
            message.reply.is_empty(),
            ApiError::restore_failed("each chunk needs a reply subject"),
        )?;
        refuse_if(end > self.room(), ApiError::exceeded(self.config.storage))?;
        self.received.set(end);
        let upload = self.upload.clone();
        let chunk = message.payload.to_vec();
        let runtime = self.account.runtime();
        let job = runtime.spawn(move |disk| upload.write(disk, offset, &chunk));
        job.wait().await.map_err(|error| self.api_error(error))
    }

    /// Runs the timer.
    pub(super) fn next_step(&mut self) -> Step {
        let now = self.account.runtime().now();
        // An archive may fill all free room, so the server unpacks only one at a time.
        let unpacking = self.account.services().unpacking_share();
        if now < self.timer {
            Step::Wait
        } else if self.last_reply.is_none() {
            Step::Fail(ApiError::restore_failed("the client has stalled"))
        } else if unpacking.others() > 0 {
            self.timer = now + POLL_PERIOD;
            Step::Wait
        } else {
            unpacking.set(1);
            Step::Unpack(unpacking)
        }
    }

    /// Unpacks the archive: into a new directory, or into memory for a stream without files.
    pub(super) async fn unpack(
        &self,
        definition: StreamDefinition,
    ) -> Result<(Unpacked, Option<NewFiles>), ApiError> {
        let runtime = self.account.runtime();
        let upload = self.upload.clone();
        let room = self.room();
        let tiers = self.account.tiers().for_consumers(&definition.config);
        let denials = self.denials.as_deref().cloned();
        let directory = (self.config.storage == Storage::File).then(|| {
            Directory::new(
                self.account.name(),
                &self.config.name,
                self.order
                    .as_ref()
                    .map_or_else(|| runtime.random(), |it| it.id),
            )
        });
        let job = runtime.spawn(move |disk| {
            let rules = (tiers, denials.as_ref());
            let unpacked = upload.unpack(disk, directory.as_ref(), &definition, room, rules)?;
            upload.remove(disk);
            let files = directory.map(|directory| {
                let found = files::open(disk, &directory, Trust::AsTheyAre);
                (directory, found)
            });
            Ok((unpacked, files))
        });
        job.wait().await.map_err(|error| self.api_error(error))
    }

    /// Adds the messages and consumers that stay in memory, and checks that the stream fits.
    pub(super) async fn take_over(
        &self,
        unpacked: Unpacked,
        contents: &mut Contents,
    ) -> Result<(), Failure> {
        let Unpacked { batches, content } = unpacked;
        for warning in &content.warnings {
            log::warn!(
                "{} comes from an inexact backup: {warning}",
                contents.name()
            );
        }
        let mut sources = BTreeMap::new();
        for batch in batches {
            let mut rest = batch.as_slice();
            while let Some(mut record) = Record::decode_unverified(rest) {
                rest = &rest[record.length()..];
                let fields = PublishHeaders::parse(record.headers);
                record.flags = fields.flags(&self.config);
                sources.extend(fields.origin().filter(|_| !self.config.sources.is_empty()));
                contents.append(record);
                contents.runtime().pace(20 + record.length() / 32).await;
            }
        }
        // A stream in files has got all this from its journal.
        if self.config.storage == Storage::Memory {
            content.correct_positions(&CutKeys::new(&self.config), &mut sources);
            contents
                .receipts()
                .resume(&mut sources, contents.runtime().now());
            contents.positions().resume(&sources);
            contents.note_restored(&content.rollbacks, content.last_sequence);
        }
        for (sequence, time) in content.next_runs {
            contents.restore_next_run(sequence, time);
        }
        contents.skip_to(content.last_sequence, content.last_time);
        contents.trim().await?;
        for saved in content.consumers.into_values() {
            let progress = Progress {
                position: saved.position,
                unacknowledged: saved.unacknowledged,
                deaths: saved.deaths,
                ..Progress::default()
            };
            contents
                .add_consumer(saved.definition, Some(progress))
                .await?;
        }
        contents.check_allowance(&self.account, Demand::Definition, 1)?;
        // Other streams may have grown meanwhile.
        Ok(refuse_if(
            contents.store().bytes() > self.room(),
            ApiError::exceeded(self.config.storage),
        )?)
    }

    /// Removes the archive, and the directory that it may have been unpacked into.
    pub(super) async fn discard(&self, directory: Option<Directory>) -> io::Result<()> {
        let upload = self.upload.clone();
        let job = self.account.runtime().spawn(move |disk| {
            upload.remove(disk);
            directory.map_or(Ok(()), |directory| directory.delete(disk))
        });
        job.wait().await
    }

    /// Tells the client the result, as soon as the subscriptions of the stream are in effect.
    pub(crate) fn finish(self, result: Result<StreamInfo, ApiError>) {
        let Some(own) = self.account.links() else {
            return;
        };
        let body = match result {
            Ok(info) => api::response("stream_create", &info),
            Err(error) => api::error_response("stream_create", &error),
        };
        let links = self.account.services().links();
        links.unsubscribe(own.control, self.address);
        let mut out = Vec::new();
        protocol::publish(&mut out, &self.last_reply.unwrap_or_default(), &body);
        let pings = vec![links.ping(own.files), links.ping(own.control)];
        links.send_after(pings, own.control, out);
    }
}
