//! `/accountz`: the names of the accounts, or the details of one. Source: nats-server 2.15.

use std::collections::BTreeMap;
use std::sync::Arc;

use gnatsd_access::auth::jwt::unverified_claims;
use gnatsd_core::accounts::{
    Account, Accounts, DestinationSpec, ExportSpec, ImportSpec, Kind, Latency, ResponseType,
    Sampling,
};
use gnatsd_core::auth::AccountTerms;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use super::accounts::usages;
use super::subsz::Subsz;
use super::{Content, PageError, Request};
use crate::monitor::query::InvalidParameter;

/// Content of the `/accountz` page.
#[derive(Serialize)]
struct Accountz<'a> {
    server_id: &'a str,
    now: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    system_account: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    accounts: Option<Vec<&'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account_detail: Option<AccountDetail<'a>>,
}

/// Details of one account.
#[derive(Serialize)]
struct AccountDetail<'a> {
    account_name: &'a str,
    update_time: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_system: bool,
    expired: bool,
    complete: bool,
    jetstream_enabled: bool,
    leafnode_connections: u64,
    client_connections: u64,
    subscriptions: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    mappings: BTreeMap<&'a str, Vec<Destination<'a>>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exports: Vec<Export<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    imports: Vec<Import<'a>>,
    name_tag: &'a str,
    #[serde(flatten)]
    claims: Option<Claims<'a>>,
    sublist_stats: Subsz,
}

/// The fields of an account that has a JWT.
#[derive(Serialize)]
struct Claims<'a> {
    jwt: &'a str,
    issuer_key: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    tags: &'a [String],
    decoded_jwt: Value,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    revoked_user: BTreeMap<&'a str, String>,
}

impl<'a> Claims<'a> {
    fn new(terms: &'a AccountTerms) -> Self {
        let time = |second| {
            Timestamp::from_second(second)
                .unwrap_or(Timestamp::MAX)
                .to_string()
        };
        Claims {
            jwt: &terms.jwt,
            issuer_key: &terms.label.issuer,
            tags: &terms.label.tags,
            decoded_jwt: unverified_claims(&terms.jwt).into(),
            revoked_user: terms
                .revocations
                .iter()
                .map(|(key, &until)| (&**key, time(until)))
                .collect(),
        }
    }
}

/// Destination of a mapping, with the weight that the configuration gives it.
#[derive(Serialize)]
struct Destination<'a> {
    subject: &'a str,
    weight: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a str>,
}

/// Export of an account.
#[derive(Serialize)]
struct Export<'a> {
    subject: &'a str,
    r#type: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    approved_accounts: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_latency: Option<Value>,
}

/// Import of an account.
#[derive(Serialize)]
struct Import<'a> {
    subject: String,
    account: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    local_subject: String,
    r#type: String,
    invalid: bool,
    share: bool,
    tracking: bool,
}

/// Creates the `/accountz` page.
pub(super) fn accountz(request: &Request<'_>) -> Result<Content, PageError> {
    let accounts = &request.config.accounts;
    let name = request.query.text("acc");
    let account_detail = name.map(|name| AccountDetail::new(request, name));
    let names = || accounts.iter().map(|account| &**account.name()).collect();
    request.json(&Accountz {
        server_id: &request.config.info.server_id,
        now: request.now(),
        system_account: accounts.system().map(|account| &**account.name()),
        accounts: name.is_none().then(names),
        account_detail: account_detail.transpose()?,
    })
}

/// Creates only the details of the account in the parameter `acc`.
pub(super) fn bare(request: &Request<'_>) -> Result<Content, PageError> {
    let name = request.query.text("acc").unwrap_or_default();
    request.json(&AccountDetail::new(request, name)?)
}

impl<'a> AccountDetail<'a> {
    fn new(request: &'a Request<'_>, name: &[u8]) -> Result<Self, PageError> {
        let accounts = &request.config.accounts;
        let Some(account) = accounts.named(name) else {
            return Err(InvalidParameter([b"Account ", name, b" does not exist"].concat()).into());
        };
        let usage = usages(request)?.remove(&account.id()).unwrap_or_default();
        let spec = account.spec();
        let mappings = spec.mappings.iter().map(|mapping| {
            let destinations = mapping.destinations.iter().map(Destination::new);
            (&*mapping.source, destinations.collect())
        });
        let imports = spec.imports.iter().map(Import::new);
        Ok(AccountDetail {
            account_name: &spec.name,
            update_time: request.time(request.config.loaded),
            is_system: accounts.system().is_some_and(|it| Arc::ptr_eq(it, account)),
            expired: false,
            complete: true,
            jetstream_enabled: request.config.info.jetstream && account.has_jetstream(),
            leafnode_connections: usage.leaves,
            client_connections: usage.connections,
            subscriptions: usage.subscriptions,
            mappings: mappings.collect(),
            exports: spec.exports.iter().map(Export::new).collect(),
            imports: imports.chain(Import::built_in(accounts, account)).collect(),
            name_tag: account.name_tag(),
            claims: account.terms().map(|it| Claims::new(it)),
            sublist_stats: Subsz::of_account(request, Some(account.id()))?,
        })
    }
}

impl<'a> Destination<'a> {
    fn new(spec: &'a DestinationSpec) -> Self {
        Destination {
            subject: &spec.subject,
            weight: spec.weight,
            cluster: spec.cluster.as_deref(),
        }
    }
}

impl<'a> Export<'a> {
    fn new(spec: &'a ExportSpec) -> Self {
        let latency = |Latency { sampling, subject }: &Latency| match sampling {
            Sampling::Percent(percent) => json!({"sampling": percent, "results": &**subject}),
            Sampling::Headers => json!({"sampling": "headers", "results": &**subject}),
        };
        Export {
            subject: &spec.subject,
            r#type: spec.kind.to_string(),
            approved_accounts: spec.accounts.iter().map(|name| &**name).collect(),
            response_type: (spec.kind == Kind::Service).then_some(match spec.response {
                ResponseType::Singleton => "Singleton",
                ResponseType::Streamed => "Streamed",
                ResponseType::Chunked => "Chunked",
            }),
            service_latency: spec.latency.as_ref().map(latency),
        }
    }
}

impl<'a> Import<'a> {
    fn new(spec: &'a ImportSpec) -> Self {
        let import = (spec.subject.clone(), spec.local_subject());
        Import {
            invalid: spec.is_off,
            ..Import::of(spec.kind, &spec.account, import, spec.share)
        }
    }

    /// Returns the imports that `account` has without configuration.
    fn built_in(accounts: &'a Accounts, account: &'a Account) -> impl Iterator<Item = Self> {
        let text = |subject: &[u8]| String::from_utf8_lossy(subject).into_owned();
        let imports = accounts.built_in_services(account).iter();
        imports.filter_map(move |import| {
            let (local, mut subject) = (import.local_pattern(), Vec::new());
            let exporter = accounts.get(import.exporter)?.name();
            import
                .translate(local, account.name(), &mut subject)
                .then(|| {
                    Import::of(
                        Kind::Service,
                        exporter,
                        (text(&subject), text(local)),
                        import.share,
                    )
                })
        })
    }

    fn of(kind: Kind, account: &'a str, (subject, local): (String, String), share: bool) -> Self {
        Import {
            subject,
            account,
            to: (kind == Kind::Service).then(|| local.clone()),
            local_subject: local,
            r#type: kind.to_string(),
            invalid: false,
            share,
            tracking: false,
        }
    }
}
