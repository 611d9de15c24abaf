//! Compilation of the descriptions of accounts, with all checks.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use super::account::Account;
use super::built_in::{DomainMappings, Role, mappings_to};
use super::chains::{Chains, Link};
use super::error::{AccountError, Part};
use super::exports::{self, Exports};
use super::id::{AccountId, DEFAULT_ACCOUNT, DEFAULT_SYSTEM_ACCOUNT, Names};
use super::import::{ServiceImport, StreamImport};
use super::index::PatternIndex;
use super::mapping::Mapping;
use super::pattern::{is_clean, is_clean_literal};
use super::slots::Slots;
use super::spec::{AccountSpec, AccountsSpec, ImportSpec, Kind};

/// Name that stands for all accounts in requests such as `$SYS.REQ.ACCOUNT.PING.STATZ`. The
/// built-in requests of an account with this name would be answered for all accounts.
const ALL_ACCOUNTS: &str = "PING";

/// Most steps of the search for cycles in the imports of one account from a resolver.
const CHAIN_STEPS_MAX: usize = 1 << 18;

/// The settings of the server that all accounts depend on.
#[derive(Debug)]
pub(super) struct Settings {
    /// The description without its accounts.
    pub(super) spec: AccountsSpec,
    domain: Option<DomainMappings>,
    default_has_jetstream: bool,
}

/// Compiled imports of one kind, each with its index in the description.
type Numbered<L> = Vec<(usize, Arc<L>)>;

/// Compiled parts of one account.
#[derive(Default)]
struct Parts {
    streams: Numbered<StreamImport>,
    services: Numbered<ServiceImport>,
    mappings: Vec<(String, Arc<Mapping>)>,
}

/// State of one compilation.
struct Compiler<'a> {
    settings: &'a Settings,
    names: &'a mut Names,
    /// The accounts that are finished.
    slots: &'a mut Slots,
    /// The exports of the accounts that are not finished.
    exports: HashMap<AccountId, Exports>,
    errors: Vec<AccountError>,
}

/// Compiles all accounts of a configuration, and adds new names to `names`.
pub(super) fn compile(
    mut spec: AccountsSpec,
    names: &mut Names,
) -> Result<(Slots, Settings), Vec<AccountError>> {
    let mut errors = Vec::new();
    let specs = number(&mut spec, names, &mut errors);
    let domain = spec.jetstream_domain.as_deref().map(DomainMappings::new);
    let domain = domain.transpose().unwrap_or_else(|reason| {
        errors.push(error(&"".into(), Part::Domain, reason));
        None
    });
    let has_jetstream = spec.cluster.is_some() || spec.stores_streams;
    let settings = Settings {
        // As in nats-server, `$G` has JetStream only if there is no other account for clients.
        default_has_jetstream: has_jetstream && specs.len() == 2 && !spec.has_resolver,
        spec,
        domain,
    };
    let mut slots = Slots::default();
    let mut compiler = Compiler::new(&settings, names, &mut slots, &specs);
    let parts: Vec<_> = specs.values().map(|spec| compiler.parts(spec)).collect();
    errors.append(&mut compiler.errors);
    errors.extend(first_cycle(&specs, &parts, |parts| &parts.streams));
    errors.extend(first_cycle(&specs, &parts, |parts| &parts.services));
    if !errors.is_empty() {
        return Err(errors);
    }
    let services = parts.iter().flat_map(|parts| &parts.services);
    let exporters: HashSet<_> = services.map(|(_, import)| import.exporter).collect();
    for ((id, spec), parts) in specs.into_iter().zip(parts) {
        compiler.finish(spec, parts, exporters.contains(&id));
    }
    Ok((slots, settings))
}

/// Implements [`Accounts::update`](super::Accounts::update).
pub(super) fn update(
    specs: Vec<AccountSpec>,
    settings: &Settings,
    names: &mut Names,
    slots: &mut Slots,
) -> Vec<AccountError> {
    let specs = Vec::from_iter(specs.into_iter().map(|it| (names.add(&it.name).0, it)));
    specs.iter().for_each(|(id, _)| slots.set(*id, None));
    let mut compiler = Compiler::new(
        settings,
        names,
        slots,
        specs.iter().map(|(id, spec)| (id, spec)),
    );
    for (id, mut spec) in specs {
        let first = compiler.errors.len();
        let mut parts = compiler.parts(&spec);
        compiler.break_cycles(id, &spec, &mut parts.services);
        for error in &compiler.errors[first..] {
            if let Part::Import(index) = error.part {
                spec.imports[index].is_off = true;
            }
        }
        // An importer may be loaded later.
        let serves = spec.exports.iter().any(|it| it.kind == Kind::Service);
        compiler.finish(spec, parts, serves);
    }
    compiler.errors
}

