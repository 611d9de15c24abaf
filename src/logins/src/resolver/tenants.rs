//! The loaded accounts, and the table that the shards get.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::mem;
use std::sync::Arc;

use gnatsd_access::auth::jwt::AccountJwt;
use gnatsd_core::accounts::{AccountSpec, Accounts, Narrowing};
use gnatsd_core::auth::AccountTerms;
use gnatsd_core::quote::Printable;
use gnatsd_core::stream_limits::Quota;

use super::interface::Key;

/// Most accounts without a JWT that stay wanted only because other servers have announced them.
/// Servers repeat the announcement while an account has clients.
const ANNOUNCED_MAX: usize = 4096;

/// An account that is loaded whenever it has a valid JWT.
#[derive(Debug, Default)]
struct Tenant {
    jwt: Option<AccountJwt>,
    /// Whether the account admits nobody and exports nothing. Its streams go on storing.
    is_closed: bool,
    /// Whether the configuration needs the account, or it has been loaded and may have streams.
    is_kept: bool,
    /// Whether the account is in the list of the announced ones.
    is_announced: bool,
    /// The loaded accounts that import from this one.
    importers: HashSet<Key>,
    /// Unix time of its entry in the timers.
    due: i64,
}

/// The result of some changes.
#[derive(Debug)]
pub struct Update {
    /// The loaded accounts.
    pub table: Accounts,
    /// The accounts whose JetStream has changed.
    pub quotas: BTreeMap<Key, Option<Quota>>,
    /// What users lose with new default permissions.
    pub narrowings: Vec<Narrowing>,
    /// A log line for each part of an account that does not work.
    pub warnings: Vec<String>,
}

/// The accounts that are in use or wanted.
#[derive(Debug)]
pub(super) struct Tenants {
    table: Accounts,
    all: HashMap<Key, Tenant>,
    /// Wanted accounts whose JWTs nobody has looked for yet.
    unsought: Vec<Key>,
    /// The accounts that other servers have announced last, oldest first.
    announced: VecDeque<Key>,
    /// Accounts that must be compiled again.
    changed: BTreeSet<Key>,
    /// Changed accounts that have a new JWT.
    replaced: HashSet<Key>,
    /// Accounts with an import that is off because of the imports of others, as in a cycle.
    entangled: HashSet<Key>,
    quotas: BTreeMap<Key, Option<Quota>>,
    /// Unix times at which an account expires, or one of its activation tokens begins or ends.
    timers: BTreeSet<(i64, Key)>,
}

impl Tenants {
    pub(super) fn new(table: Accounts) -> Self {
        Tenants {
            table,
            all: HashMap::new(),
            unsought: Vec::new(),
            announced: VecDeque::new(),
            changed: BTreeSet::new(),
            replaced: HashSet::new(),
            entangled: HashSet::new(),
            quotas: BTreeMap::new(),
            timers: BTreeSet::new(),
        }
    }

    /// Returns the JWT of an account that is open.
    pub(super) fn jwt(&self, key: &str) -> Option<&AccountJwt> {
        self.all.get(key).filter(|it| !it.is_closed)?.jwt.as_ref()
    }

    pub(super) fn terms(&self, key: &str) -> Option<&Arc<AccountTerms>> {
        self.jwt(key).map(AccountJwt::terms)
    }

    /// Returns the key of an account for the log, with the name in its last JWT.
    pub(super) fn shown(&self, key: &str) -> String {
        let name = self
            .all
            .get(key)
            .and_then(|it| it.jwt.as_ref())
            .map_or("", |it| &it.terms().label.name);
        match name {
            "" => key.to_owned(),
            name => format!("{key} ({:?})", format!("{name:.64}")),
        }
    }

    fn is_system(&self, key: &str) -> bool {
        self.table.system().is_some_and(|it| **it.name() == *key)
    }

    pub(super) fn is_wanted(&self, key: &str) -> bool {
        self.all.contains_key(key)
    }

    /// Marks the wanted accounts without a JWT as [unsought](Self::pop_unsought) again.
    pub(super) fn seek_missing(&mut self) {
        self.unsought = self
            .all
            .keys()
            .filter(|it| self.lacks_jwt(it))
            .cloned()
            .collect();
    }

