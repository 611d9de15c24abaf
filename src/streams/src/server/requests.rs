//! Requests of the API: those about an account are answered here, and the others by their stream.

use std::rc::Rc;

use gnatsd_core::link::denials::Denials;
use gnatsd_core::link::members::CLUSTER_SUBJECTS;
use serde_json::{Value, json};

use super::Streams;
use crate::api::{
    self, ApiError, LIST_PAGE, ListRequest, Page, Request, Storage, StreamCall, StreamConfig,
};
use crate::files::{Directory, StreamDefinition};
use crate::interface::{Phase, Usage};
use crate::links::Address;
use crate::links::protocol::{Message, nats_field};
use crate::restore::Restore;
use crate::runtime::TaskId;
use crate::services::{Account, Caller, Unparsed, denied};
use crate::stream::{Command, Stream};
use crate::tasks::{Driver, Worker};

/// Length up to which the body of a request or an answer does not count as work.
const SMALL_BODY_BYTES: usize = 4096;

/// The part of the server that answers a request.
enum Handler {
    /// The server has the body of the answer already.
    Server(Value),
    Stream(TaskId),
    /// The streams of this account delete themselves.
    AllStreams(Rc<Account>),
    NewStream(Box<StreamConfig>),
    /// A new stream whose backup announces this many bytes.
    Restore(Box<StreamConfig>, u64),
}

impl Streams {
    pub(super) fn handle_request(&mut self, message: Message, late_fence: Option<u64>) {
        if message.subject.starts_with(CLUSTER_SUBJECTS.as_bytes()) {
            self.with_agent(|agent, local| agent.hear_cluster(message.payload, local));
            return;
        }
        let Some((caller, account)) = Caller::parse(message) else {
            return;
        };
        if self.services.links().is_congested() {
            return self.refusals.add();
        }
        let account = self.accounts.find_or_add(&account, &self.services);
        let call = api::subjects::api_call(message.subject).unwrap_or_default();
        // An import of the API under a prefix also brings the puts to `<prefix>.$KV.…` here.
        if !call.first().is_some_and(u8::is_ascii_uppercase) {
            return;
        }
        if let Some(fence) = late_fence
            && self.refuses_late(
                self.agent
                    .as_ref()
                    .and_then(|it| it.answering_task(&account, call, &self.groups)),
                fence,
            )
        {
            return self.refusals.add_late();
        }
        let level = nats_field(message.headers, "Required-Api-Level");
        let request = (caller, level.unwrap_or_default().into());
        let own = match &mut self.agent {
            Some(agent) => agent.sort_request(&account, request, &self.groups),
            None => Some(request),
        };
        if let Some(request) = own {
            self.accept_request(&account, request);
        }
    }

    /// Handles a request that this server must answer, now or in a later step.
    pub(super) fn accept_request(&mut self, account: &Rc<Account>, request: Unparsed) {
        if !self.deferred.must_wait(account.name()) {
            self.parse_request(account, request);
        } else if let Some((caller, _)) = self.deferred.push(account.name(), request) {
            self.refusals.add();
            caller.refuse_unparsed(account, ApiError::TOO_MANY_REQUESTS);
        }
    }

    /// Handles the requests that earlier steps have left.
    pub(super) fn handle_deferred_requests(&mut self) {
        for name in self.deferred.begin_step() {
            let account = self.accounts.find_or_add(&name, &self.services);
            while let Some(request) = self.deferred.pop(&name) {
                if self.services.links().is_congested() {
                    self.refusals.add();
                } else {
                    self.parse_request(&account, request);
                }
            }
        }
    }

    fn parse_request(&mut self, account: &Rc<Account>, (mut caller, level): Unparsed) {
        let call = api::subjects::api_call(&caller.subject).unwrap_or_default();
        let parse = if self.agent.is_some() {
            Request::parse_in_cluster
        } else {
            Request::parse
        };
        let (kind, request) = parse(call, &caller.body, self.services.options().is_strict);
        caller.kind = kind;
        let work = request
            .as_ref()
            .map_or(0, |request| work_for(account, request));
        // Small requests cost nothing, so they keep their order with the messages of their client.
        let denied_bytes = caller.denials.as_ref().map_or(0, |it| it.memory_bytes());
        let parsing = (caller.body.len() + denied_bytes).saturating_sub(SMALL_BODY_BYTES);
        self.deferred
            .charge(account.name(), work.saturating_add(parsing));
        let is_level_supported = match &request {
            Ok(Request::Stream(_, StreamCall::ConsumerCreate(it))) if it.config.has_flow_acks() => {
                api::is_sourcing_level_supported(&level)
            }
            Ok(Request::Stream(_, StreamCall::Consumer(_, api::ConsumerCall::Reset(..)))) => {
                api::is_sourcing_level_supported(&level)
            }
            _ => api::is_level_supported(&level),
        };
        let error = match request {
            _ if !is_level_supported => ApiError::REQUIRED_API_LEVEL,
            Ok(request @ Request::AccountPurge(_)) => {
                return self.dispatch(account, caller, request);
            }
            _ if !(account.is_enabled()
                || self.agent.is_some() && api::subjects::is_for_operators(call)) =>
            {
                ApiError::NOT_ENABLED_FOR_ACCOUNT
            }
            Ok(mut request) => {
                let check = |it: &Rc<Denials>| denied::admit_stream(account, it, &mut request);
                let (verdict, work) = caller.denials.as_ref().map_or((Ok(()), 0), check);
                self.deferred.charge(account.name(), work);
                match verdict {
                    Ok(()) => return self.dispatch(account, caller, request),
                    Err(error) => error,
                }
            }
            Err(error) => error,
        };
        caller.answer(account, Err(error), Vec::new());
    }