/// Returns the mistakes in the parts of an account that do not depend on other accounts.
pub fn check_account(spec: &AccountSpec) -> Vec<AccountError> {
    let mut errors = export_errors(spec, |_| true);
    for (index, import) in spec.imports.iter().enumerate() {
        let checked = match is_clean(import.subject.as_bytes()) {
            true => StreamImport::new(import, AccountId::DEFAULT),
            false => Err("invalid subject".into()),
        };
        errors.extend(checked.err().map(|why| import_error(spec, index, &why)));
    }
    mappings(spec, None, &mut errors);
    errors
}

/// Moves the configured accounts out of `spec`, and adds the built-in ones.
fn number(
    spec: &mut AccountsSpec,
    names: &mut Names,
    errors: &mut Vec<AccountError>,
) -> BTreeMap<AccountId, AccountSpec> {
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
            name if name == DEFAULT_SYSTEM_ACCOUNT || spec.has_resolver => implied.push(name),
            _ => refuse("is not defined"),
        }
    }
    accounts.extend(implied.into_iter().map(AccountSpec::named));
    let mut specs = BTreeMap::new();
    for account in accounts {
        let name = account.name.clone();
        let mistake = if specs.insert(names.add(&name).0, account).is_some() {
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
    fn new<'s>(
        settings: &'a Settings,
        names: &'a mut Names,
        slots: &'a mut Slots,
        specs: impl IntoIterator<Item = (&'s AccountId, &'s AccountSpec)>,
    ) -> Self {
        let exports = specs
            .into_iter()
            .map(|(&id, it)| (id, Exports::new(&it.exports)));
        Compiler {
            settings,
            names,
            slots,
            exports: exports.collect(),
            errors: Vec::new(),
        }
    }

    fn exporter(&self, name: &str) -> Option<(AccountId, &Exports)> {
        let id = self.names.id(name.as_bytes())?;
        let finished = self.slots.get(id).map(|account| &account.exports);
        Some((id, finished.or(self.exports.get(&id))?))
    }

    fn parts(&mut self, spec: &AccountSpec) -> Parts {
        let mut parts = Parts::default();
        let errors = export_errors(spec, |name| self.exporter(name).is_some());
        self.errors.extend(errors);
        let mut seen = HashSet::new();
        for index in (0..spec.imports.len()).filter(|&index| !spec.imports[index].is_off) {
            if let Err(reason) = self.import(spec, index, &mut seen, &mut parts) {
                self.errors.push(import_error(spec, index, &reason));
            }
        }
        let cluster = self.settings.spec.cluster.as_deref();
        parts.mappings = mappings(spec, cluster, &mut self.errors);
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
        let found = self.exporter(account);
        let (exporter, exports) =
            found.ok_or_else(|| format!("account {account:?} is not defined"))?;
        let export = exports.find(&importer.name, spec);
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
                parts.streams.push((index, Arc::new(import)));
            }
            Kind::Service => {
                let import = ServiceImport::new(spec, exporter, export)?;
                check_is_new(import.local_pattern())?;
                parts.services.push((index, Arc::new(import)));
            }
        }
        Ok(())
    }

    /// Removes the service imports that begin a cycle or too long a chain among the finished
    /// accounts. A cycle of streams does no harm, because a message passes only one of its imports.
    fn break_cycles(
        &mut self,
        id: AccountId,
        spec: &AccountSpec,
        services: &mut Numbered<ServiceImport>,
    ) {
        let all = std::mem::take(services);
        let own = links(id, &all);
        let imports = |other| match other == id {
            true => Some(&own),
            false => self.slots.get(other).map(|account| &account.services),
        };
        let mut chains = Chains::new(&imports, CHAIN_STEPS_MAX);
        for (index, import) in &all {
            match chains.check(import) {
                Ok(()) => services.push((*index, Arc::clone(import))),
                Err(reason) => self.errors.push(import_error(spec, *index, &reason)),
            }
        }
    }

    /// Adds an account to the table. It `serves` if others may import its services.
    fn finish(&mut self, spec: AccountSpec, parts: Parts, serves: bool) {
        let (id, seats) = self.names.add(&spec.name);
        let settings = self.settings;
        let role = match &settings.spec.system {
            Some(system) if *system == spec.name => Role::System,
            Some(_) if spec.uses_jetstream => Role::JetStream,
            Some(_) if id == AccountId::DEFAULT && settings.default_has_jetstream => {
                Role::JetStream
            }
            Some(_) if settings.spec.stores_streams => Role::Refused,
            _ => Role::Plain,
        };
        // An account keeps the streams that this server stores for it.
        let is_served =
            role == Role::System || role == Role::JetStream && settings.spec.stores_streams;
        let default_domain = settings.spec.default_domains.get(&spec.name);
        let to_domain = default_domain.filter(|it| !it.is_empty() && !is_served);
        let to_domain = to_domain.into_iter().flat_map(|it| mappings_to(it));
        let of_domain = settings.domain.iter().flat_map(|it| it.of(role)).cloned();
        let account = Account {
            id,
            spec,
            seats,
            role,
            answers_imports: role == Role::System || serves || !parts.services.is_empty(),
            measures_latency: parts.services.iter().any(|(_, it)| it.latency.is_some()),
            exports: self.exports.remove(&id).expect("an unfinished account"),
            streams: parts
                .streams
                .into_iter()
                .map(|(_, import)| import)
                .collect(),
            services: links(id, &parts.services),
            mappings: PatternIndex::new(
                parts.mappings.into_iter().chain(of_domain).chain(to_domain),
            ),
            shares_jetstream: default_domain.is_some_and(String::is_empty),
        };
        self.slots.set(id, Some(account));
    }
}