    /// Returns whether an account has no valid JWT of the operator.
    pub(super) fn lacks_jwt(&self, key: &str) -> bool {
        self.jwt(key).is_none_or(AccountJwt::is_stand_in)
    }

    /// Records that an account must be loaded as soon as it has a JWT.
    pub(super) fn want(&mut self, key: &Key) {
        self.seek(key).is_kept = true;
    }

    /// Works like [`want`](Self::want) until many other accounts have been announced.
    pub(super) fn announce(&mut self, key: &Key) {
        if !mem::replace(&mut self.seek(key).is_announced, true) {
            self.announced.push_back(Arc::clone(key));
        }
        if self.announced.len() > ANNOUNCED_MAX
            && let Some(oldest) = self.announced.pop_front()
        {
            self.entry(&oldest).is_announced = false;
            self.forget_if_unwanted(&oldest);
        }
    }

    fn seek(&mut self, key: &Key) -> &mut Tenant {
        if self.is_wanted(key) && self.lacks_jwt(key) {
            self.unsought.push(Arc::clone(key));
        }
        self.entry(key)
    }

    fn forget_if_unwanted(&mut self, key: &str) {
        if self
            .all
            .get(key)
            .is_some_and(|it| !it.is_kept && !it.is_announced && it.importers.is_empty())
        {
            self.all.remove(key);
        }
    }

    fn entry(&mut self, key: &Key) -> &mut Tenant {
        self.all.entry(Arc::clone(key)).or_insert_with(|| {
            self.unsought.push(Arc::clone(key));
            Tenant::default()
        })
    }

    /// Removes and returns an account that has become wanted.
    pub(super) fn pop_unsought(&mut self) -> Option<Key> {
        self.unsought.pop()
    }

    /// Applies a JWT that has not expired.
    pub(super) fn load(&mut self, jwt: AccountJwt) {
        let key = Arc::clone(jwt.key());
        self.all.entry(Arc::clone(&key)).or_default().is_kept = true;
        if jwt.is_stand_in() || self.terms(&key).is_none_or(|it| it.jwt != jwt.terms().jwt) {
            self.replace(&key, Some(jwt));
        }
    }

    /// Ends the clients and the exports of an account, until it gets a valid JWT.
    pub(super) fn close(&mut self, key: &Key) {
        if let Some(tenant) = self
            .all
            .get_mut(key)
            .filter(|it| it.jwt.is_some() && !it.is_closed)
        {
            tenant.is_closed = true;
            self.changed
                .extend(tenant.importers.iter().chain([key]).cloned());
        }
    }

    /// Unloads an account, which stays wanted.
    pub(super) fn remove(&mut self, key: &Key) {
        self.replace(key, None);
    }

    fn replace(&mut self, key: &Key, new: Option<AccountJwt>) {
        let Some(tenant) = self.all.get_mut(key).filter(|it| it.is_kept) else {
            return;
        };
        let (old, was_closed) = (tenant.jwt.take(), mem::take(&mut tenant.is_closed));
        let both = old.as_ref().zip(new.as_ref());
        if was_closed || both.is_none_or(|(old, new)| !old.has_same_exports(new)) {
            self.changed.extend(tenant.importers.iter().cloned());
        }
        if old.is_some() && !tenant.importers.is_empty() {
            self.changed.extend(self.entangled.iter().cloned());
        }
        let quota = new.as_ref().and_then(AccountJwt::quota);
        if old.as_ref().and_then(AccountJwt::quota) != quota && !self.is_system(key) {
            self.quotas.insert(Arc::clone(key), quota.cloned());
        }
        for exporter in old.iter().flat_map(AccountJwt::exporters) {
            self.entry(exporter).importers.remove(key);
        }
        for exporter in new.iter().flat_map(AccountJwt::exporters) {
            self.entry(exporter).importers.insert(Arc::clone(key));
        }
        self.entry(key).jwt = new;
        for exporter in old.iter().flat_map(AccountJwt::exporters) {
            self.forget_if_unwanted(exporter);
        }
        self.replaced.insert(Arc::clone(key));
        self.changed.insert(Arc::clone(key));
    }

