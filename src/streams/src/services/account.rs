//! An account: its links, its limits, and the catalogue of its streams.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Services, Totals};
use crate::api::{
    self, Advisory, ApiError, SourceInfo, Storage, StreamConfig, StreamInfo, StreamRequest,
    StreamState, Time,
};
use crate::interface::{AccountLimits, LinkId, Nanos, Usage};
use crate::links::Ping;
use crate::links::protocol;
use crate::runtime::{Share, TaskId};
use crate::subjects::Prefixes;

/// The two links of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountLinks {
    /// Receives the messages for streams in files. It is paused while the disk is behind.
    pub(crate) files: LinkId,
    /// Receives everything else, and sends acknowledgements, advisories and direct gets.
    pub(crate) control: LinkId,
}

/// What others may know about a stream without waiting for it. The stream updates it.
#[derive(Clone, Default)]
pub(crate) struct Summary {
    pub(crate) created: Nanos,
    pub(crate) state: StreamState,
    pub(crate) origins: Vec<SourceInfo>,
    /// Why the stream is offline, or refuses changes.
    pub(crate) failure: Option<String>,
    pub(crate) is_offline: bool,
}

impl Summary {
    pub(crate) fn into_info(mut self, config: &StreamConfig, services: &Services) -> StreamInfo {
        StreamInfo {
            config: config.for_response(),
            created: Time(self.created),
            state: self.state,
            ts: Time(services.runtime().now()),
            domain: services.options().domain.clone(),
            mirror: self.origins.pop_if(|_| config.mirror.is_some()),
            sources: self.origins,
            ..StreamInfo::default()
        }
    }
}

/// Entry of a stream in the catalogue of its account.
pub(crate) struct Listed {
    pub(crate) task: TaskId,
    pub(crate) config: Rc<StreamConfig>,
    pub(crate) summary: Rc<RefCell<Summary>>,
    /// The stream's `max_bytes`, in the totals of the server and of the account.
    reserved: [Share; 2],
}

/// A request of the API that waits for its answer.
#[derive(Default)]
pub(crate) struct Caller {
    /// The kind of the response, such as `stream_info`.
    pub(crate) kind: &'static str,
    pub(crate) reply: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// The value of the header `Nats-Request-Info`.
    pub(crate) client: Vec<u8>,
    pub(crate) body: Vec<u8>,
    /// The purge of an account that this deletion is part of, with the account that has asked.
    pub(crate) purge: Option<Rc<(Rc<Account>, Caller)>>,
}

impl Caller {
    /// Returns about how many bytes the request takes while it waits.
    pub(crate) fn weight(&self) -> usize {
        1024 + self.reply.len() + self.subject.len() + self.client.len() + 2 * self.body.len()
    }

    /// Returns the successful answer with a body.
    pub(crate) fn success(&self, body: &impl serde::Serialize) -> Answer {
        Ok(api::response(self.kind, body))
    }
}

/// The JSON of a successful request, or the error.
pub(crate) type Answer = Result<Vec<u8>, ApiError>;

/// An account that has streams or has sent a request.
pub(crate) struct Account {
    name: String,
    services: Rc<Services>,
    /// `None` if the account does not have JetStream.
    limits: Cell<Option<AccountLimits>>,
    links: Cell<Option<AccountLinks>>,
    streams: RefCell<BTreeMap<String, Listed>>,
    prefixes: RefCell<Prefixes>,
    totals: [Totals; 2],
    api_requests: Cell<u64>,
    api_errors: Cell<u64>,
}

impl Account {
    pub(crate) fn new(name: &str, services: Rc<Services>) -> Self {
        let account = Self {
            name: name.to_owned(),
            services,
            limits: Cell::new(None),
            links: Cell::new(None),
            streams: RefCell::default(),
            prefixes: RefCell::default(),
            totals: Default::default(),
            api_requests: Cell::new(0),
            api_errors: Cell::new(0),
        };
        account.apply_options();
        account
    }

    /// Takes the limits from the options, and opens or closes the links. Returns whether the links
    /// have changed.
    pub(crate) fn apply_options(&self) -> bool {
        let (links, before) = (self.services.links(), self.links());
        self.limits
            .set(self.services.options().accounts.get(&self.name).copied());
        if let Some(old) = before.filter(|old| {
            !self.is_enabled() || !links.is_open(old.files) || !links.is_open(old.control)
        }) {
            links.close(old.files);
            links.close(old.control);
            self.links.set(None);
        }
        if self.is_enabled() && self.links().is_none() {
            self.links.set(Some(AccountLinks {
                files: links.open_pausable(&self.name),
                control: links.open(&self.name, false),
            }));
        }
        self.links() != before
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn services(&self) -> &Services {
        &self.services
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.limits.get().is_some()
    }

    pub(crate) fn limits(&self) -> AccountLimits {
        self.limits.get().unwrap_or_default()
    }

    /// Returns the account's limit for a kind of storage, in bytes.
    pub(crate) fn limit(&self, storage: Storage) -> u64 {
        match storage {
            Storage::File => self.limits().max_storage,
            Storage::Memory => self.limits().max_memory,
        }
        .unwrap_or(u64::MAX)
    }

    pub(crate) fn links(&self) -> Option<AccountLinks> {
        self.links.get()
    }

    /// Returns the catalogue. The borrow must end before a task waits.
    pub(crate) fn streams(&self) -> Ref<'_, BTreeMap<String, Listed>> {
        self.streams.borrow()
    }

