//! Compilation of the descriptions of accounts, with all checks.

use std::collections::HashSet;
use std::sync::Arc;

use super::account::Account;
use super::built_in::{DomainMappings, Role};
use super::chains::{Chains, Link};
use super::error::{AccountError, Part};
use super::exports::{self, Exports};
use super::id::{AccountId, DEFAULT_ACCOUNT, DEFAULT_SYSTEM_ACCOUNT, Names};
use super::import::{ServiceImport, StreamImport};
use super::index::PatternIndex;
use super::mapping::Mapping;
use super::pattern::{is_clean, is_clean_literal};
use super::spec::{AccountSpec, AccountsSpec, ImportSpec, Kind};

/// Name that stands for all accounts in requests such as `$SYS.REQ.ACCOUNT.PING.STATZ`. The
/// built-in requests of an account with this name would be answered for all accounts.
const ALL_ACCOUNTS: &str = "PING";

/// Compiled parts of one account. An import comes with its index in the description.
#[derive(Default)]
struct Parts {
    streams: Vec<(usize, StreamImport)>,
    services: Vec<(usize, ServiceImport)>,
    mappings: Vec<(String, Arc<Mapping>)>,
}

/// State of one compilation.
struct Compiler<'a> {
    names: &'a Names,
    /// Descriptions by account number. `None` is an account that no longer exists.
    specs: &'a [Option<AccountSpec>],
    exports: Vec<Exports<'a>>,
    errors: &'a mut Vec<AccountError>,
}

/// Returns the accounts by their numbers, and adds new names to `names`.
pub(super) fn compile(
    mut spec: AccountsSpec,
    names: &mut Names,
) -> Result<Vec<Option<Arc<Account>>>, Vec<AccountError>> {
    let mut errors = Vec::new();
    let specs = number(&mut spec, names, &mut errors);
    let domain = spec.jetstream_domain.as_deref().map(DomainMappings::new);
    let domain = domain.transpose().unwrap_or_else(|reason| {
        errors.push(error(&"".into(), Part::Domain, reason));
        None
    });
    let parts = Compiler::new(names, &specs, &mut errors).run(spec.cluster.as_deref());
    if !errors.is_empty() {
        return Err(errors);
    }
    let services = parts.iter().flat_map(|parts| &parts.services);
    let exporters: HashSet<_> = services.map(|(_, import)| import.exporter).collect();
    // As in nats-server, `$G` has JetStream only if there is no other account for clients.
    let has_jetstream = spec.cluster.is_some() || spec.stores_streams;
    let default_has_jetstream = has_jetstream && specs.iter().flatten().count() == 2;
    let build = |id: AccountId, account: AccountSpec, parts: Parts| {
        let role = match &spec.system {
            Some(system) if *system == account.name => Role::System,
            Some(_) if account.uses_jetstream => Role::JetStream,
            Some(_) if id == AccountId::DEFAULT && default_has_jetstream => Role::JetStream,
            Some(_) if spec.stores_streams => Role::Refused,
            _ => Role::Plain,
        };
        let of_domain = domain.iter().flat_map(|domain| domain.of(role)).cloned();
        let has_services = exporters.contains(&id) || !parts.services.is_empty();
        let measures_latency = parts.services.iter().any(|(_, it)| it.latency.is_some());
        let services = parts.services.into_iter().map(|(_, import)| import);
        Arc::new(Account {
            id,
            spec: account,
            seats: names.seats(id).clone(),
            role,
            answers_imports: role == Role::System || has_services,
            measures_latency,
            streams: parts.streams.into_iter().map(|s| Arc::new(s.1)).collect(),
            services: PatternIndex::new(services.map(|i| (i.local().to_vec(), Arc::new(i)))),
            mappings: PatternIndex::new(parts.mappings.into_iter().chain(of_domain)),
        })
    };
    let numbered = (0..).map(AccountId).zip(specs).zip(parts);
    let accounts = numbered.map(|((id, spec), parts)| Some(build(id, spec?, parts)));
    Ok(accounts.collect())
}

/// Moves the configured accounts out of `spec`, adds the built-in ones, and sorts them by their
/// `AccountId`.
fn number(
    spec: &mut AccountsSpec,
    names: &mut Names,
    errors: &mut Vec<AccountError>,
) -> Vec<Option<AccountSpec>> {
    let mut accounts = std::mem::take(&mut spec.accounts);
    let is_missing = |name: &str| accounts.iter().all(|account| *account.name != *name);
    let mut implied = Vec::from_iter(is_missing(DEFAULT_ACCOUNT).then_some(DEFAULT_ACCOUNT));
    if let Some(system) = &spec.system {
        let mut refuse = |why: &str| {
            let reason = format!("the system account {system:?} {why}");
            errors.push(error(system, Part::System, reason));
        };
        match &**system {
            DEFAULT_ACCOUNT => refuse("is the account of ordinary clients"),
            name if !is_missing(name) => {}
            DEFAULT_SYSTEM_ACCOUNT => implied.push(DEFAULT_SYSTEM_ACCOUNT),
            _ => refuse("is not defined"),
        }
    }
    accounts.extend(implied.into_iter().map(AccountSpec::named));
    let ids: Vec<_> = accounts.iter().map(|a| names.add(&a.name)).collect();
    let mut specs = vec![None; names.len()];
    for (id, account) in ids.into_iter().zip(accounts) {
        let name = account.name.clone();
        let mistake = if specs[id.index()].replace(account).is_some() {
            "is defined twice"
        } else if !is_clean_literal(name.as_bytes()) {
            "needs a name that is a subject without blanks and wildcards"
        } else if *name == *ALL_ACCOUNTS {
            "has a name that system requests use for all accounts"
        } else {
            continue;
        };
        let reason = format!("account {name:?} {mistake}");
        errors.push(error(&name, Part::Name, reason));
    }
    specs
}

