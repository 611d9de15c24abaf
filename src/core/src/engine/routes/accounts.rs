//! Keeps the routes in step with the accounts: when a reload adds or removes one, and when an
//! account moves to another connection of a member.

use std::sync::Arc;

use super::Routes;
use super::session::Stage;
use crate::accounts::{AccountId, Accounts};
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::servers::{
    Learner, Replies, UnknownAccounts, Wanted, all_ids, count_system, remove_account, set_weight,
};
use crate::engine::{Edge, EngineConfig};
use crate::interest::ConnKey;
use crate::permissions::Permissions;
use crate::proto::route::{Dialect, GLOBAL_ACCOUNT, write};
use crate::route::{Carried, MeshConfig};

pub(super) fn import_permissions(config: &EngineConfig) -> Option<&Permissions> {
    config.cluster.as_ref()?.import.as_deref()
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

impl Learner for Routes {
    fn unknown(&mut self) -> &mut UnknownAccounts {
        &mut self.unknown
    }

    /// Handles `RS+`, `RS-`, `LS+` and `LS-`.
    fn set_interest(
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
        self.unknown.remove(key, wanted);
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
            write::interest(&mut line, word, self.replies.pattern(), b"", 1);
            parts.connections.send(&mut parts.cx, key, &line);
        } else if session.carried.excepts(account) {
            self.mesh.unpin(key, account);
            self.update_carried(parts);
        }
        Ok(())
    }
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
        if self
            .unknown
            .remember(parts, key, Wanted { account, ..wanted })
            && parts.cx.config.accounts.has_resolver()
            && parts.connections.records_logins()
        {
            self.wanted_accounts
                .push(String::from_utf8_lossy(account).into());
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
        self.unknown.is_recalling()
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
            let keys = self.sessions.keys().map(|&key| ConnKey(key));
            self.unknown
                .update_accounts(parts, keys, &self.names, &new.accounts, &changed);
            if !new.accounts.has_resolver() {
                for (&key, session) in &mut self.sessions {
                    session.system_subscriptions = count_system(parts, ConnKey(key), &self.names);
                }
            }
        }
        if import_permissions(&parts.cx.config) != import_permissions(new) {
            changed.extend(all_ids(&new.accounts));
            changed.sort();
            changed.dedup();
        }
        let before = self.replies.part(&changed);
        self.replies
            .update(&new.accounts, import_permissions(new), &changed);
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
                self.unknown.remove_account(key, account.as_bytes());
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
