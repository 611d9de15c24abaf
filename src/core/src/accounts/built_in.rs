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
#[derive(Debug)]
pub(super) struct BuiltInImports([Arc<ServiceImport>; 5]);

impl BuiltInImports {
    pub(super) fn new(system: AccountId) -> Self {
        let import = |local, target| ServiceImport::built_in(system, local, target);
        let ping = |local, request| {
            import(local, Target::AroundName("$SYS.REQ.ACCOUNT.", request)).answered_by_all()
        };
        let user = Target::AroundName("$SYS.REQ.USER.", ".INFO");
        let imports = [
            import("$SYS.REQ.USER.INFO", user),
            ping("$SYS.REQ.ACCOUNT.PING.CONNZ", ".CONNZ"),
            ping("$SYS.REQ.SERVER.PING.CONNZ", ".CONNZ"),
            ping("$SYS.REQ.ACCOUNT.PING.STATZ", ".STATZ"),
            import("$JS.API.>", Target::Renamed(Transform::identity())),
        ];
        Self(imports.map(Arc::new))
    }

    /// Returns the imports of the accounts with this role.
    pub(super) fn of(&self, role: Role) -> &[Arc<ServiceImport>] {
        match role {
            Role::System => &self.0[..1],
            Role::Plain => &self.0[..4],
            Role::Refused | Role::JetStream => &self.0,
        }
    }

    /// Returns the import that takes a request.
    pub(super) fn find(&self, role: Role, subject: &[u8]) -> Option<&Arc<ServiceImport>> {
        let Some(request) = subject.strip_prefix(JETSTREAM_API.as_bytes()) else {
            return self.of(role).iter().find(|i| i.local_pattern() == subject);
        };
        let is_exempt = NOT_IMPORTED.iter().any(|start| request.starts_with(start));
        self.of(role).get(4).filter(|_| !is_exempt)
    }

    /// Returns the import of the JetStream API if `subject` belongs to that, without exceptions.
    pub(super) fn find_api(&self, subject: &[u8]) -> Option<&Arc<ServiceImport>> {
        subject
            .starts_with(JETSTREAM_API.as_bytes())
            .then_some(&self.0[4])
    }
}

/// Mappings that remove the JetStream domain from requests, with their sources.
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

impl DomainMappings {
    pub(super) fn new(domain: &str) -> Result<Self, String> {
        check_domain(domain)?;
        let mapping = |prefix: &str, rest: &str| {
            let source = format!("$JS.{domain}.API.{rest}");
            let spec = AccountSpec::default().mapping(&source, &format!("{prefix}{rest}"));
            Ok((source, Arc::new(Mapping::new(&spec.mappings[0], None)?)))
        };
        let requests = [
            "INFO",
            "STREAM.>",
            "CONSUMER.>",
            "DIRECT.>",
            "META.>",
            "SERVER.>",
            "ACCOUNT.>",
        ];
        let requests = requests.map(|rest| mapping(JETSTREAM_API, rest));
        let stores = ["$KV.>", "$OBJ.>"].map(|rest| mapping("", rest));
        let jetstream: Result<_, String> = requests.into_iter().chain(stores).collect();
        Ok(DomainMappings {
            system: vec![mapping(JETSTREAM_API, ">")?],
            jetstream: jetstream?,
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
