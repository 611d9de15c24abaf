//! Keeps the routes in step with the accounts: when a reload adds or removes one, and when an
//! account moves to another connection of a member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::interest::{count_system, remove_account, set_weight};
use super::session::{Stage, shown};
use super::unknown::Wanted;
use super::{Routes, log};
use crate::accounts::{AccountId, Accounts};
use crate::engine::imports::measurement_subject;
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::{Edge, EngineConfig, Level};
use crate::interest::ConnKey;
use crate::permissions::Permissions;
use crate::proto::route::{Dialect, GLOBAL_ACCOUNT, write};
use crate::route::{Carried, MeshConfig};

/// Number of remembered subjects that take effect in one turn after a reload.
const RECALLS_PER_TURN: usize = 1024;
/// Time after which the remembered subjects continue to take effect if a lane was full.
const RECALL_PAUSE: Duration = Duration::from_millis(1);

/// Interest of this server in the replies to the requests that its clients send through imports.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Replies {
    /// Subject with a wildcard that matches all these replies.
    pattern: Vec<u8>,
    /// Sorted accounts in which the pattern is announced.
    accounts: Vec<AccountId>,
    /// Accounts that import a service with latency reports.
    measuring: BTreeSet<AccountId>,
    /// System account and subject of the measurements for latency reports, if there can be any.
    measurements: Option<(AccountId, Vec<u8>)>,
}

/// Returns the numbers of all accounts.
///
/// # Cost
/// Linear in their number.
pub(super) fn all_ids(accounts: &Accounts) -> Vec<AccountId> {
    accounts.iter().map(|account| account.id()).collect()
}

fn import_permissions(config: &EngineConfig) -> Option<&Permissions> {
    config.cluster.as_ref()?.import.as_deref()
}

impl Replies {
    pub(super) fn new(config: &EngineConfig) -> Self {
        let mut replies = Replies::default();
        replies.update(config, &all_ids(&config.accounts));
        replies
    }

    /// Applies `config` to the `changed` accounts.
    ///
    /// # Cost
    /// Linear in their number.
    fn update(&mut self, config: &EngineConfig, changed: &[AccountId]) {
        self.pattern = [config.accounts.reply_prefix(), b">"].concat();
        // As in nats-server, the wildcard counts as an ordinary token for the permissions.
        let import = import_permissions(config);
        let is_allowed = import.is_none_or(|import| import.may_receive(&self.pattern));
        for &id in changed {
            let account = config.accounts.get(id);
            let answers = is_allowed && account.is_some_and(|it| it.answers_imports());
            match self.accounts.binary_search(&id) {
                Ok(at) if !answers => drop(self.accounts.remove(at)),
                Err(at) if answers => self.accounts.insert(at, id),
                _ => {}
            }
            match account.is_some_and(|it| it.measures_latency()) {
                true => self.measuring.insert(id),
                false => self.measuring.remove(&id),
            };
        }
        let subject = measurement_subject(&config.accounts);
        let is_wanted =
            !self.measuring.is_empty() && import.is_none_or(|import| import.may_receive(&subject));
        let system = config.accounts.system().filter(|_| is_wanted);
        self.measurements = system.map(|account| (account.id(), subject));
    }

    /// Returns the announcements that a change of these sorted accounts can affect.
    ///
    /// # Cost
    /// Linear in their number.
    fn part(&self, accounts: &[AccountId]) -> Self {
        Replies {
            pattern: self.pattern.clone(),
            accounts: accounts
                .iter()
                .copied()
                .filter(|&id| self.has_account(id))
                .collect(),
            measuring: BTreeSet::new(),
            measurements: self.measurements.clone(),
        }
    }

    /// Returns the account and the subject of each announcement.
    fn all(&self) -> impl Iterator<Item = (AccountId, &[u8])> {
        let replies = self.accounts.iter().map(|&id| (id, &self.pattern[..]));
        replies.chain(
            self.measurements
                .iter()
                .map(|(id, subject)| (*id, &subject[..])),
        )
    }

    fn has(&self, account: AccountId, subject: &[u8]) -> bool {
        let measurements = self.measurements.as_ref();
        subject == self.pattern && self.has_account(account)
            || measurements.is_some_and(|it| (it.0, &it.1[..]) == (account, subject))
    }