    pub(super) fn dispatch(&mut self, account: &Rc<Account>, caller: Caller, mut request: Request) {
        if caller.is_for_catalogue
            && !matches!(&request, Request::StepDown(it) if it.stream.is_none())
            && let Some(agent) = &mut self.agent
        {
            return agent.register(account, caller, request);
        }
        let answer = match self.handler(account, &mut request) {
            Ok(Handler::Server(body)) => caller.success(&body).inspect(|answer| {
                let work = 4 * answer.len().saturating_sub(SMALL_BODY_BYTES);
                self.deferred.charge(account.name(), work);
            }),
            Ok(Handler::NewStream(config)) => return self.create(account, caller, *config),
            Ok(Handler::Restore(config, bytes)) => {
                return self.spawn_empty(account, *config, |stream| {
                    Restore::start(stream, caller, bytes, None).map(|it| Driver::Restore(it.into()))
                });
            }
            Ok(Handler::AllStreams(purged)) => {
                let purge = Rc::new((account.clone(), caller));
                for (name, listed) in purged.streams().iter() {
                    let caller = Caller {
                        purge: Some(purge.clone()),
                        ..Caller::default()
                    };
                    self.tasks.send(
                        listed.task,
                        Command::Api(caller, Request::StreamDelete(name.clone())),
                    );
                }
                return;
            }
            Ok(Handler::Stream(task)) => {
                let backlog = self.tasks.mailbox(task).map(|it| it.backlog());
                let address = Address {
                    task,
                    ..Address::API
                };
                if backlog.is_some_and(|it| self.admit_to_backlog(address, it)) {
                    return self.tasks.send(task, Command::Api(caller, request));
                }
                self.refusals.add();
                Err(match self.groups.may_have_other_leader(task) {
                    true => ApiError::TEMPORARILY_UNAVAILABLE,
                    false => ApiError::TOO_MANY_REQUESTS,
                })
            }
            Err(error) => Err(error),
        };
        caller.answer(account, answer, Vec::new());
    }

    /// Frees the memory of an account that loses JetStream, which other accounts may need. In a
    /// cluster, one member does not decide that.
    pub(super) fn delete_memory_streams(&mut self, account: &str) {
        let Some(account) = self.accounts.find(account).filter(|_| self.agent.is_none()) else {
            return;
        };
        for (name, listed) in account.streams().iter() {
            if listed.config.storage == Storage::Memory {
                self.tasks.send(
                    listed.task,
                    Command::Api(Caller::default(), Request::StreamDelete(name.clone())),
                );
            }
        }
    }

    fn handler(&mut self, account: &Account, request: &mut Request) -> Result<Handler, ApiError> {
        let find = |name: &str| {
            account
                .streams()
                .get(name)
                .map(|listed| Handler::Stream(listed.task))
                .ok_or(match self.agent {
                    Some(_) => ApiError::TEMPORARILY_UNAVAILABLE,
                    None => ApiError::STREAM_NOT_FOUND,
                })
        };
        match request {
            _ if self.phase >= Phase::Stopping || self.start.has_failed() => {
                Err(ApiError::TEMPORARILY_UNAVAILABLE)
            }
            Request::Stream(name, _) | Request::StreamDelete(name) => find(name),
            Request::StreamUpdate(request) => account
                .check_config(request)
                .and_then(|()| find(&request.config.name)),
            Request::StreamCreate(request) => {
                account.check_config(request)?;
                find(&request.config.name).or_else(|_| {
                    self.check_cut_name(account, &request.config.name)?;
                    account
                        .check_room(&request.config)
                        .map(|()| Handler::NewStream(Box::new(request.config.clone())))
                })
            }
            Request::StreamRestore(request) => {
                self.check_cut_name(account, &request.config.name)?;
                check_restore(account, request)
            }
            Request::StreamNames(request) => Ok(Handler::Server(
                request.names(account.streams().values().map(|it| &*it.config)),
            )),
            Request::StreamList(request) => Ok(Handler::Server(list(account, request))),
            Request::AccountInfo => {
                let mut usage = Usage::default();
                account.add_usage(&mut usage);
                Ok(Handler::Server(account.info(&usage, &[usage])))
            }
            Request::StepDown(request) => self
                .with_agent(|agent, local| agent.step_down(account, request, local))
                .unwrap_or(Err(ApiError::CLUSTER_REQUIRED))
                .map(|()| Handler::Server(json!({ "success": true }))),
            Request::AccountPurge(name)
                if account.name() == self.services.options().system_account =>
            {
                let purged = self
                    .accounts
                    .find(name)
                    .filter(|purged| !purged.streams().is_empty());
                Ok(purged.map_or(
                    Handler::Server(json!({ "initiated": true })),
                    Handler::AllStreams,
                ))
            }
            Request::RemoveReplica(..)
            | Request::RemoveMember(_)
            | Request::EvacuateMember(_)
            | Request::StreamAccept(_) => Err(ApiError::CLUSTER_REQUIRED),
            Request::AccountPurge(_) => Err(ApiError::bad_request(
                "only the system account may purge an account",
            )),
        }
    }

