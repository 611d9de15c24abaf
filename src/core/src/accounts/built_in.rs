//! Imports and mappings that accounts have without configuration.

use std::sync::Arc;

use super::id::AccountId;
use super::import::{ServiceImport, Target};
use super::mapping::Mapping;
use super::pattern::is_clean_literal;
use super::spec::AccountSpec;
use super::transform::Transform;

/// Prefix of the requests to JetStream.
const JETSTREAM_API: &str = "$JS.API.";

/// Requests below [`JETSTREAM_API`] that streams and consumers answer in the client's own account.
const NOT_IMPORTED: [&[u8]; 2] = [b"CONSUMER.MSG.NEXT.", b"DIRECT.GET"];

/// Requests that list the clients of the requester's account.
pub(crate) const CLIENT_LISTS: [&str; 2] =
    ["$SYS.REQ.ACCOUNT.PING.CONNZ", "$SYS.REQ.SERVER.PING.CONNZ"];

/// Selection of the built-in imports that an account has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The system account, whose other requests need no import.
    System,
    /// An account without JetStream.
    Plain,
    /// An account without JetStream on a server that stores streams. Its requests get an error.
    Refused,
    /// An account that uses the JetStream of this server or of other members.
    JetStream,
}

/// Service imports from the system account. One instance serves all accounts.
#[derive(Clone, Debug)]
pub(super) struct BuiltInImports {
    /// The requests to `$SYS`, and then the API of JetStream.
    all: [Arc<ServiceImport>; 5],
    /// Whether only the API is imported.
    is_system_hidden: bool,
}

impl BuiltInImports {
    pub(super) fn new(system: AccountId, is_system_hidden: bool) -> Self {
        let import = |local, target| ServiceImport::built_in(system, local, target);
        let ping = |local, request| {
            import(local, Target::AroundName("$SYS.REQ.ACCOUNT.", request)).answered_by_all()
        };
        let user = Target::AroundName("$SYS.REQ.USER.", ".INFO");
        let imports = [
            import("$SYS.REQ.USER.INFO", user),
            ping(CLIENT_LISTS[0], ".CONNZ"),
            ping(CLIENT_LISTS[1], ".CONNZ"),
            ping("$SYS.REQ.ACCOUNT.PING.STATZ", ".STATZ"),
            import("$JS.API.>", Target::Renamed(Transform::identity())),
        ];
        BuiltInImports {
            all: imports.map(Arc::new),
            is_system_hidden,
        }
    }

    pub(super) fn is_system_hidden(&self) -> bool {
        self.is_system_hidden
    }

    /// Returns the imports of the accounts with this role.
    pub(super) fn of(&self, role: Role) -> &[Arc<ServiceImport>] {
        match (role, self.is_system_hidden) {
            (Role::System, false) => &self.all[..1],
            (Role::Plain, false) => &self.all[..4],
            (Role::Refused | Role::JetStream, false) => &self.all,
            (Role::Refused | Role::JetStream, true) => &self.all[4..],
            (Role::System | Role::Plain, true) => &[],
        }
    }

    /// Returns the import that takes a request.
    pub(super) fn find(&self, role: Role, subject: &[u8]) -> Option<&Arc<ServiceImport>> {
        let Some(request) = subject.strip_prefix(JETSTREAM_API.as_bytes()) else {
            return self.of(role).iter().find(|i| i.local_pattern() == subject);
        };
        let is_exempt = NOT_IMPORTED.iter().any(|start| request.starts_with(start));
        (matches!(role, Role::Refused | Role::JetStream) && !is_exempt).then_some(&self.all[4])
    }

    /// Returns the import of the JetStream API if `subject` belongs to that, without exceptions.
    pub(super) fn find_api(&self, subject: &[u8]) -> Option<&Arc<ServiceImport>> {
        subject
            .starts_with(JETSTREAM_API.as_bytes())
            .then_some(&self.all[4])
    }
}

/// Mappings that remove the JetStream domain from requests, with their sources.
#[derive(Debug)]
pub(super) struct DomainMappings {
    system: Vec<(String, Arc<Mapping>)>,
    jetstream: Vec<(String, Arc<Mapping>)>,
}

/// Checks the name of a JetStream domain.
///
/// # Errors
/// Returns the reason if the name is not a single token of a subject.
pub fn check_domain(domain: &str) -> Result<(), String> {
    match is_clean_literal(domain.as_bytes()) && !domain.contains('.') {
        true => Ok(()),
        false => Err(format!("the domain {domain:?} is not a token of a subject")),
    }
}

fn mapping(source: String, destination: &str) -> Result<(String, Arc<Mapping>), String> {
    let spec = AccountSpec::default().mapping(&source, destination);
    Ok((source, Arc::new(Mapping::new(&spec.mappings[0], None)?)))
}

/// Returns the subjects of JetStream, each with the name of a `domain` and without it.
fn subjects_in(domain: &str) -> impl Iterator<Item = (String, String)> {
    let requests = [
        "INFO",
        "STREAM.>",
        "CONSUMER.>",
        "DIRECT.>",
        "META.>",
        "SERVER.>",
        "ACCOUNT.>",
    ];
    let requests = requests.map(|rest| (JETSTREAM_API, rest));
    let all = requests.into_iter().chain([("", "$KV.>"), ("", "$OBJ.>")]);
    all.map(move |(prefix, rest)| {
        (
            format!("$JS.{domain}.API.{rest}"),
            format!("{prefix}{rest}"),
        )
    })
}

/// Returns the mappings that send the requests of an account to a valid `domain`.
pub(super) fn mappings_to(domain: &str) -> impl Iterator<Item = (String, Arc<Mapping>)> {
    subjects_in(domain).filter_map(|(named, plain)| mapping(plain, &named).ok())
}

impl DomainMappings {
    pub(super) fn new(domain: &str) -> Result<Self, String> {
        check_domain(domain)?;
        let jetstream = subjects_in(domain).map(|(named, plain)| mapping(named, &plain));
        Ok(DomainMappings {
            system: vec![mapping(format!("$JS.{domain}.API.>"), "$JS.API.>")?],
            jetstream: jetstream.collect::<Result<_, _>>()?,
        })
    }

    /// Returns the mappings of the accounts with this role.
    pub(super) fn of(&self, role: Role) -> &[(String, Arc<Mapping>)] {
        match role {
            Role::System => &self.system,
            Role::Plain | Role::Refused => &[],
            Role::JetStream => &self.jetstream,
        }
    }
}
