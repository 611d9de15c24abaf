//! The loaded accounts, and the table that the shards get. This file does no input or output.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem;
use std::sync::Arc;

use gnatsd_core::accounts::{AccountSpec, Accounts};
use gnatsd_core::auth::AccountTerms;
use gnatsd_core::quote::Printable;
use gnatsd_streams::interface::Quota;

use crate::auth::jwt::AccountJwt;

/// Public key of an account.
type Key = Arc<str>;

/// An account that is loaded whenever it has a valid JWT.
#[derive(Debug, Default)]
struct Tenant {
    jwt: Option<AccountJwt>,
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
    /// A log line for each import that is off.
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
            quotas: BTreeMap::new(),
            timers: BTreeSet::new(),
        }
    }

    fn jwt(&self, key: &str) -> Option<&AccountJwt> {
        self.all.get(key)?.jwt.as_ref()
    }

    pub(super) fn terms(&self, key: &str) -> Option<&Arc<AccountTerms>> {
        self.jwt(key).map(AccountJwt::terms)
    }

    pub(super) fn is_system(&self, key: &str) -> bool {
        self.table.system().is_some_and(|it| **it.name() == *key)
    }

    pub(super) fn wanted(&self) -> Vec<Key> {
        self.all.keys().cloned().collect()
    }

    /// Records that an account must be loaded as soon as it has a JWT.
    pub(super) fn want(&mut self, key: &Key) {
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

    /// Applies a JWT, if its account is wanted.
    pub(super) fn update(&mut self, jwt: AccountJwt, now: i64) {
        let key = Arc::clone(jwt.key());
        self.replace(&key, Some(jwt).filter(|it| now < it.terms().expires));
    }

    /// Unloads an account, which stays wanted.
    pub(super) fn remove(&mut self, key: &Key) {
        self.replace(key, None);
    }

    fn replace(&mut self, key: &Key, new: Option<AccountJwt>) {
        let is_same = self.terms(key).map(|it| &it.jwt) == new.as_ref().map(|it| &it.terms().jwt);
        let Some(tenant) = self.all.get_mut(key).filter(|_| !is_same) else {
            return;
        };
        let old = tenant.jwt.take();
        if old
            .as_ref()
            .zip(new.as_ref())
            .is_none_or(|(old, new)| !old.has_same_exports(new))
        {
            self.changed.extend(tenant.importers.iter().cloned());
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
                self.remove(&key);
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
        let warning = |key: &str, why: String| format!("An import of account {key} is off: {why}");
        for key in mem::take(&mut self.changed) {
            self.set_timer(&key, now);
            if let Some(jwt) = self.jwt(&key) {
                let (spec, denials) = jwt.spec(|exporter| self.jwt(exporter), now);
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
        let next = |jwt: &AccountJwt| {
            jwt.terms()
                .expires
                .min(jwt.next_change(now).unwrap_or(i64::MAX))
        };
        let due = self.jwt(key).map_or(i64::MAX, next);
        let old = mem::replace(&mut self.entry(key).due, due);
        self.timers.remove(&(old, Arc::clone(key)));
        self.timers
            .extend((due != i64::MAX).then(|| (due, Arc::clone(key))));
    }
}