    fn has_account(&self, account: AccountId) -> bool {
        self.accounts.binary_search(&account).is_ok()
    }

    /// Returns whether a message is such a reply.
    pub(super) fn matches(&self, account: AccountId, subject: &[u8]) -> bool {
        let prefix = self.pattern.strip_suffix(b">").unwrap_or_default();
        subject.starts_with(prefix) && self.has_account(account)
    }
}

/// Returns the options of the mesh. The system account is always pinned, and a missing one never.
///
/// # Cost
/// Linear in the number of configured routes and pinned accounts.
pub(super) fn mesh_config(config: &EngineConfig) -> Option<MeshConfig> {
    let mut mesh = config.cluster.as_ref()?.mesh.clone();
    mesh.pinned_accounts
        .retain(|name| config.accounts.named(name.as_bytes()).is_some());
    let system = config.accounts.system().map(|a| a.name().to_string());
    if let Some(name) = system.filter(|name| !mesh.pinned_accounts.contains(name)) {
        mesh.pinned_accounts.insert(0, name);
    }
    Some(mesh)
}

impl Routes {
    /// Returns the account that a line of the route `key` belongs to, if the server has it. `word`
    /// is the name in the line, which is empty on a pinned connection.
    pub(super) fn find_account(
        &mut self,
        accounts: &Accounts,
        key: ConnKey,
        word: &[u8],
    ) -> Option<AccountId> {
        let session = self.sessions.get(&key.0)?;
        let name = session.carried.pinned().map_or(word, str::as_bytes);
        match session.progress.dialect() {
            _ if name == GLOBAL_ACCOUNT => Some(AccountId::DEFAULT),
            Dialect::One => None,
            Dialect::Two => self.names.find(accounts, name),
        }
    }

    /// Handles `RS+`, `RS-`, `LS+` and `LS-`.
    pub(super) fn set_interest(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        wanted: Wanted<'_>,
    ) -> Result<(), FullLane> {
        let Some(id) = self.find_account(&parts.cx.config.accounts, key, wanted.account) else {
            self.remember(parts, key, wanted);
            return Ok(());
        };
        let account = self.names.name(id).unwrap_or_default();
        let wanted = Wanted {
            account: account.as_bytes(),
            ..wanted
        };
        let session = self.sessions.get_mut(&key.0).expect("a session");
        let others = parts.connections[key].subs.len() - session.system_subscriptions;
        let result = set_weight(parts, edge, key, id, wanted);
        if self.names.is_system(id) {
            session.system_subscriptions = parts.connections[key].subs.len() - others;
        }
        result?;
        session.unknown.remove(wanted);
        if wanted.weight == 0 {
            return Ok(());
        }
        let word = session.carried.word(account);
        if let Some(word) =
            word.filter(|_| id != AccountId::DEFAULT && self.replies.has_account(id))
            && !self.names.is_system(id)
            && session.heard_of.insert(id)
            && self.mesh.info(key).is_some_and(|info| !info.bilingual)
        {
            // nats-server has forgotten the pattern if it got the account only by a later reload.
            let mut line = Vec::new();
            write::interest(&mut line, word, &self.replies.pattern, b"", 1);
            parts.connections.send(&mut parts.cx, key, &line);
        } else if session.carried.excepts(account) {
            self.mesh.unpin(key, account);
            self.update_carried(parts);
        }
        Ok(())
    }

    /// Stores interest in an account that this server lacks.
    #[cold]
    fn remember(&mut self, parts: &mut Parts, key: ConnKey, wanted: Wanted<'_>) {
        let session = self.sessions.get_mut(&key.0).expect("a session");
        if session.progress.dialect() == Dialect::One {
            return;
        }
        let account = session
            .carried
            .pinned()
            .map_or(wanted.account, str::as_bytes);
        let has_resolver = parts.cx.config.accounts.has_resolver();
        if has_resolver
            && wanted.weight > 0
            && session.unknown.first(account).is_none()
            && parts.connections.records_logins()
        {
            self.wanted_accounts
                .push(String::from_utf8_lossy(account).into());
        }
        let fits = session
            .unknown
            .set(Wanted { account, ..wanted }, has_resolver);
        let name = shown(account);
        if !has_resolver && !std::mem::replace(&mut session.has_unknown_accounts, true) {
            let text = format_args!("Remote server has an account that this one lacks: \"{name}\"");
            log(parts, Level::Info, key, text);
        }
        if !fits && !std::mem::replace(&mut session.has_lost_interest, true) {
            let text = format_args!(
                "Too much interest in unknown accounts: some is lost for account \"{name}\" until \
                 the route is opened again"
            );
            log(parts, Level::Warn, key, text);
        }
    }