    /// Returns the totals of the server and of the account.
    pub(crate) fn totals(&self, storage: Storage) -> [&Totals; 2] {
        [
            self.services.totals(storage),
            &self.totals[storage as usize],
        ]
    }

    /// Adds a stream to the catalogue or updates it, and reserves its `max_bytes`.
    pub(crate) fn list(
        &self,
        task: TaskId,
        config: Rc<StreamConfig>,
        summary: Rc<RefCell<Summary>>,
    ) {
        let mut reserved = self
            .totals(config.storage)
            .map(|totals| Share::new(&totals.reserved));
        reserved
            .iter_mut()
            .for_each(|share| share.set(config.max_bytes.max(0) as u64));
        self.unlist(&config.name);
        self.prefixes
            .borrow_mut()
            .add(&config.name, &config.subjects);
        self.streams.borrow_mut().insert(
            config.name.clone(),
            Listed {
                task,
                config,
                summary,
                reserved,
            },
        );
    }

    pub(crate) fn unlist(&self, name: &str) {
        if let Some(old) = self.streams.borrow_mut().remove(name) {
            self.prefixes
                .borrow_mut()
                .remove(name, &old.config.subjects);
        }
    }

    /// Applies the defaults to the configuration of a request, and checks it by itself.
    pub(crate) fn check_config(&self, request: &mut StreamRequest) -> Result<(), ApiError> {
        let streams = self.streams();
        let lookup = |name: &str| streams.get(name).map(|listed| &*listed.config);
        request.config.check(
            request.pedantic,
            &self.services.options().limits,
            &self.limits(),
            lookup,
        )
    }

    /// Checks that a new or updated stream fits beside the others.
    pub(crate) fn check_room(&self, config: &StreamConfig) -> Result<(), ApiError> {
        let streams = self.streams();
        let before = streams
            .get(&config.name)
            .map(|listed| listed.reserved[0].own());
        if before.is_none()
            && self
                .limits()
                .max_streams
                .is_some_and(|max| max > 0 && streams.len() as u64 >= max)
        {
            return Err(ApiError::MAX_STREAMS);
        }
        // A new stream without `max_bytes` needs at least one byte.
        let more = (config.max_bytes.max(before.is_none().into()) as u64)
            .saturating_sub(before.unwrap_or(0));
        let limits = [
            self.services.limit(config.storage),
            self.limit(config.storage),
        ];
        if self
            .totals(config.storage)
            .iter()
            .zip(limits)
            .any(|(totals, limit)| more > limit.saturating_sub(totals.reserved.get()))
        {
            return Err(match config.storage {
                Storage::File => ApiError::STORAGE_EXCEEDED,
                Storage::Memory => ApiError::MEMORY_EXCEEDED,
            });
        }
        let prefixes = self.prefixes.borrow();
        let names = prefixes.candidates(&config.subjects).into_iter();
        config.check_overlap(names.map(|name| &*streams[name].config))
    }

    /// Adds what the account uses to `usage`.
    pub(crate) fn add_usage(&self, usage: &mut Usage) {
        let [files, memory] =
            [Storage::File, Storage::Memory].map(|storage| &self.totals[storage as usize]);
        usage.storage += files.used.get();
        usage.memory += memory.used.get();
        usage.reserved_storage = usage.reserved_storage.saturating_add(files.reserved.get());
        usage.reserved_memory = usage.reserved_memory.saturating_add(memory.reserved.get());
        usage.api_requests += self.api_requests.get();
        usage.api_errors += self.api_errors.get();
        for listed in self.streams().values() {
            let state = &listed.summary.borrow().state;
            usage.streams += 1;
            usage.consumers += state.consumer_count;
            usage.messages += state.messages;
        }
    }

    /// Answers a request as soon as `pings` are confirmed, and publishes its audit.
    pub(crate) fn answer(&self, caller: &Caller, answer: Answer, pings: Vec<Ping>) {
        if let Some(purge) = &caller.purge {
            // The requester takes the first answer: an error, or the success of the last deletion.
            if answer.is_err() || Rc::strong_count(purge) == 1 {
                let (account, caller) = &**purge;
                account.answer(
                    caller,
                    answer.and(caller.success(&serde_json::json!({ "initiated": true }))),
                    pings,
                );
            }
            return;
        }
        // As in nats-server, reading a message is neither counted nor audited.
        let is_audited = caller.kind != "stream_msg_get" || answer.is_err();
        self.api_requests
            .set(self.api_requests.get() + u64::from(is_audited));
        self.api_errors
            .set(self.api_errors.get() + u64::from(answer.is_err()));
        let response = answer.unwrap_or_else(|error| api::error_response(caller.kind, &error));
        let mut out = Vec::new();
        protocol::publish(&mut out, &caller.reply, &response);
        self.services
            .links()
            .send_after(pings, self.services.api_link(), out);
        if let Some(links) = self.links().filter(|_| is_audited) {
            let server = self.services.runtime().server_name();
            let Caller {
                client,
                subject,
                body: request,
                ..
            } = caller;
            self.services.advise(
                links.control,
                Advisory::Api {
                    server,
                    client,
                    subject,
                    request,
                    response: &response,
                },
            );
        }
    }
}