fn export_errors(spec: &AccountSpec, exists: impl Fn(&str) -> bool) -> Vec<AccountError> {
    let errors = spec
        .exports
        .iter()
        .enumerate()
        .filter_map(|(index, export)| {
            let reason = exports::check(export, &exists).err()?;
            let reason = format!(
                "Error adding {} export {:?}: {reason}",
                export.kind, export.subject
            );
            Some(error(&spec.name, Part::Export(index), reason))
        });
    errors.collect()
}

fn mappings(
    spec: &AccountSpec,
    cluster: Option<&str>,
    errors: &mut Vec<AccountError>,
) -> Vec<(String, Arc<Mapping>)> {
    let mut all = Vec::new();
    let mut sources = HashSet::new();
    for (index, mapping) in spec.mappings.iter().enumerate() {
        let source = &mapping.source;
        let compiled = match sources.insert(source) {
            true => Mapping::new(mapping, cluster),
            false => Err("the source has another mapping".into()),
        };
        match compiled {
            Ok(compiled) => all.push((source.clone(), Arc::new(compiled))),
            Err(reason) => {
                let reason = format!("Error adding mapping for {source:?}: {reason}");
                errors.push(error(&spec.name, Part::Mapping(index), reason));
            }
        }
    }
    all
}

/// Returns the imports of the account `id` that can be part of a chain, by their local subjects.
fn links<L: Link>(id: AccountId, imports: &Numbered<L>) -> PatternIndex<Arc<L>> {
    let links = imports.iter().filter(|(_, link)| link.is_link(id));
    PatternIndex::new(links.map(|(_, link)| (link.local(), Arc::clone(link))))
}

/// Returns the error for the first import of one kind that begins a cycle or too long a chain.
fn first_cycle<L: Link>(
    specs: &BTreeMap<AccountId, AccountSpec>,
    parts: &[Parts],
    of: impl Fn(&Parts) -> &Numbered<L>,
) -> Option<AccountError> {
    let all = specs.keys().zip(parts);
    let all: HashMap<_, _> = all.map(|(&id, it)| (id, links(id, of(it)))).collect();
    let imports = |id| all.get(&id);
    let mut chains = Chains::new(&imports, usize::MAX);
    specs.values().zip(parts).find_map(|(spec, parts)| {
        let mut own = of(parts).iter();
        own.find_map(|(index, it)| Some(import_error(spec, *index, &chains.check(it).err()?)))
    })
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