    #[inline]
    pub(crate) fn has_wanted_accounts(&self) -> bool {
        !self.wanted_accounts.is_empty()
    }

    /// Removes and returns the names of the unloaded accounts that other servers have announced.
    pub(crate) fn take_wanted_accounts(&mut self) -> Vec<Box<str>> {
        std::mem::take(&mut self.wanted_accounts)
    }

    /// Returns whether remembered interest in a new account is not in effect yet.
    pub(crate) fn is_recalling(&self) -> bool {
        !self.recalls.is_empty()
    }

    /// Lets remembered interest take effect after a reload has added its account.
    ///
    /// # Cost
    /// Handles at most [`RECALLS_PER_TURN`] subjects.
    pub(super) fn recall_interest(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        self.recalls_resume_at = None;
        for _ in 0..RECALLS_PER_TURN {
            let Some((key, name)) = self.recalls.last().cloned() else {
                return;
            };
            let is_known = parts.cx.config.accounts.named(name.as_bytes()).is_some();
            let session = self.sessions.get(&key.0);
            let session = session.filter(|_| is_known && parts.connections[key].is_open());
            let Some(entry) = session.and_then(|s| s.unknown.first(name.as_bytes())) else {
                self.recalls.pop();
                continue;
            };
            let result = self.set_interest(parts, edge, key, Wanted::of_entry(&entry));
            parts.cx.charge_interest(&mut parts.interest);
            self.recalls_resume_at = result.is_err().then(|| parts.cx.now + RECALL_PAUSE);
            if result.is_err() || parts.cx.quota.is_spent(edge) {
                return;
            }
        }
    }

    /// Applies the accounts of the options `new`, before the shard switches to them.
    ///
    /// # Cost
    /// Linear in the changed accounts for each route, and in the subscriptions of other servers
    /// if an account is removed. Only an operator can cause this.
    pub(super) fn update_accounts(&mut self, parts: &mut Parts, new: &EngineConfig) {
        let old = Arc::clone(&parts.cx.config.accounts);
        let mut changed = new.accounts.changed_since(&old);
        if !changed.is_empty() {
            self.names.update(&new.accounts, &changed);
            parts
                .connections
                .wires_mut()
                .update_accounts(&new.accounts, &changed);
            if let Some(clients) = parts.interest.clients() {
                clients.set_system_account(new.accounts.system().map(|account| account.id()));
                self.has_more_to_announce = true;
            }
            let is_removed = |id| new.accounts.get(id).is_none();
            let has_removed = changed.iter().copied().any(is_removed);
            let added = changed.iter().filter(|&&id| old.get(id).is_none());
            let added: Vec<_> = added
                .filter_map(|&id| Some(new.accounts.get(id)?.name()))
                .collect();
            let has_resolver = new.accounts.has_resolver();
            for (&key, session) in &mut self.sessions {
                let (key, unknown) = (ConnKey(key), &mut session.unknown);
                if has_removed && parts.connections[key].is_open() {
                    remove_account(parts, key, &self.names, is_removed, |wanted| {
                        let weight = unknown.weight(wanted) + 1;
                        unknown.set(Wanted { weight, ..wanted }, has_resolver);
                    });
                }
                if !has_resolver {
                    session.system_subscriptions = count_system(parts, key, &self.names);
                }
                let waiting = added
                    .iter()
                    .filter(|name| unknown.first(name.as_bytes()).is_some());
                self.recalls
                    .extend(waiting.map(|&name| (key, Arc::clone(name))));
            }
        }
        if import_permissions(&parts.cx.config) != import_permissions(new) {
            changed.extend(all_ids(&new.accounts));
            changed.sort();
            changed.dedup();
        }
        let before = self.replies.part(&changed);
        self.replies.update(new, &changed);
        let after = self.replies.part(&changed);
        if before != after {
            for (&key, session) in &self.sessions {
                let lines = self.reply_lines((&before, &session.carried), &after, key);
                send(parts, ConnKey(key), &lines);
            }
        }
    }