    /// Takes the settings of the server from the table of a reload.
    pub(super) fn adopt_settings(&mut self, settings: &Accounts) {
        if self.table.adopt_settings(settings) {
            self.changed.extend(
                self.all
                    .iter()
                    .filter(|it| it.1.is_kept)
                    .map(|it| Arc::clone(it.0)),
            );
        }
    }

    /// Returns the Unix time at which [`expire`](Self::expire) has work.
    pub(super) fn next_timer(&self) -> Option<i64> {
        self.timers.first().map(|it| it.0)
    }

    /// Applies the passing of time. Returns the accounts that have expired.
    pub(super) fn expire(&mut self, now: i64) -> Vec<Key> {
        let mut expired = Vec::new();
        while self.next_timer().is_some_and(|due| due <= now)
            && let Some((_, key)) = self.timers.pop_first()
        {
            if self.terms(&key).is_some_and(|it| it.expires <= now) {
                self.close(&key);
                expired.push(Arc::clone(&key));
            }
            self.changed.insert(key);
        }
        expired
    }

    /// Compiles the accounts that the changes since the last call concern, if there are any.
    pub(super) fn compile(&mut self, now: i64) -> Option<Update> {
        self.changed.first()?;
        let (mut specs, mut warnings) = (Vec::new(), Vec::new());
        for key in &self.replaced {
            let flaws = self.jwt(key).and_then(AccountJwt::flaws);
            warnings
                .extend(flaws.map(|it| format!("Account {} is loaded, but {it}", self.shown(key))));
        }
        let narrowings = self
            .replaced
            .iter()
            .filter_map(|key| self.narrowings(key))
            .flatten()
            .collect();
        let warning =
            |name: String, why: String| format!("An import of account {name} is off: {why}");
        // If a new JWT closes a cycle, its own import must be the one that is off.
        let (mut changed, replaced) = (
            Vec::from_iter(mem::take(&mut self.changed)),
            mem::take(&mut self.replaced),
        );
        changed.sort_by_cached_key(|key| (self.entangled.remove(key), replaced.contains(key)));
        for key in changed {
            self.set_timer(&key, now);
            if let Some(jwt) = &self.all[&key].jwt {
                let (mut spec, denials) = jwt.spec(|exporter| self.jwt(exporter), now);
                spec.terms = self.terms(&key).cloned();
                warnings.extend(
                    denials
                        .iter()
                        .map(|it| warning(self.shown(&key), it.to_string())),
                );
                specs.push(spec);
            } else if self.is_system(&key) {
                // The server itself stays in this account.
                specs.push(AccountSpec::named(&key));
            } else {
                self.table.remove(&key);
            }
        }
        for error in self.table.update(specs) {
            self.entangled.insert(Arc::clone(&error.account));
            warnings.push(warning(
                self.shown(&error.account),
                Printable(error.reason.as_bytes()).to_string(),
            ));
        }
        Some(Update {
            table: self.table.clone(),
            narrowings,
            quotas: mem::take(&mut self.quotas),
            warnings,
        })
    }

    /// Compares the default permissions in the new JWT of an account with those in the table.
    fn narrowings(&self, key: &str) -> Option<Vec<Narrowing>> {
        let old = self.table.named(key.as_bytes())?;
        let new = self.terms(key)?.default_permissions.as_ref()?;
        Some(Narrowing::all(
            &self.table,
            old,
            old.terms()?.default_permissions.as_ref(),
            new,
        ))
    }

    fn set_timer(&mut self, key: &Key, now: i64) {
        let of_tokens = self
            .entry(key)
            .jwt
            .as_ref()
            .and_then(|it| it.next_change(now));
        let times = [of_tokens, self.terms(key).map(|it| it.expires)];
        let due = times.into_iter().flatten().min().unwrap_or(i64::MAX);
        let old = mem::replace(&mut self.entry(key).due, due);
        self.timers.remove(&(old, Arc::clone(key)));
        self.timers
            .extend((due != i64::MAX).then(|| (due, Arc::clone(key))));
    }
}
