//! Streams whose content comes from a backup or from the store of a nats-server.
//!
//! During a restore the stream is empty and detached. It only reserves its name and subjects.

use std::io::{self, ErrorKind};

use serde_json::json;

use super::backup::{PATIENCE, POLL_PERIOD};
use super::{Failure, Stream, refuse_if};
use crate::api::PublishHeaders;
use crate::api::{self, ApiError, Storage, StreamEvent, StreamInfo};
use crate::consumer::Consumer;
use crate::files::{self, Directory, Trust};
use crate::format::Record;
use crate::go_format::{GoStream, Unpacked, Upload};
use crate::interface::Nanos;
use crate::links::protocol::{self, Message};
use crate::links::{Address, Purpose};
use crate::runtime::Share;
use crate::services::Caller;
use crate::store::{Fault, Store};
use crate::subjects::Filter;

/// A restore in progress.
pub(super) struct Restore {
    client: Vec<u8>,
    started: Nanos,
    upload: Upload,
    /// The bytes of the archive, which count as used by the server and by the account.
    received: [Share; 2],
    /// The reply subject that waits for the result, once the archive is complete.
    last_reply: Option<Vec<u8>>,
    timer: Nanos,
}

impl Restore {
    pub(super) fn timer(&self) -> Nanos {
        self.timer
    }
}

impl Stream {
    /// Keeps the name of a stream that could not be imported, until a client deletes it.
    pub(crate) fn reserve(&mut self, go_stream: GoStream, reason: String) {
        self.go_offline(&io::Error::other(reason));
        self.go_stream = Some(go_stream);
    }

    /// Removes what exceeds the limits. Files from elsewhere can have such messages.
    pub(super) async fn trim(&mut self) -> Result<(), Fault> {
        if self.config.max_msgs_per_subject > 0 && !self.config.discard_new_per_subject {
            let (ids, limit) = (
                self.store.matching_subjects(&Filter::default()).await,
                self.config.max_msgs_per_subject as u64,
            );
            if ids
                .into_iter()
                .any(|id| self.store.subjects().get(id).count > limit)
            {
                self.enforce_all_subject_limits().await?;
            }
        }
        self.enforce_limits().await
    }

    fn restore_address(&self) -> Address {
        Address {
            purpose: Purpose::Restore,
            task: self.task,
            id: 0,
        }
    }

    /// Returns the bytes that the limits leave for the stream, apart from its own `shares`.
    fn room(&self, [of_server, of_account]: &[Share; 2]) -> u64 {
        let in_server = self
            .account
            .services()
            .limit(self.config.storage)
            .saturating_sub(of_server.others());
        in_server.min(
            self.account
                .limit(self.config.storage)
                .saturating_sub(of_account.others()),
        )
    }

    fn lack_of_room(&self) -> ApiError {
        match self.config.storage {
            Storage::File => ApiError::STORAGE_EXCEEDED,
            Storage::Memory => ApiError::MEMORY_EXCEEDED,
        }
    }

    fn restore_error(&self, error: io::Error) -> ApiError {
        match error.kind() {
            ErrorKind::QuotaExceeded | ErrorKind::StorageFull => self.lack_of_room(),
            ErrorKind::InvalidData => ApiError::restore_failed(error),
            kind => ApiError::restore_failed(kind),
        }
    }

    /// Answers the request for a restore that announces `bytes` of messages.
    pub(crate) fn start_restore(&mut self, caller: Caller, bytes: u64) {
        if bytes > self.room(&self.used) {
            self.end();
            return self.gate.answer(caller, Err(self.lack_of_room()));
        }
        let subject = format!(
            "$JS.SNAPSHOT.RESTORE.{}.{}",
            self.config.name,
            self.runtime.random_name(22)
        );
        self.gate
            .links()
            .subscribe(self.gate.control(), &subject, "", self.restore_address());
        self.gate.confirm_subscriptions(self.gate.control());
        self.gate.advise(StreamEvent::RestoreCreate {
            client: &caller.client,
        });
        self.restore = Some(Box::new(Restore {
            client: caller.client.clone(),
            started: self.runtime.now(),
            upload: Upload::new(self.runtime.random()),
            received: self
                .account
                .totals(self.config.storage)
                .map(|totals| Share::new(&totals.used)),
            last_reply: None,
            timer: self.runtime.now() + PATIENCE,
        }));
        let answer = caller.success(&json!({ "deliver_subject": subject }));
        self.gate.answer(caller, answer);
    }

    /// Handles a part of the archive. An empty one ends it.
    pub(super) async fn receive_chunk(&mut self, message: Message<'_>) {
        let Some(mut restore) = self.restore.take_if(|restore| restore.last_reply.is_none()) else {
            return;
        };
        if let Err(error) = self.write_chunk(&mut restore, message).await {
            restore.last_reply = Some(message.reply.into());
            return self.end_restore(*restore, Err(error)).await;
        } else if message.payload.is_empty() {
            (restore.last_reply, restore.timer) = (Some(message.reply.into()), 0);
        } else {
            restore.timer = self.runtime.now() + PATIENCE;
            protocol::publish(self.gate.events(), message.reply, b"");
        }
        self.restore = Some(restore);
    }

    async fn write_chunk(
        &self,
        restore: &mut Restore,
        message: Message<'_>,
    ) -> Result<(), ApiError> {
        let (upload, offset, chunk) = (
            restore.upload.clone(),
            restore.received[0].own(),
            message.payload.to_vec(),
        );
        let end = offset + chunk.len() as u64;
        refuse_if(
            message.reply.is_empty(),
            ApiError::restore_failed("each chunk needs a reply subject"),
        )?;
        refuse_if(end > self.room(&restore.received), self.lack_of_room())?;
        restore.received.iter_mut().for_each(|share| share.set(end));
        let job = self
            .runtime
            .spawn(move |disk| upload.write(disk, offset, &chunk));
        job.wait().await.map_err(|error| self.restore_error(error))
    }

