//! The loaded accounts, and the table that the shards get. This file does no input or output.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem;
use std::sync::Arc;

use gnatsd_access::auth::jwt::AccountJwt;
use gnatsd_core::accounts::{AccountSpec, Accounts};
use gnatsd_core::auth::AccountTerms;
use gnatsd_core::quote::Printable;
use gnatsd_streams::interface::Quota;

/// Public key of an account.
type Key = Arc<str>;

/// An account that is loaded whenever it has a valid JWT.
#[derive(Debug, Default)]
struct Tenant {
    jwt: Option<AccountJwt>,
    /// Whether the account admits nobody and exports nothing. Its streams go on storing.
    is_closed: bool,
    /// The loaded accounts that import from this one.
    importers: HashSet<Key>,
    /// Unix time of its entry in the timers.
    due: i64,
}

/// The result of some changes.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) table: Accounts,
    /// The accounts whose JetStream has changed.
    pub(super) quotas: BTreeMap<Key, Option<Quota>>,
    /// A log line for each part of an account that does not work.
    pub(super) warnings: Vec<String>,
}

/// The accounts that are in use or wanted.
#[derive(Debug)]
pub(super) struct Tenants {
    table: Accounts,
    all: HashMap<Key, Tenant>,
    /// Wanted accounts whose JWTs nobody has looked for yet.
    unsought: Vec<Key>,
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

    pub(super) fn is_system(&self, key: &str) -> bool {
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
            .filter(|it| self.jwt(it).is_none())
            .cloned()
            .collect();
    }

    /// Records that an account must be loaded as soon as it has a JWT.
    pub(super) fn want(&mut self, key: &Key) {
        if self.is_wanted(key) && self.jwt(key).is_none() {
            self.unsought.push(Arc::clone(key));
        }
        self.entry(key);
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

    /// Applies the JWT of an account that is needed now.
    pub(super) fn load(&mut self, jwt: AccountJwt, now: i64) {
        self.all.entry(Arc::clone(jwt.key())).or_default();
        self.update(jwt, now);
    }

    /// Applies a JWT, if its account is wanted.
    pub(super) fn update(&mut self, jwt: AccountJwt, now: i64) {
        let key = Arc::clone(jwt.key());
        if jwt.terms().expires <= now {
            self.close(&key);
        } else if self.terms(&key).is_none_or(|it| it.jwt != jwt.terms().jwt) {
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
        let Some(tenant) = self.all.get_mut(key) else {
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
        self.replaced.insert(Arc::clone(key));
        self.changed.insert(Arc::clone(key));
    }

    /// Takes the settings of the server from the table of a reload.
    pub(super) fn adopt_settings(&mut self, settings: &Accounts) {
        if self.table.adopt_settings(settings) {
            self.changed.extend(self.all.keys().cloned());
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
            warnings.extend(flaws.map(|it| format!("Account {key} is loaded, but {it}")));
        }
        let warning = |key: &str, why: String| format!("An import of account {key} is off: {why}");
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
                warnings.extend(denials.iter().map(|it| warning(&key, it.to_string())));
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
                &error.account,
                Printable(error.reason.as_bytes()).to_string(),
            ));
        }
        Some(Update {
            table: self.table.clone(),
            quotas: mem::take(&mut self.quotas),
            warnings,
        })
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