    /// Returns the lines that bring the interest in replies up to date on the connection `key`.
    /// `old` is what the other server knows.
    ///
    /// # Cost
    /// Linear in the number of accounts with imported services.
    fn reply_lines(&self, old: (&Replies, &Carried), new: &Replies, key: u32) -> Vec<u8> {
        let (session, mut lines) = (&self.sessions[&key], Vec::new());
        let new = (new, &session.carried);
        let word = |carried: &Carried, id| carried.word(self.names.name(id)?);
        if session.progress.dialect() == Dialect::Two {
            for (has, lacks, weight) in [(old, new, 0), (new, old, 1)] {
                for (id, subject) in has.0.all() {
                    let stays = lacks.0.has(id, subject) && word(lacks.1, id).is_some();
                    if let Some(account) = word(has.1, id).filter(|_| !stays) {
                        write::interest(&mut lines, account, subject, b"", weight);
                    }
                }
            }
        }
        lines
    }

    /// Asks the mesh which accounts each connection carries, and moves their interest. Call this
    /// after a change of the connections or of the pinned accounts.
    ///
    /// # Cost
    /// Linear in the number of connections, and in the number of subjects if an account moves.
    pub(super) fn update_carried(&mut self, parts: &mut Parts) {
        let registered = self
            .sessions
            .iter()
            .filter(|(_, s)| s.stage == Stage::Registered);
        let changed = registered.filter_map(|(&key, session)| {
            let new = self.mesh.carried(ConnKey(key));
            (new != session.carried).then_some((ConnKey(key), new))
        });
        for (key, new) in changed.collect::<Vec<_>>() {
            let old = std::mem::replace(&mut self.session(key).carried, new.clone());
            let mut lines = self.reply_lines((&self.replies, &old), &self.replies, key.0);
            let (names, session) = (&self.names, self.sessions.get_mut(&key.0));
            if let (Some(session), Some(clients)) = (session, parts.interest.clients())
                && old != Carried::Nothing
            {
                let is_lost = |name: &&str| old.word(name).is_some() && new.word(name).is_none();
                if names.iter().any(|name| is_lost(&name)) {
                    let lost = |id| old.word(names.name(id).filter(is_lost)?);
                    clients.write_ends(session.progress, lost, &mut lines);
                }
                if names
                    .iter()
                    .any(|name| new.word(name).is_some() && old.word(name).is_none())
                {
                    session.repetition = Some(session.progress.restarted());
                    self.has_more_to_announce = true;
                }
            }
            send(parts, key, &lines);
        }
    }

    /// Handles the notice of a nats-server that its reload pins `account`. Both servers drop the
    /// interest in it, and announce it again on the new connection.
    ///
    /// # Cost
    /// Linear in the number of subscriptions of that server.
    pub(super) fn pin(&mut self, parts: &mut Parts, key: ConnKey, account: &str) {
        if !self.mesh.pin(key, account) {
            return;
        }
        let id = parts
            .cx
            .config
            .accounts
            .named(account.as_bytes())
            .map(|a| a.id());
        for key in self.mesh.connections(key) {
            let session = self.sessions.get_mut(&key.0).expect("a session");
            if !session.is_pinned && parts.connections[key].is_open() {
                session.unknown.remove_account(account.as_bytes());
                remove_account(parts, key, &self.names, |other| Some(other) == id, |_| {});
                session.system_subscriptions = count_system(parts, key, &self.names);
            }
        }
        self.update_carried(parts);
    }
}

fn send(parts: &mut Parts, key: ConnKey, lines: &[u8]) {
    if !lines.is_empty() && parts.connections[key].is_open() {
        parts.connections.send(&mut parts.cx, key, lines);
    }
}
