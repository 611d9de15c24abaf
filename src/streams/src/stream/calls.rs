//! Requests of the API that concern a stream as a whole.

use serde_json::json;

use super::{Failure, Stage, Stream, refuse_if};
use crate::api::{
    self, ApiError, ClusterInfo, InfoRequest, LIST_PAGE, NAMES_PAGE, Page, Request, SUBJECTS_PAGE,
    StreamCall, StreamEvent, StreamInfo, StreamRequest,
};
use crate::files::{self, Builder, Trust};
use crate::interface::Nanos;
use crate::services::{Caller, Summary};
use crate::store::Fault;
use crate::subjects::Filter;

/// Most sequences in the list of deleted messages.
const DELETED_MAX: usize = 1_000_000;

/// Time by which the answer precedes the backlog of a stored push consumer. nats.go otherwise calls
/// the handler before `Subscribe` has returned.
const ANSWER_LEAD: Nanos = api::MILLISECOND;

impl Stream {
    /// Writes the directory of a new stream, and answers the request for it.
    pub(crate) async fn create(&mut self, caller: Caller) {
        let answer = self
            .try_to_create()
            .await
            .map_err(|failure| failure.split().0);
        if answer.is_err() {
            self.end();
        }
        let answer = answer.and_then(|info| caller.success(&info));
        self.gate.answer(caller, answer);
    }

    async fn try_to_create(&mut self) -> Result<StreamInfo, Failure> {
        let (definition, last) = (self.definition(), self.config.first_seq.saturating_sub(1));
        if let Some(directory) = self.store.directory().cloned() {
            let job = self.runtime.spawn(move |disk| {
                Builder::new(disk, directory.clone(), definition)?.finish(last, 0)?;
                files::open(disk, &directory, Trust::AsTheyAre)
                    .inspect_err(|_| drop(directory.delete(disk)))
            });
            let found = job
                .wait()
                .await
                .inspect_err(|error| log::error!("{self} cannot be created: {error}"));
            self.recover(
                Ok(found.map_err(|error| ApiError::stream_create(error.kind()))?),
                Trust::AsTheyAre,
            )
            .await;
        }
        self.store.skip_to(last, 0);
        self.attach();
        self.gate.advise(StreamEvent::Created);
        Ok(StreamInfo {
            did_create: true,
            ..self.info().await?
        })
    }

    pub(super) async fn call(&mut self, caller: Caller, request: Request) -> Result<(), Fault> {
        // The request sees the deliveries that earlier input has caused.
        self.serve().await;
        self.await_room().await;
        self.runtime
            .pace(3000 + caller.body.len() + 4 * self.config.subjects.len())
            .await;
        let (answer, result) = match self.answer(&caller, request).await.map_err(Failure::split) {
            Ok(body) => (Ok(body), Ok(())),
            Err((error, result)) => (Err(error), result),
        };
        self.runtime.pace(answer.as_ref().map_or(0, Vec::len)).await;
        self.gate.answer(caller, answer);
        if let Some(id) = self.new_push_consumer.take() {
            self.commit_now().await;
            if let Some(consumer) = self.consumers.wake(id) {
                consumer.hold_backlog(self.runtime.now() + ANSWER_LEAD);
            }
        }
        self.gate.flush(self.has_uncommitted_changes());
        result
    }

