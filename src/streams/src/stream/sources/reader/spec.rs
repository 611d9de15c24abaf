//! The configuration of a mirror or source, and all that follows from it alone.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::backoff::SILENCE_MAX;
use crate::api::source_keys::source_key;
use crate::api::{ConsumerConfig, SECOND, Source, SubjectTransform, subjects};
use crate::commit::Gate;
use crate::contents::{OriginHeaders, SourcePosition};
use crate::interface::Nanos;
use crate::links::protocol::{Headers, Message};
use crate::runtime::Runtime;
use crate::services::Account;

/// What a reader copies, and under which subjects.
#[derive(Default)]
pub(in crate::stream::sources) struct SourceSpec {
    source: Source,
    /// See [`source_key`].
    key: String,
    transforms: Vec<SubjectTransform>,
    is_mirror: bool,
    is_clustered: bool,
    /// Whether the origin can be behind a slow line: it is external, or in another cluster.
    is_distant: bool,
}

impl SourceSpec {
    pub(in crate::stream::sources) fn new(
        source: &Source,
        is_mirror: bool,
        account: &Account,
    ) -> Self {
        let services = account.services();
        let is_foreign =
            services.has_gateways() && !account.definitions().contains_key(&source.name);
        let rules = source.subject_transforms.iter();
        Self {
            source: source.clone(),
            key: source_key(source),
            transforms: rules.filter_map(|rule| rule.compile().ok()).collect(),
            is_mirror,
            is_clustered: services.is_clustered(),
            is_distant: source.external.is_some() || is_foreign,
        }
    }

    #[inline]
    pub(in crate::stream::sources) fn source(&self) -> &Source {
        &self.source
    }

    #[inline]
    pub(in crate::stream::sources) fn key(&self) -> &str {
        &self.key
    }

    #[inline]
    pub(in crate::stream::sources) fn is_mirror(&self) -> bool {
        self.is_mirror
    }

    pub(super) fn is_clustered(&self) -> bool {
        self.is_clustered
    }

    /// Returns whether a user has created the consumer.
    #[inline]
    pub(in crate::stream::sources) fn is_named(&self) -> bool {
        self.source.named_consumer().is_some()
    }

    /// Returns whether the origin is in another account or domain.
    #[inline]
    pub(super) fn is_external(&self) -> bool {
        self.source.external.is_some()
    }

    #[inline]
    pub(super) fn is_distant(&self) -> bool {
        self.is_distant
    }

    /// Returns whether the origin can be on another server, which may fail by itself.
    #[inline]
    pub(super) fn may_be_remote(&self) -> bool {
        self.is_external() || self.is_clustered
    }

    /// Returns the prefix of the origin's API, or an empty string for the own one.
    pub(super) fn api(&self) -> &str {
        self.source.external.as_ref().map_or("", |it| &it.api)
    }

    /// Returns how long the origin may be silent. A distant one has the time `distant`.
    #[inline]
    pub(super) fn patience(&self, distant: Nanos) -> Nanos {
        if self.is_distant {
            distant
        } else {
            SILENCE_MAX
        }
    }

    /// Returns whether a position has reached the configured start.
    pub(in crate::stream::sources) fn has_begun(&self, position: &SourcePosition) -> bool {
        position.sequence >= position.binding_start(self.source.opt_start_seq).max(1)
    }

    /// Returns a hash of this source and its `owner`.
    pub(super) fn digest(&self, owner: &str) -> String {
        HEXLOWER.encode(&Sha256::digest(format!("{owner} {}", self.key))[..8])
    }

    /// Returns the subject and the configuration for a consumer with the filters of the source.
    /// `token` is a random name for its deliveries.
    pub(super) fn plain_request(&self, name: &str, token: &str) -> (String, ConsumerConfig) {
        let source = &self.source;
        let prefix = source.external.as_ref().map_or("", |it| &it.deliver);
        let mut config = ConsumerConfig {
            deliver_subject: subjects::copies(prefix, self.is_mirror, token),
            name: name.to_owned(),
            max_deliver: 1,
            flow_control: true,
            idle_heartbeat: SECOND,
            direct: true,
            mem_storage: !self.may_be_remote(),
            ..ConsumerConfig::default()
        };
        let mut subject = subjects::consumer_create(self.api(), &source.name);
        match source.filters()[..] {
            // An export can restrict the filter, because it is a part of the subject.
            [filter] => {
                subject = format!("{subject}.{name}.{filter}");
                config.filter_subject = filter.into();
            }
            ref filters => {
                config.filter_subjects = filters.iter().map(|filter| (*filter).into()).collect()
            }
        }
        (subject, config)
    }

    /// Asks the origin once to delete a consumer that would hold its messages. On this server, only
    /// one of nats-server does that.
    pub(super) fn delete(&self, consumer: &str, account: &Account, gate: &mut Gate) {
        if (self.may_be_remote() && !consumer.is_empty()) || consumer.starts_with("JS_") {
            let subject = subjects::consumer_delete(self.api(), &self.source.name, consumer);
            let reply = subjects::server_reply(&account.runtime().random_name(12));
            Message {
                subject: subject.as_bytes(),
                reply: reply.as_bytes(),
                ..Message::default()
            }
            .publish(gate.events());
        }
    }

    /// Returns the subject of a copy.
    pub(in crate::stream::sources) fn subject<'a>(
        &self,
        original: &'a [u8],
        runtime: &Runtime,
        buffer: &'a mut Vec<u8>,
    ) -> &'a [u8] {
        runtime.charge(self.transforms.len() * (2 + original.len() / 8));
        let mut rules = self.transforms.iter();
        let is_renamed = rules.any(|it| it.apply(original, runtime.random(), buffer));
        if is_renamed { buffer } else { original }
    }

    /// Returns the headers of a copy.
    pub(in crate::stream::sources) fn headers<'a>(
        &self,
        message: Message,
        sequence: u64,
        origin_headers: OriginHeaders,
        buffer: &'a mut Vec<u8>,
    ) -> &'a [u8] {
        if self.is_mirror {
            return Headers::copy(buffer, message.headers, &["Nats-Expected-", "Nats-Batch-"])
                .end();
        }
        let (origin, rules) = self.key.split_once(' ').unwrap_or_default();
        let mut digits = itoa::Buffer::new();
        let words = [
            origin.as_bytes(),
            b" ",
            digits.format(sequence).as_bytes(),
            b" ",
            rules.as_bytes(),
            b" ",
            message.subject,
        ];
        let [epoch, since, input] = OriginHeaders::LINES;
        let headers = Headers::copy(
            buffer,
            message.headers,
            &[
                "Nats-Expected-",
                "Nats-Batch-",
                "Nats-Stream-Source:",
                epoch,
                since,
                input,
            ],
        );
        origin_headers
            .add_to(headers)
            .with("Stream-Source", |out| {
                words.iter().for_each(|word| out.extend_from_slice(word))
            })
            .end()
    }
}