    /// Checks that no offline stream can be the one with this name. Without its journal, a stream
    /// is listed by the names in its directory, which may be cut.
    fn check_cut_name(&self, account: &Account, name: &str) -> Result<(), ApiError> {
        let (cut_account, cut_name) = Directory::new(account.name(), name, 0).names();
        if (cut_account != account.name() || cut_name != name)
            && let Some(owner) = self.accounts.find(&cut_account)
            && let Some(listed) = owner.streams().get(&cut_name)
            && listed.summary.borrow().is_offline
        {
            return Err(ApiError::stream_offline(format!(
                "it is listed as {cut_name}"
            )));
        }
        Ok(())
    }

    /// Starts the task of a stream that has no files yet, because it comes from a backup or an
    /// import.
    pub(super) fn spawn_empty(
        &mut self,
        account: &Rc<Account>,
        config: StreamConfig,
        prepare: impl FnOnce(&mut Stream) -> Option<Driver>,
    ) {
        let definition = StreamDefinition {
            is_restored: true,
            ..account.new_definition(config)
        };
        self.local()
            .spawn(account.clone(), definition, None, |stream, _| {
                prepare(stream)
            });
    }

    fn create(&mut self, account: &Rc<Account>, caller: Caller, config: StreamConfig) {
        let runtime = self.services.runtime();
        let directory = (config.storage == Storage::File)
            .then(|| Directory::new(account.name(), &config.name, runtime.random()));
        let task = runtime.next_id();
        let definition = account.new_definition(config);
        self.tasks.spawn(task, |mailbox| {
            let mut stream = Stream::new(mailbox, account.clone(), definition, directory);
            Box::pin(async move {
                crate::tasks::first_turn::create(&mut stream, caller).await;
                Worker::new(stream, None).turn().await
            })
        });
    }
}

/// Returns an estimate of the work that a request causes outside of a task.
fn work_for(account: &Account, request: &Request) -> usize {
    /// Work that is assumed for comparing a few patterns with the subjects of all streams.
    const SEARCH_WORK: usize = 20_000;
    let config = match request {
        Request::StreamCreate(request) | Request::StreamUpdate(request) => &request.config,
        Request::StreamRestore(request) => &request.config,
        Request::StreamNames(list) | Request::StreamList(list) if !list.subject.is_empty() => {
            return SEARCH_WORK;
        }
        Request::StreamNames(_) | Request::StreamList(_) | Request::AccountInfo => {
            return 5 * account.streams().len();
        }
        _ => return 0,
    };
    let origins = config
        .origins()
        .map(|origin| 1 + origin.subject_transforms.len());
    SEARCH_WORK.saturating_add((config.subjects.len() + origins.sum::<usize>()).saturating_pow(2))
}

fn check_restore(account: &Account, request: &api::RestoreRequest) -> Result<Handler, ApiError> {
    let mut new = api::StreamRequest {
        config: request.config.clone(),
        pedantic: false,
    };
    account.check_config(&mut new)?;
    if account.streams().contains_key(&new.config.name) {
        return Err(ApiError::RESTORE_NAME_IN_USE);
    }
    account.check_room(&new.config)?;
    Ok(Handler::Restore(Box::new(new.config), request.state.bytes))
}

/// Returns a page of the infos of an account's streams.
fn list(account: &Account, request: &ListRequest) -> Value {
    let streams = account.streams();
    let (offline, online): (Vec<_>, Vec<_>) = streams
        .values()
        .filter(|it| request.selects(&it.config))
        .partition(|it| it.summary.borrow().is_offline);
    let page = Page::new(online.len(), request.offset, LIST_PAGE);
    let infos = online[page.range()]
        .iter()
        .map(|it| it.summary.borrow().clone().into_info(&it.config, account));
    page.with_streams(
        infos,
        &offline
            .iter()
            .map(|it| {
                (
                    &it.config.name,
                    it.summary.borrow().failure.clone().unwrap_or_default(),
                )
            })
            .collect(),
    )
}