    async fn answer(&mut self, caller: &Caller, request: Request) -> Result<Vec<u8>, Failure> {
        let kind = caller.kind;
        if self.restore.is_some() {
            refuse_if(
                matches!(request, Request::StreamCreate(_)),
                ApiError::STREAM_NAME_IN_USE,
            )?;
            return Err(ApiError::STREAM_NOT_FOUND.into());
        }
        if self.is_offline() && !matches!(request, Request::StreamDelete(_)) {
            self.check_changeable()?;
        }
        let info = match request {
            Request::Stream(_, call) => return self.answer_call(caller, call).await,
            Request::StreamDelete(_) => {
                return Ok(self
                    .delete()
                    .await
                    .map(|()| api::response(kind, &json!({ "success": true })))?);
            }
            Request::StreamCreate(request) => {
                refuse_if(request.config != *self.config, ApiError::STREAM_NAME_IN_USE)?;
                StreamInfo {
                    did_create: true,
                    ..self.info().await?
                }
            }
            Request::StreamUpdate(request) => self.update(*request).await?,
            _ => return Err(ApiError::BAD_REQUEST.into()),
        };
        Ok(api::response(kind, &info))
    }

    async fn answer_call(&mut self, caller: &Caller, call: StreamCall) -> Result<Vec<u8>, Failure> {
        let kind = caller.kind;
        let body = match call {
            StreamCall::Info(request) => {
                return Ok(api::response(kind, &self.detailed_info(&request).await?));
            }
            StreamCall::ConsumerCreate(request) => {
                return Ok(api::response(kind, &self.create_consumer(*request).await?));
            }
            StreamCall::Consumer(name, call) => return self.call_consumer(kind, &name, call).await,
            StreamCall::Purge(request) => {
                json!({ "success": true, "purged": self.purge(&request).await? })
            }
            StreamCall::Get(request) => {
                json!({ "message": self.get(&request).await?.ok_or(ApiError::NO_MESSAGE_FOUND)? })
            }
            StreamCall::DeleteMessage(request) => self
                .delete_message(&request)
                .await
                .map(|()| json!({ "success": true }))?,
            StreamCall::ConsumerNames(offset) => {
                let page = Page::new(self.consumers.count(), offset, NAMES_PAGE);
                let consumers = self.consumers.visible().skip(page.offset).take(page.limit);
                page.with(
                    "consumers",
                    Vec::from_iter(consumers.map(|consumer| &consumer.config().name)),
                )
            }
            StreamCall::ConsumerList(offset) => {
                let page = Page::new(self.consumers.count(), offset, LIST_PAGE);
                let consumers = self.consumers.visible().skip(page.offset).take(page.limit);
                let ids = Vec::from_iter(
                    consumers.filter_map(|consumer| self.consumers.find(&consumer.config().name)),
                );
                for id in &ids {
                    self.refresh_interest(*id).await;
                }
                page.with_details(
                    "consumers",
                    ids.iter()
                        .map(|id| self.consumers.get(*id).info(&self.gate)),
                )
            }
            StreamCall::Snapshot(request) => self.start_snapshot(request, &caller.client).await?,
        };
        Ok(api::response(kind, &body))
    }

    pub(super) async fn info(&mut self) -> Result<StreamInfo, Fault> {
        let (state, origins) = (self.state().await?, self.feeds.infos(self.runtime.now()));
        let summary = Summary {
            state,
            origins,
            created: self.summary.borrow().created,
            ..Summary::default()
        };
        Ok(summary.into_info(&self.config, self.account.services()))
    }

    async fn detailed_info(&mut self, request: &InfoRequest) -> Result<StreamInfo, Fault> {
        let mut info = StreamInfo {
            page: Some(Page::default()),
            cluster: Some(ClusterInfo {
                leader: self.runtime.server_name().to_owned(),
            }),
            ..self.info().await?
        };
        let state = &mut info.state;
        if request.deleted_details && state.num_deleted > 0 {
            state.deleted = self
                .store
                .sequences()
                .gaps(state.first_seq..state.last_seq + 1)
                .iter()
                .flatten()
                .take(DELETED_MAX)
                .collect();
        }
        if !request.subjects_filter.is_empty() {
            let (mut ids, subjects) = (
                self.store
                    .matching_subjects(&Filter::new([&request.subjects_filter]))
                    .await,
                self.store.subjects(),
            );
            let page = *info
                .page
                .insert(Page::new(ids.len(), request.offset, SUBJECTS_PAGE));
            // Only the borders of the page must be at their sorted places.
            for (end, border) in [
                (ids.len(), page.range().end),
                (page.range().end, page.offset),
            ] {
                if (1..end).contains(&border) {
                    ids[..end].select_nth_unstable_by_key(border, |id| subjects.name(*id));
                }
            }
            state.subjects = ids[page.range()]
                .iter()
                .map(|id| {
                    (
                        String::from_utf8_lossy(subjects.name(*id)).into(),
                        subjects.get(*id).count,
                    )
                })
                .collect();
        }
        Ok(info)
    }

