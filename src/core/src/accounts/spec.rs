//! Accounts as the configuration describes them, before any check.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::auth::AccountTerms;

/// Time for which an imported request waits for a response by default, as in nats-server.
pub const DEFAULT_RESPONSE_THRESHOLD: Duration = Duration::from_secs(120);

/// Description of all accounts of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountsSpec {
    /// The accounts. `$G` exists even if it is not listed.
    pub accounts: Vec<AccountSpec>,
    /// Name of the system account. Only `$SYS` need not be listed in `accounts`.
    pub system: Option<Arc<str>>,
    /// Whether the system account exists only to take the requests to the streams. The other
    /// accounts then import nothing else from it.
    pub is_system_hidden: bool,
    /// Name of the server's cluster, which is empty if none is configured. `None` if the server
    /// has no port for routes.
    pub cluster: Option<String>,
    /// Whether this server stores streams itself.
    pub stores_streams: bool,
    /// JetStream domain of this server, or of the other members of the cluster.
    pub jetstream_domain: Option<String>,
    /// Domain that gets the JetStream requests of an account, by its name. An empty one lets these
    /// requests cross leaf connections as they are.
    pub default_domains: BTreeMap<Arc<str>, String>,
    /// Whether a resolver [updates](super::Accounts::update) the accounts while the server runs.
    pub has_resolver: bool,
}

impl AccountsSpec {
    /// Describes a server with these accounts, and without a system account or a cluster.
    pub fn of(accounts: impl IntoIterator<Item = AccountSpec>) -> Self {
        AccountsSpec {
            accounts: accounts.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// Description of one account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountSpec {
    /// Name of the account, which is the same on all members of a cluster.
    pub name: Arc<str>,
    /// Limits for the clients of the account.
    pub limits: AccountLimits,
    /// Subjects that other accounts may import.
    pub exports: Vec<ExportSpec>,
    /// Subjects of other accounts that this account uses.
    pub imports: Vec<ImportSpec>,
    /// Rules that change the subjects of published messages.
    pub mappings: Vec<MappingSpec>,
    /// Whether the account uses the JetStream of this server or of other members.
    pub uses_jetstream: bool,
    /// The rest of the account's JWT. `None` for an account of the configuration.
    pub terms: Option<Arc<AccountTerms>>,
}

impl AccountSpec {
    /// Describes an account without limits, exports, imports and mappings.
    pub fn named(name: &str) -> Self {
        AccountSpec {
            name: name.into(),
            ..Self::default()
        }
    }

    /// Adds an export.
    #[must_use]
    pub fn exporting(mut self, export: ExportSpec) -> Self {
        self.exports.push(export);
        self
    }

    /// Adds an import.
    #[must_use]
    pub fn importing(mut self, import: ImportSpec) -> Self {
        self.imports.push(import);
        self
    }

    /// Adds a mapping of all messages on `source` to `destination`.
    #[must_use]
    pub fn mapping(mut self, source: &str, destination: &str) -> Self {
        self.mappings.push(MappingSpec {
            source: source.into(),
            destinations: vec![DestinationSpec::new(destination, 100)],
        });
        self
    }
}

/// Limits for the clients of an account. With `None`, only the limit of the server applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccountLimits {
    /// Maximum number of connections in the whole cluster.
    pub connections_max: Option<usize>,
    /// Maximum number of accepted leaf nodes in the whole cluster.
    pub leaves_max: Option<usize>,
    /// Maximum number of subscriptions of each connection.
    pub subscriptions_max: Option<usize>,
    /// Maximum size of a message in bytes.
    pub payload_bytes_max: Option<usize>,
}

/// Direction in which messages pass between two accounts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The importer receives the messages of the exporter.
    #[default]
    Stream,
    /// The exporter receives the requests of the importer, and can respond.
    Service,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Stream => "stream",
            Kind::Service => "service",
        })
    }
}

/// Subjects that other accounts may import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportSpec {
    /// Whether the export is a stream or a service.
    pub kind: Kind,
    /// Pattern of the exported subjects.
    pub subject: String,
    /// Names of the accounts that may import the subjects. An empty list allows all accounts.
    pub accounts: Vec<Arc<str>>,
    /// Position of a `*` in `subject` at which an import must have the name of its own account.
    /// The first token has the position 1.
    pub account_token_position: Option<usize>,
    /// Number of responses that a service sends for one request.
    pub response: ResponseType,
    /// Time for which a request waits for a response. `None` is [`DEFAULT_RESPONSE_THRESHOLD`].
    pub threshold: Option<Duration>,
    /// Reports about the response times of a service.
    pub latency: Option<Latency>,
    /// Whether the trace of a request to a service shows its way in the exporting account.
    pub allows_trace: bool,
}