    /// Unpacks a complete archive, or gives up a silent client.
    pub(super) async fn serve_restore(&mut self) {
        let Some(mut restore) = self
            .restore
            .take_if(|restore| restore.timer <= self.runtime.now())
        else {
            return;
        };
        // An archive may fill all free room, so the server unpacks only one at a time.
        let mut unpacking = self.account.services().unpacking_share();
        if restore.last_reply.is_none() {
            self.end_restore(
                *restore,
                Err(ApiError::restore_failed("the client has stalled")),
            )
            .await;
        } else if unpacking.others() > 0 {
            restore.timer = self.runtime.now() + POLL_PERIOD;
            self.restore = Some(restore);
        } else {
            unpacking.set(1);
            let result = self.unpack(&restore).await;
            self.end_restore(*restore, result.map_err(|failure| failure.split().0))
                .await;
        }
    }

    async fn unpack(&mut self, restore: &Restore) -> Result<StreamInfo, Failure> {
        let (upload, definition, room) = (
            restore.upload.clone(),
            self.definition(),
            self.room(&restore.received),
        );
        let consumers_max = self
            .account
            .limits()
            .max_consumers
            .filter(|max| *max > 0)
            .unwrap_or(u64::MAX);
        let directory = (self.config.storage == Storage::File).then(|| {
            Directory::new(
                self.account.name(),
                &self.config.name,
                self.runtime.random(),
            )
        });
        let job = self.runtime.spawn(move |disk| {
            let unpacked =
                upload.unpack(disk, directory.as_ref(), &definition, room, consumers_max)?;
            upload.remove(disk);
            Ok((
                unpacked,
                directory
                    .map(|directory| (files::open(disk, &directory, Trust::AsTheyAre), directory)),
            ))
        });
        let (unpacked, files) = job
            .wait()
            .await
            .map_err(|error| self.restore_error(error))?;
        if let Some((found, directory)) = files {
            self.store = Store::new(self.account.services(), Some(directory));
            self.recover(found, Trust::AsTheyAre).await;
            self.check_changeable()?;
        }
        self.take_over(unpacked).await?;
        // Other streams may have grown meanwhile.
        refuse_if(
            self.store.bytes() > self.room(&restore.received),
            self.lack_of_room(),
        )?;
        Ok(self.info().await?)
    }

    /// Adds the messages and consumers that stay in memory.
    async fn take_over(&mut self, Unpacked { batches, content }: Unpacked) -> Result<(), Fault> {
        for warning in &content.warnings {
            log::warn!("{self} comes from an inexact backup: {warning}");
        }
        for batch in batches {
            let mut rest = batch.as_slice();
            while let Some(mut record) = Record::decode_unverified(rest) {
                rest = &rest[record.length()..];
                let fields = PublishHeaders::parse(record.headers);
                record.flags = fields.flags(&self.config);
                if let Some((key, sequence)) =
                    fields.origin().filter(|_| !self.config.sources.is_empty())
                {
                    self.feeds.advance(&key, sequence);
                }
                self.store.append(record);
                self.remember(record);
                self.runtime.pace(20 + record.length() / 32).await;
            }
        }
        self.store.skip_to(content.last_sequence, content.last_time);
        self.trim().await?;
        let (consumers, mut context) = self.with_consumers();
        for saved in content.consumers.into_values() {
            let consumer = Consumer::new(
                saved.definition,
                Some((saved.position, saved.unacknowledged)),
                &mut context,
            )
            .await?;
            consumers.insert(consumer, context.gate);
        }
        Ok(())
    }

    async fn end_restore(&mut self, restore: Restore, result: Result<StreamInfo, ApiError>) {
        let Restore {
            client,
            started: start,
            upload,
            received,
            last_reply,
            ..
        } = restore;
        let body = match result {
            Ok(info) => {
                log::info!("{self} is restored with {} message(s)", info.state.messages);
                self.attach();
                self.gate.advise(StreamEvent::Created);
                api::response("stream_create", &info)
            }
            Err(error) => {
                log::warn!("{self} is not restored: {error}");
                let directory = self.store.directory().cloned();
                let job = self.runtime.spawn(move |disk| {
                    upload.remove(disk);
                    directory.map_or(Ok(()), |directory| directory.delete(disk))
                });
                match job.wait().await {
                    Ok(()) => self.end(),
                    Err(error) => self.go_offline(&error),
                }
                api::error_response("stream_create", &error)
            }
        };
        self.gate.advise(StreamEvent::RestoreComplete {
            client: &client,
            start,
            bytes: received[0].own(),
        });
        if let Some(own) = self.account.links() {
            let (links, mut out) = (self.gate.links(), Vec::new());
            links.unsubscribe(own.control, self.restore_address());
            protocol::publish(&mut out, &last_reply.unwrap_or_default(), &body);
            links.send_after(
                vec![links.ping(own.files), links.ping(own.control)],
                own.control,
                out,
            );
        }
    }

    /// Ends all backups and the restore, because their links are about to close.
    pub(super) async fn abort_transfers(&mut self) {
        self.abort_snapshots();
        if let Some(restore) = self.restore.take() {
            self.end_restore(*restore, Err(ApiError::TEMPORARILY_UNAVAILABLE))
                .await;
        }
    }
}