impl<'a> Compiler<'a> {
    fn new(
        names: &'a Names,
        specs: &'a [Option<AccountSpec>],
        errors: &'a mut Vec<AccountError>,
    ) -> Self {
        let lists = specs.iter().map(|s| s.as_ref().map(|s| &*s.exports));
        Compiler {
            names,
            specs,
            exports: lists.map(|l| Exports::new(l.unwrap_or_default())).collect(),
            errors,
        }
    }

    fn run(mut self, cluster: Option<&str>) -> Vec<Parts> {
        let specs = self.specs.iter();
        let parts: Vec<Parts> = specs
            .map(|spec| spec.as_ref().map(|spec| self.account(spec, cluster)))
            .map(Option::unwrap_or_default)
            .collect();
        self.check_chains(&parts, |parts| &parts.streams);
        self.check_chains(&parts, |parts| &parts.services);
        parts
    }

    fn id_of(&self, name: &str) -> Option<AccountId> {
        let id = self.names.id(name.as_bytes());
        id.filter(|id| self.specs[id.index()].is_some())
    }

    fn account(&mut self, spec: &AccountSpec, cluster: Option<&str>) -> Parts {
        let mut parts = Parts::default();
        for (index, export) in spec.exports.iter().enumerate() {
            if let Err(reason) = exports::check(export, |name| self.id_of(name).is_some()) {
                let (kind, subject) = (export.kind, &export.subject);
                let reason = format!("Error adding {kind} export {subject:?}: {reason}");
                (self.errors).push(error(&spec.name, Part::Export(index), reason));
            }
        }
        let mut seen = HashSet::new();
        for index in 0..spec.imports.len() {
            if let Err(reason) = self.import(spec, index, &mut seen, &mut parts) {
                self.errors.push(import_error(spec, index, &reason));
            }
        }
        let mut sources = HashSet::new();
        for (index, mapping) in spec.mappings.iter().enumerate() {
            let source = &mapping.source;
            let compiled = match sources.insert(source) {
                true => Mapping::new(mapping, cluster),
                false => Err("the source has another mapping".into()),
            };
            match compiled {
                Ok(compiled) => parts.mappings.push((source.clone(), Arc::new(compiled))),
                Err(reason) => {
                    let reason = format!("Error adding mapping for {source:?}: {reason}");
                    (self.errors).push(error(&spec.name, Part::Mapping(index), reason));
                }
            }
        }
        parts
    }

    /// Adds an import to `parts`. `seen` identifies the earlier imports of the account.
    fn import(
        &self,
        importer: &AccountSpec,
        index: usize,
        seen: &mut HashSet<(Kind, AccountId, Vec<u8>)>,
        parts: &mut Parts,
    ) -> Result<(), String> {
        let spec = &importer.imports[index];
        let ImportSpec { account, kind, .. } = spec;
        if !is_clean(spec.subject.as_bytes()) {
            return Err("invalid subject".into());
        }
        let exporter = self.id_of(account);
        let exporter = exporter.ok_or_else(|| format!("account {account:?} is not defined"))?;
        let export = self.exports[exporter.index()].find(&importer.name, spec);
        let export = export.map_err(|why| format!("{kind} import not authorized: {why}"))?;
        let mut check_is_new = |subject: &[u8]| match seen.insert((*kind, exporter, subject.into()))
        {
            true => Ok(()),
            false => Err(format!("{kind} import already exists")),
        };
        match kind {
            Kind::Stream => {
                let import = StreamImport::new(spec, exporter)?;
                check_is_new(spec.subject.as_bytes())?;
                parts.streams.push((index, import));
            }
            Kind::Service => {
                let import = ServiceImport::new(spec, exporter, export)?;
                check_is_new(import.local_pattern())?;
                parts.services.push((index, import));
            }
        }
        Ok(())
    }

    /// Reports the first import of one kind that begins a cycle or too long a chain.
    fn check_chains<L: Link>(&mut self, parts: &[Parts], of: impl Fn(&Parts) -> &[(usize, L)]) {
        let index = |(id, parts)| {
            let links = of(parts).iter().filter(|(_, link)| link.is_link(id));
            PatternIndex::new(links.map(|(_, link)| (link.local(), link)))
        };
        let imports: Vec<_> = (0..).map(AccountId).zip(parts).map(index).collect();
        let mut chains = Chains::new(&imports);
        for (spec, parts) in self.specs.iter().zip(parts) {
            for (index, import) in of(parts) {
                if let (Err(reason), Some(spec)) = (chains.check(import), spec) {
                    return self.errors.push(import_error(spec, *index, &reason));
                }
            }
        }
    }
}

fn import_error(importer: &AccountSpec, index: usize, reason: &str) -> AccountError {
    let ImportSpec { kind, subject, .. } = &importer.imports[index];
    let reason = format!("Error adding {kind} import {subject:?}: {reason}");
    error(&importer.name, Part::Import(index), reason)
}

fn error(account: &Arc<str>, part: Part, reason: String) -> AccountError {
    AccountError {
        account: account.clone(),
        part,
        reason,
    }
}