    async fn update(
        &mut self,
        StreamRequest { mut config, .. }: StreamRequest,
    ) -> Result<StreamInfo, Failure> {
        let old = self.config.clone();
        config.check_update(&old)?;
        self.account.check_room(&config)?;
        let limits = &config.consumer_limits;
        let exceeding = self
            .consumers
            .visible()
            .map(|consumer| consumer.config())
            .filter(|consumer| {
                (1..consumer.inactive_threshold).contains(&limits.inactive_threshold)
                    || (1..consumer.max_ack_pending).contains(&limits.max_ack_pending)
            });
        let names = Vec::from_iter(exceeding.map(|consumer| consumer.name.as_str())).join(", ");
        refuse_if(
            *limits != old.consumer_limits && !names.is_empty(),
            ApiError::stream_update(format!("change to limits violates consumers: {names}")),
        )?;
        self.check_changeable()?;
        self.set_config(config);
        let definition = self.definition().encode();
        self.committer.batch().define_stream(&definition);
        self.demand_journal();
        self.enforce_limits().await?;
        if (self.config.max_msgs_per_subject as u64) < old.max_msgs_per_subject as u64 {
            self.enforce_all_subject_limits().await?;
        }
        if self.config.retention != old.retention {
            self.consumers.adapt_to(self.config.retention);
            self.remove_unneeded().await?;
        }
        if self.config.allow_msg_ttl && !old.allow_msg_ttl {
            self.apply_stored_lifetimes().await?;
        }
        if self.config.subject_delete_marker_ttl > 0 {
            // A marker removes its message, so it must not reach the disk before the new `max_age`.
            let updated = self.config.clone();
            self.commit_now().await;
            self.check_changeable()?;
            refuse_if(
                self.config != updated,
                ApiError::store_failed("the stream cannot write its files"),
            )?;
        }
        while let Err(fault) = self.expire().await {
            self.lose(fault).await?;
        }
        self.gate.advise(StreamEvent::Updated);
        Ok(self.info().await?)
    }

    async fn delete(&mut self) -> Result<(), ApiError> {
        if let Some(go_stream) = self.go_stream.clone() {
            let job = self
                .runtime
                .spawn(move |disk| go_stream.write_receipt(disk));
            job.wait()
                .await
                .map_err(|error| ApiError::stream_delete(error.kind()))?;
        }
        self.commit_now().await;
        self.await_disk().await;
        if let Some(directory) = self.store.directory().cloned()
            && let Err(error) = self
                .runtime
                .spawn(move |disk| directory.delete(disk))
                .wait()
                .await
        {
            self.go_offline(&error);
            return Err(ApiError::stream_delete(error.kind()));
        }
        self.end();
        self.gate.advise(StreamEvent::Deleted);
        Ok(())
    }

    /// Ends the consumers and subscriptions, and frees the name.
    pub(super) fn end(&mut self) {
        self.abort_snapshots();
        self.close_consumers();
        self.feeds.stop(&mut self.gate);
        self.subscriptions.update(None, &mut self.gate);
        self.account.unlist(&self.config.name);
        self.stage = Stage::Ended;
    }

    pub(super) fn close_consumers(&mut self) {
        for id in self.consumers.ids() {
            self.consumers.remove(id, &mut self.gate);
        }
    }
}
