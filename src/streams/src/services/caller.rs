//! Requests of the API that wait for their answer.

use std::rc::Rc;

use gnatsd_core::link::denials::Denials;
use gnatsd_core::proto::server_headers;
use serde::Deserialize;

use super::account::Account;
use crate::api::{self, Advisory, ApiError};
use crate::links::Ping;
use crate::links::protocol::{self, Message, nats_field};

/// The JSON of a successful request, or the error.
pub(crate) type Answer = Result<Vec<u8>, ApiError>;

/// A request that has not been parsed, with the value of `Nats-Required-Api-Level`.
pub(crate) type Unparsed = (Caller, Vec<u8>);

/// The needed fields of the header `Nats-Request-Info`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Requester {
    acc: String,
    /// The account whose API the requester has imported.
    svc: Option<String>,
    cluster: Box<str>,
    /// A subject in `acc` that the requester may publish to.
    may_publish: Option<Box<str>>,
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
    /// A subject that the client is known to be allowed to publish to, in the stream's account.
    pub(crate) may_publish: Option<Box<str>>,
    /// The subjects that the client, or a leaf connection on its way, is denied.
    pub(crate) denials: Option<Rc<Denials>>,
    /// The cluster of the client, if it has one.
    pub(crate) cluster: Box<str>,
    /// The cluster to which another one has passed the request, or an empty string.
    pub(crate) passed_to: Box<str>,
    pub(crate) body: Vec<u8>,
    /// The value of the header `Nats-Stream-Identity`, by which a source names its origin.
    pub(crate) known_identity: Box<[u8]>,
    /// The value of that header in the answer.
    pub(crate) identity: String,
    /// Whether this member has got the request as the leader of the catalogue.
    pub(crate) is_for_catalogue: bool,
    /// Whether it has waited for a leader, so that an earlier one may have handled it.
    pub(crate) may_be_repeat: bool,
    /// For the deletion of a stream, the request to purge its account, and the asking account.
    pub(crate) purge: Option<Rc<(Rc<Account>, Caller)>>,
}

impl Caller {
    /// Returns the request in a message, and the name of the account whose API it calls.
    pub(crate) fn parse(message: Message) -> Option<(Self, String)> {
        let client = server_headers::requester(message.headers)?;
        let requester: Requester = serde_json::from_slice(client).ok()?;
        let is_own = requester.svc.as_ref().is_none_or(|it| *it == requester.acc);
        let field = |name| nats_field(message.headers, name).unwrap_or_default();
        let caller = Self {
            reply: message.reply.into(),
            subject: message.subject.into(),
            client: client.into(),
            may_publish: requester.may_publish.filter(|_| is_own),
            denials: Denials::parse(message.headers).map(Rc::new),
            cluster: requester.cluster,
            passed_to: String::from_utf8_lossy(field("Passed-To")).into(),
            body: message.payload.into(),
            known_identity: field("Stream-Identity").into(),
            ..Self::default()
        };
        Some((caller, requester.svc.unwrap_or(requester.acc)))
    }

    /// Returns about how many bytes the request takes while it waits.
    pub(crate) fn weight(&self) -> usize {
        let headers = 2 * self.client.len() + self.passed_to.len() + self.known_identity.len();
        let denials = self.denials.as_ref().map_or(0, |it| it.memory_bytes());
        1024 + denials + self.reply.len() + self.subject.len() + headers + 2 * self.body.len()
    }

    /// Returns the successful answer with a body.
    pub(crate) fn success(&self, body: &impl serde::Serialize) -> Answer {
        Ok(api::response(self.kind, body))
    }

    /// Answers with an error before the body is read.
    pub(crate) fn refuse_unparsed(mut self, account: &Account, error: ApiError) {
        self.kind = api::Request::parse(self.call(), b"", false).0;
        self.answer(account, Err(error), Vec::new());
    }

    /// Returns the subject without `$JS.API.`.
    pub(crate) fn call(&self) -> &[u8] {
        api::subjects::api_call(&self.subject).unwrap_or_default()
    }

    /// Returns whether the request only reads a stream or a consumer.
    pub(crate) fn is_read(&self) -> bool {
        ["STREAM.INFO.", "CONSUMER.INFO.", "STREAM.MSG.GET."]
            .into_iter()
            .any(|it| self.call().starts_with(it.as_bytes()))
    }

    /// Returns the request as a message, with its headers in `buffer`. The level that it requires
    /// has been checked. Only the `cluster` with this name takes it, unless that is empty.
    pub(crate) fn message<'a>(&'a self, cluster: &str, buffer: &'a mut Vec<u8>) -> Message<'a> {
        let marked = self.denials.as_ref().map(|it| it.mark(b""));
        Message {
            subject: &self.subject,
            reply: &self.reply,
            headers: protocol::Headers::copy(buffer, &marked.unwrap_or_default(), &[])
                .text("Request-Info", &self.client)
                .text("Passed-To", cluster)
                .text("Stream-Identity", &self.known_identity)
                .end(),
            payload: &self.body,
        }
    }

    /// Sends the answer as soon as `pings` are confirmed, and publishes its audit in `account`.
    pub(crate) fn answer(&self, account: &Account, answer: Answer, pings: Vec<Ping>) {
        if let Some(purge) = &self.purge {
            // The requester takes the first answer: an error, or the success of the last deletion.
            if answer.is_err() || Rc::strong_count(purge) == 1 {
                let (account, caller) = &**purge;
                let success = caller.success(&serde_json::json!({ "initiated": true }));
                caller.answer(account, answer.and(success), pings);
            }
            return;
        }
        // As in nats-server, reading a message is neither counted nor audited.
        let is_audited = self.kind != "stream_msg_get" || answer.is_err();
        if is_audited {
            account.count_request(answer.is_err());
        }
        let services = account.services();
        let response = answer.unwrap_or_else(|error| api::error_response(self.kind, &error));
        let mut out = Vec::new();
        if self.identity.is_empty() || self.reply.is_empty() {
            protocol::publish(&mut out, &self.reply, &response);
        } else {
            Message {
                subject: &self.reply,
                reply: b"",
                headers: protocol::Headers::copy(&mut Vec::new(), b"", &[])
                    .text("Stream-Identity", &self.identity)
                    .end(),
                payload: &response,
            }
            .publish(&mut out);
        }
        services.links().send_after(pings, services.api_link(), out);
        if is_audited && let Some(links) = account.links() {
            let audit = Advisory::Api {
                server: services.runtime().server_name(),
                client: &self.client,
                subject: &self.subject,
                request: &self.body,
                response: &response,
            };
            services.advise(links.control, audit);
        }
    }
}
