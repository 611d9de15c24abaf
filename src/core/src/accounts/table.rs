//! Table of all compiled accounts.

use std::sync::Arc;

use super::account::Account;
use super::built_in::{BuiltInImports, Role};
use super::compile::{Settings, compile, update};
use super::error::AccountError;
use super::id::{AccountId, DEFAULT_ACCOUNT, DEFAULT_SYSTEM_ACCOUNT, Names};
use super::import::ServiceImport;
use super::slots::Slots;
use super::spec::{AccountSpec, AccountsSpec};
use crate::rng::Rng;

/// Table of the accounts of a server. Its copies share most of their memory.
///
/// The default has only `$G`, and no system account.
#[derive(Clone, Debug)]
pub struct Accounts {
    by_id: Slots,
    settings: Arc<Settings>,
    names: Names,
    system: Option<(AccountId, BuiltInImports)>,
    is_configured: bool,
    reply_prefix: [u8; 11],
}

impl Default for Accounts {
    fn default() -> Self {
        Self::with_seed(0)
    }
}

impl Accounts {
    /// Returns whether the server has a JetStream domain.
    pub(crate) fn has_domain(&self) -> bool {
        self.settings.spec.jetstream_domain.is_some()
    }

    /// Returns a table with only `$G`. `seed` determines the [reply prefix](Self::reply_prefix), so
    /// it must differ between the members of a cluster.
    pub fn with_seed(seed: u64) -> Self {
        const DIGITS: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
        let (mut rng, mut reply_prefix) = (Rng::new(seed), *b"_R_.000000.");
        reply_prefix[4..10].fill_with(|| DIGITS[rng.below(DIGITS.len())]);
        Self::build(AccountsSpec::default(), Names::new(), reply_prefix)
            .expect("an empty description has no mistakes")
    }

    /// Checks and compiles a description. The result keeps the numbers, the [`Seats`](super::Seats)
    /// and the reply prefix of `previous`.
    ///
    /// # Errors
    ///
    /// Returns all mistakes in the description, but only the first cycle of each kind of import.
    pub fn compile(spec: AccountsSpec, previous: &Accounts) -> Result<Self, Vec<AccountError>> {
        Self::build(spec, previous.names.clone(), previous.reply_prefix)
    }

    fn build(
        spec: AccountsSpec,
        mut names: Names,
        reply_prefix: [u8; 11],
    ) -> Result<Self, Vec<AccountError>> {
        let is_configured =
            spec.has_resolver || spec.accounts.iter().any(|a| *a.name != *DEFAULT_ACCOUNT);
        let (by_id, settings) = compile(spec, &mut names)?;
        let spec = &settings.spec;
        let system = spec
            .system
            .as_ref()
            .and_then(|name| names.id(name.as_bytes()));
        Ok(Accounts {
            by_id,
            names,
            system: system.map(|id| (id, BuiltInImports::new(id, spec.is_system_hidden))),
            is_configured,
            settings: Arc::new(settings),
            reply_prefix,
        })
    }

    /// Adds or replaces accounts that have passed [`check_account`](super::check_account). If the
    /// exports of an account have changed, or it is new or removed, `specs` must include its
    /// importers. No name may occur twice. In a cycle, the import of the last account is off.
    ///
    /// An import with a mistake is off, and the rest of its account works. Returns these mistakes.
    pub fn update(&mut self, specs: Vec<AccountSpec>) -> Vec<AccountError> {
        update(specs, &self.settings, &mut self.names, &mut self.by_id)
    }

    /// Removes an account. Its name keeps its number.
    pub fn remove(&mut self, name: &str) {
        if let Some(id) = self.names.id(name.as_bytes()) {
            self.by_id.set(id, None);
        }
    }

    /// Takes the settings of the server from a table with the same system account. Returns whether
    /// they have changed, so that all accounts need an [update](Self::update).
    pub fn adopt_settings(&mut self, other: &Accounts) -> bool {
        std::mem::replace(&mut self.settings, Arc::clone(&other.settings)).spec
            != other.settings.spec
    }

    /// Returns the sorted numbers of the accounts that were added, replaced or removed since `old`.
    pub fn changed_since(&self, old: &Accounts) -> Vec<AccountId> {
        self.by_id.differences(&old.by_id)
    }

    /// Returns whether an account may have connections. An expired one stays only for its streams.
    pub fn is_open(&self, account: &Account) -> bool {
        !self.has_resolver()
            || account.terms().is_some()
            || matches!(&**account.name(), DEFAULT_ACCOUNT | DEFAULT_SYSTEM_ACCOUNT)
    }

