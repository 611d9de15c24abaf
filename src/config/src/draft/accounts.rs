//! Accounts while they are read from the file.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use gnatsd_core::accounts::{
    AccountSpec, Accounts, AccountsSpec, DEFAULT_ACCOUNT, DEFAULT_SYSTEM_ACCOUNT, Part,
};
use gnatsd_core::permissions::Rules;
use gnatsd_core::position::Position;

use super::logins::Logins;
use crate::error::{ConfigError, LoginError, Reason};
use crate::findings::Findings;

/// Accounts of the file, and the top-level options that concern them.
#[derive(Default)]
pub(crate) struct AccountsDraft {
    /// Accounts other than `$G`.
    specs: Vec<AccountSpec>,
    /// Users of these accounts.
    logins: Logins,
    /// Name and position of each user, including those who cannot log in.
    users: Vec<(String, Position)>,
    /// Default permissions of the accounts that have some.
    default_permissions: BTreeMap<Arc<str>, Rules>,
    /// Positions of the parts of each account.
    positions: HashMap<(Arc<str>, Part), Position>,
    /// `$G`, which has the top-level mappings.
    pub(crate) default: AccountDraft,
    /// Value and position of `system_account`.
    pub(crate) system: Option<(Arc<str>, Position)>,
    /// Value of `no_system_account`.
    pub(crate) omits_system: bool,
    /// Whether the accounts come from an operator.
    pub(crate) has_resolver: bool,
    /// Value and position of the JetStream domain.
    pub(crate) domain: Option<(String, Position)>,
    /// Account, domain and position of each entry of `default_js_domain`.
    pub(crate) default_domains: Vec<(Arc<str>, String, Position)>,
}

/// Content of the block of one account.
#[derive(Default)]
pub(crate) struct AccountDraft {
    pub(crate) spec: AccountSpec,
    /// Users and default permissions.
    pub(crate) logins: Logins,
    /// Positions of the name, and of the imports, exports and mappings in `spec`.
    pub(crate) positions: Vec<(Part, Position)>,
    /// Limits in the `jetstream` block.
    pub(crate) stream_limits: Option<gnatsd_core::stream_limits::AccountLimits>,
}

impl AccountsDraft {
    /// Adds an account, and applies its default permissions to its users.
    pub(crate) fn add(&mut self, account: AccountDraft, findings: &mut Findings) {
        let AccountDraft {
            spec,
            mut logins,
            positions,
            ..
        } = account;
        let located = |(part, position)| ((spec.name.clone(), part), position);
        self.positions.extend(positions.into_iter().map(located));
        for permissions in logins.all_permissions() {
            permissions.allow_missing_lists();
        }
        logins.resolve(&spec.name, findings);
        if let Some(default) = logins.default_permissions() {
            self.default_permissions
                .insert(spec.name.clone(), default.rules.clone());
        }
        // Two equal names in one list have been reported already.
        let mut seen = HashSet::new();
        let names = logins.names.iter().filter(|(name, _)| seen.insert(name));
        self.users.extend(names.cloned());
        for user in logins.authorization.users.iter_mut().flatten() {
            user.account = Some(spec.name.clone());
        }
        self.logins.append_users(logins);
        self.specs.push(spec);
    }

    /// Adds the users of the accounts to `logins`, the content of the `authorization` block.
    pub(crate) fn move_users(&mut self, logins: &mut Logins, findings: &mut Findings) {
        let mut names: HashSet<&str> = logins.names.iter().map(|(name, _)| &**name).collect();
        for (name, position) in &self.users {
            if !name.is_empty() && !names.insert(name) {
                findings.refuse(position, Reason::Login(LoginError::Duplicate(name.clone())));
            }
        }
        let own = &logins.authorization;
        let conflict = match own.users {
            None if !own.user.is_empty() => Some(LoginError::UserAndUsers),
            None if !own.token.is_empty() => Some(LoginError::TokenAndUsers),
            _ => None,
        };
        match (conflict, self.users.first()) {
            (Some(error), Some((_, position))) => findings.refuse(position, Reason::Login(error)),
            // An empty list of users must not replace the single user or the token.
            (Some(_), None) => {}
            (None, _) => logins.append_users(std::mem::take(&mut self.logins)),
        }
    }

    /// Gives the default permissions of all accounts to the auth callout in `logins`, if any.
    pub(crate) fn move_default_permissions(&mut self, logins: &mut Logins) {
        let mut all = std::mem::take(&mut self.default_permissions);
        all.extend(
            logins
                .default_permissions()
                .map(|it| (DEFAULT_ACCOUNT.into(), it.rules.clone())),
        );
        if let Some(callout) = &mut logins.authorization.callout {
            Arc::make_mut(callout).default_permissions = all;
        }
    }

    /// Checks what concerns several accounts, and returns the description of all.
    pub(crate) fn finish(mut self, findings: &mut Findings) -> AccountsSpec {
        let mut default = std::mem::take(&mut self.default);
        if !default.spec.mappings.is_empty() {
            default.spec.name = DEFAULT_ACCOUNT.into();
            self.add(default, findings);
        }
        let is_listed = |name: &str| self.specs.iter().any(|account| *account.name == *name);
        let has_default_system = !self.omits_system || is_listed(DEFAULT_SYSTEM_ACCOUNT);
        let (system, system_position) = self.system.unzip();
        let (jetstream_domain, domain_position) = self.domain.unzip();
        let mut default_domains = BTreeMap::new();
        for (name, domain, position) in self.default_domains {
            let spec = self.specs.iter().find(|it| it.name == name);
            let flaw = match spec {
                _ if *name == *system.as_deref().unwrap_or(DEFAULT_SYSTEM_ACCOUNT) => {
                    "the system account"
                }
                None if !self.has_resolver && *name != *DEFAULT_ACCOUNT => "an unknown account",
                Some(it) if it.uses_jetstream && !domain.is_empty() => "an account with JetStream",
                _ => {
                    default_domains.insert(name, domain);
                    continue;
                }
            };
            findings.ignore(
                &position,
                &format!("default_js_domain has no effect on {name:?}, which is {flaw}"),
            );
        }
        let spec = AccountsSpec {
            default_domains,
            accounts: self.specs,
            system: system.or_else(|| has_default_system.then(|| DEFAULT_SYSTEM_ACCOUNT.into())),
            is_system_hidden: false,
            cluster: None,
            stores_streams: false,
            jetstream_domain,
            has_resolver: self.has_resolver,
        };
        // After an error, an export may be missing that the file does have.
        if !findings.errors.is_empty() {
            return spec;
        }
        let errors = Accounts::compile(spec.clone(), &Accounts::default()).err();
        for error in errors.into_iter().flatten() {
            let position = match error.part {
                Part::System => system_position.as_ref(),
                Part::Domain => domain_position.as_ref(),
                part => self.positions.get(&(error.account, part)),
            };
            findings.errors.push(ConfigError {
                position: position.cloned(),
                reason: Reason::Account(error.reason),
            });
        }
        spec
    }
}