impl ExportSpec {
    /// Describes a stream that all accounts may import.
    pub fn stream(subject: &str) -> Self {
        ExportSpec {
            subject: subject.into(),
            ..Self::default()
        }
    }

    /// Describes a service that all accounts may import.
    pub fn service(subject: &str) -> Self {
        ExportSpec {
            kind: Kind::Service,
            ..Self::stream(subject)
        }
    }
}

/// Number of responses that a service sends for one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResponseType {
    /// One response.
    #[default]
    Singleton,
    /// Any number of responses. An empty one is the last.
    Streamed,
    /// One response in several parts. An empty part is the last.
    Chunked,
}

/// Settings for the reports about the response times of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latency {
    /// Which requests are reported.
    pub sampling: Sampling,
    /// Subject of the reports in the exporter's account.
    pub subject: Arc<str>,
}

/// Choice of the requests whose response time is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sampling {
    /// A random share of the requests, from 1 to 100 percent.
    Percent(u8),
    /// The requests whose tracing headers ask for it.
    Headers,
}

/// Subjects of another account that an account uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportSpec {
    /// Whether the import is a stream or a service.
    pub kind: Kind,
    /// Name of the exporting account.
    pub account: Arc<str>,
    /// Pattern of the subjects in the exporting account.
    pub subject: String,
    /// Subjects in the importing account.
    pub local: LocalSubject,
    /// Whether a service learns the details of the client that sends a request.
    pub share: bool,
    /// Whether the trace of a message in a stream shows its way in the importing account.
    pub allows_trace: bool,
    /// Whether the import has no effect. Only one from a JWT can be off.
    pub is_off: bool,
}

impl ImportSpec {
    /// Describes the import of a stream under its own subject.
    pub fn stream(account: &str, subject: &str) -> Self {
        ImportSpec {
            account: account.into(),
            subject: subject.into(),
            ..Self::default()
        }
    }

    /// Describes the import of a service under its own subject.
    pub fn service(account: &str, subject: &str) -> Self {
        ImportSpec {
            kind: Kind::Service,
            ..Self::stream(account, subject)
        }
    }

    /// Sets the local subject to [`LocalSubject::To`].
    #[must_use]
    pub fn to(mut self, subject: &str) -> Self {
        self.local = LocalSubject::To(subject.into());
        self
    }

    /// Sets the local subject to [`LocalSubject::Prefix`].
    #[must_use]
    pub fn prefixed(mut self, prefix: &str) -> Self {
        self.local = LocalSubject::Prefix(prefix.into());
        self
    }

    /// Returns the subject in the importing account, as `to` would spell it.
    pub fn local_subject(&self) -> String {
        match &self.local {
            LocalSubject::Same => self.subject.clone(),
            LocalSubject::Prefix(prefix) => {
                let prefix = prefix.strip_suffix('.').unwrap_or(prefix);
                format!("{prefix}.{}", self.subject)
            }
            LocalSubject::To(subject) => subject.clone(),
        }
    }
}

/// Subjects of an import in the importing account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LocalSubject {
    /// The subjects of the exporter.
    #[default]
    Same,
    /// The subjects of the exporter behind these tokens.
    Prefix(String),
    /// A pattern that uses each wildcard of the exporter's subject once, as `*` or as `$1`.
    To(String),
}

/// Rule that changes the subjects of published messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MappingSpec {
    /// Pattern of the published subjects.
    pub source: String,
    /// New subjects, of which each message gets one.
    pub destinations: Vec<DestinationSpec>,
}

/// Destination of a subject mapping: a subject that replaces the published one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DestinationSpec {
    /// New subject, which may contain `$1` and functions such as `{{partition(4,1)}}`.
    pub subject: String,
    /// Share of the messages in percent.
    pub weight: u8,
    /// Name of the only cluster in which the destination applies. A cluster with destinations of
    /// its own uses no others.
    pub cluster: Option<String>,
}

impl DestinationSpec {
    /// Describes a destination for all clusters.
    pub fn new(subject: &str, weight: u8) -> Self {
        DestinationSpec {
            subject: subject.into(),
            weight,
            cluster: None,
        }
    }
}