    /// Returns whether a resolver updates the accounts. A new table then reaches the shards without
    /// any other change of their options.
    pub fn has_resolver(&self) -> bool {
        self.settings.spec.has_resolver
    }

    /// Returns the account with a number, unless a reload has removed it.
    #[inline]
    pub fn get(&self, id: AccountId) -> Option<&Arc<Account>> {
        self.by_id.get(id)
    }

    /// Returns the account with a name.
    pub fn named(&self, name: &[u8]) -> Option<&Arc<Account>> {
        self.get(self.names.id(name)?)
    }

    /// Returns how pages and the log [show](crate::auth::Label::shown) an account, which may have
    /// been removed.
    pub fn shown(&self, name: &str) -> String {
        let terms = self.named(name.as_bytes()).and_then(|it| it.terms());
        terms.map_or_else(|| name.to_owned(), |it| it.label.shown(name))
    }

    /// Returns the [name for people](Account::name_tag) of an account, which may have been removed.
    pub fn name_tag<'a>(&'a self, name: &'a str) -> &'a str {
        self.named(name.as_bytes()).map_or(name, |it| it.name_tag())
    }

    /// Returns the system account.
    pub fn system(&self) -> Option<&Arc<Account>> {
        self.get(self.system.as_ref()?.0)
    }

    /// Returns whether there is a system account that answers requests and publishes events.
    pub fn has_system_services(&self) -> bool {
        (self.system.as_ref()).is_some_and(|(_, imports)| !imports.is_system_hidden())
    }

    /// Returns all accounts in the order of their numbers.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.by_id.iter()
    }

    /// Returns whether the configuration has a resolver, or lists an account other than `$G`.
    pub fn is_configured(&self) -> bool {
        self.is_configured
    }

    /// Returns the start of the reply subjects of imported requests, such as `_R_.y3uaSt.`. It is
    /// the same for the life of the process.
    pub fn reply_prefix(&self) -> &[u8] {
        &self.reply_prefix
    }

    /// Returns the configured and built-in service imports of an account that take a request. The
    /// search does not allocate.
    pub fn services<'a, 's>(
        &'a self,
        account: &'a Account,
        subject: &'s [u8],
    ) -> impl Iterator<Item = &'a Arc<ServiceImport>> + use<'a, 's> {
        let system = self.system.as_ref().filter(|_| subject.starts_with(b"$"));
        let built_in = system.and_then(|(_, imports)| imports.find(account.role, subject));
        // The error for an unknown call or an account without JetStream must not precede the answer
        // of an exporter.
        // With an import of INFO, libraries expect no responder for calls without an import.
        let imports = |subject: &[u8]| account.services.matching(subject).next().is_some();
        let built_in = built_in.filter(|_| {
            if account.role == Role::Refused && subject.starts_with(b"$JS.") {
                return !(imports(subject) || imports(b"$JS.API.INFO"));
            }
            let call = subject.strip_prefix(b"$JS.API.");
            !(call.is_some_and(crate::subject::is_beside_calls) && imports(subject))
        });
        account.services.matching(subject).chain(built_in)
    }

    /// Returns whether `importer` still has an import of an earlier table. Its options for
    /// responses may have changed.
    #[cold]
    pub(crate) fn still_imports(&self, importer: AccountId, import: &ServiceImport) -> bool {
        let account = self.get(importer).into_iter();
        let present = account.flat_map(|it| it.services.matching(import.local_pattern()));
        import.is_among(present.map(|it| &**it))
    }

    /// Returns the import that takes the place of the delivery if a client of the system account
    /// publishes to the API of this server's streams. Such a client could otherwise name any
    /// account in `Nats-Request-Info`.
    #[inline]
    pub fn api_of_system(&self, account: &Account, subject: &[u8]) -> Option<&Arc<ServiceImport>> {
        let is_concerned = account.role == Role::System && self.settings.spec.stores_streams;
        self.system
            .as_ref()
            .filter(|_| is_concerned)?
            .1
            .find_api(subject)
    }

    /// Returns the service imports that an account has from the system account without
    /// configuration.
    pub fn built_in_services(&self, account: &Account) -> &[Arc<ServiceImport>] {
        let system = self.system.as_ref();
        system.map_or(&[], |(_, imports)| imports.of(account.role))
    }
}
