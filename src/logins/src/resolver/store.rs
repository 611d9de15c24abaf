//! The JWTs of all accounts, and the rules for replacing them.
//!
//! The copies in memory decide, and the directory follows them. A revocation or an expiry therefore
//! takes effect also while the disk hangs or fails.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::jwt::{AccountJwt, Denial, Outline, Trust, hash_of};
use gnatsd_config::ResolverOptions;
use gnatsd_core::time::Time;
use jiff::Timestamp;
use log::warn;

use super::disk_queue::DiskQueue;
use super::interface::{DiskJob, DiskResult, Facts, File, Key, Moment, State};

/// Time after a push in which other members may still send the JWT before it.
const SPREAD_TIME: Duration = Duration::from_secs(10);
/// Most accounts in each list of the [`Facts`].
const NAMED_MAX: usize = 16;

#[derive(Debug)]
struct Entry {
    file: File,
    /// See [`File::issued_at`].
    issued_at: i64,
    /// `nbf`, or 0.
    starts: i64,
    /// `exp`, or `i64::MAX`.
    expires: i64,
    pushed_at: Option<Time>,
    /// Whether a failed write loses nothing, because it only renames an expired file.
    is_renamed: bool,
    /// Why the JWT is invalid. Strangers can ask for any account, so it is checked only once.
    refusal: Option<Denial>,
}

/// A change by the operator that is not in effect on all members.
#[derive(Debug)]
struct Unapplied {
    reason: String,
    /// Lowest `iat` of a JWT that settles the matter.
    issued_at: i64,
    /// Time at which it counts as settled, unless it is noticed again.
    until: Time,
}

/// All JWTs. Only those that have arrived in a message are known to be valid.
#[derive(Debug, Default)]
pub(super) struct Store {
    options: Arc<ResolverOptions>,
    trust: Arc<Trust>,
    system_account: Key,
    entries: BTreeMap<Key, Entry>,
    /// Number of current JWTs.
    count: usize,
    /// XOR of the SHA-256 hashes of the current JWTs.
    hash: [u8; 32],
    /// The current JWTs that will expire, by that Unix time.
    expiries: BTreeSet<(i64, Key)>,
    /// The current JWTs with an `nbf` that no step has reached yet, by that Unix time.
    starts: BTreeSet<(i64, Key)>,
    /// Accounts whose JWTs have changed or become valid.
    changed: BTreeSet<Key>,
    unapplied: BTreeMap<Key, Unapplied>,
    /// Accounts that a source has sent since they were last asked for. A new member may lack them.
    confirmed: BTreeSet<Key>,
    /// Accounts that a source lacks and none has confirmed, with the time of the first such answer.
    disowned: BTreeMap<Key, Time>,
    /// Accounts of a cache that are only in memory, because its directory was at the `limit`.
    without_file: BTreeSet<Key>,
    /// Pending reads and writes of JWT files. Empty if the resolver has no directory.
    disk: DiskQueue,
}

/// Returns what makes one JWT of an account outrank another. Tools issue several in one second, and
/// the later ones have more revocations.
fn rank(jwt: &AccountJwt) -> (i64, Option<i64>, usize) {
    (
        jwt.terms().label.issued_at,
        jwt.revocation_times().max(),
        jwt.revocation_times().count(),
    )
}

impl Store {
    pub(super) fn new(trust: Arc<Trust>, system_account: Key) -> Self {
        Store {
            trust,
            system_account,
            ..Store::default()
        }
    }

    /// Applies new options. A preloaded JWT that has not changed undoes no push or deletion.
    pub(super) fn configure(&mut self, options: &Arc<ResolverOptions>, now: Moment) {
        let old = mem::replace(&mut self.options, Arc::clone(options));
        for account in old.preload.keys() {
            if options.is_memory() && !options.preload.contains_key(account) {
                self.record(&account.as_str().into(), None);
            }
        }
        for (account, jwt) in options
            .preload
            .iter()
            .filter(|it| old.preload.get(it.0) != Some(it.1))
        {
            let account = &account.as_str().into();
            if options.is_memory() {
                self.replace(account, State::Current, jwt);
            } else if self.disk.is_unreadable(account) {
                warn!(
                    "The preloaded JWT of account {account} is not used: its unreadable file may be younger"
                );
            } else if let Err(denial) = self.offer_from(false, account, jwt, now) {
                warn!("The preloaded JWT of account {account} is not used: {denial}");
            }
        }
    }

    pub(super) fn options(&self) -> &ResolverOptions {
        &self.options
    }

    pub(super) fn has_directory(&self) -> bool {
        self.options.directory.is_some()
    }

    /// Returns whether the JWT of an account belongs in the directory.
    fn has_file(&self, account: &str) -> bool {
        self.has_directory() && !self.without_file.contains(account)
    }

    pub(super) fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Returns the system account, or an empty text.
    pub(super) fn system_account(&self) -> &Key {
        &self.system_account
    }

    pub(super) fn hash(&self) -> &[u8] {
        &self.hash
    }

    pub(super) fn disk(&self) -> &DiskQueue {
        &self.disk
    }

    pub(super) fn file(&self, account: &str) -> Option<&File> {
        self.entries.get(account).map(|it| &it.file)
    }

    /// Returns the sorted accounts that follow the name `after`, with their files.
    pub(super) fn files(&self, after: &str) -> impl Iterator<Item = (&Key, &File)> + use<'_> {
        self.entries
            .range::<str, _>((Excluded(after), Unbounded))
            .map(|it| (it.0, &it.1.file))
    }

    pub(super) fn has_expired(&self, account: &str, now: Moment) -> bool {
        self.entries
            .get(account)
            .is_some_and(|it| it.expires <= now.second())
    }

    /// Returns the JWT of an account, if it is valid now.
    pub(super) fn load(&mut self, account: &Key, now: Moment) -> Result<AccountJwt, Denial> {
        let entry = self.entries.get(account).filter(|it| !it.file.is_deleted());
        let entry = entry.ok_or_else(|| Denial::fault("the resolver does not have the account"))?;
        if entry.expires <= now.second() {
            return Err(Denial::fault("the account has expired"));
        } else if let Some(denial) = &entry.refusal {
            return Err(denial.clone());
        }
        let text = Arc::clone(&entry.file.jwt);
        let result = self
            .check(account, &text, now.wall)
            .map_err(|it| it.within("account JWT"));
        self.entry(account).refusal = result.as_ref().err().cloned();
        result
    }

    fn entry(&mut self, account: &str) -> &mut Entry {
        self.entries.get_mut(account).expect("a stored account")
    }

    /// Checks a text that should be the JWT of `account`, and valid from the time `at` on.
    fn verify(&self, account: &str, text: &str, at: Timestamp) -> Result<AccountJwt, Denial> {
        let mut jwt = AccountJwt::read(text, &self.trust, at)?;
        if **jwt.key() != *account {
            return Err(Denial::fault(format!(
                "sub is another account, {}",
                jwt.key()
            )));
        } else if *self.system_account == *account {
            jwt.add_system_exports();
        }
        Ok(jwt)
    }

    /// Works like [`verify`](Self::verify), and notes a refusal that may hide a revocation.
    fn check(&mut self, account: &Key, text: &str, at: Timestamp) -> Result<AccountJwt, Denial> {
        self.verify(account, text, at).inspect_err(|denial| {
            let issued_at = Outline::of(text).issued_at;
            let own = self
                .entries
                .get(account)
                .filter(|it| it.file.state == State::Current);
            if own.is_some_and(|it| it.issued_at <= issued_at)
                && self.trust.has_signed(account, text)
            {
                let reason = format!("its youngest JWT is refused: {denial}");
                self.unapplied.insert(
                    account.clone(),
                    Unapplied {
                        reason,
                        issued_at,
                        until: Time::NEVER,
                    },
                );
            }
        })
    }

    /// Checks a JWT that is to be stored. An account has one file, so a JWT that is not valid yet
    /// must not take the place of a valid one.
    fn check_successor(
        &mut self,
        account: &Key,
        text: &str,
        now: Moment,
    ) -> Result<AccountJwt, Denial> {
        let is_in_force = self.entries.get(account).is_some_and(|it| {
            it.file.state == State::Current && (it.starts..it.expires).contains(&now.second())
        });
        let is_early = is_in_force && Outline::of(text).starts > now.second();
        self.check(
            account,
            text,
            if is_early { now.wall } else { Timestamp::MAX },
        )
    }

    /// Stores a pushed JWT, even an older one: members that are nats-servers do so, too. Returns
    /// the text of the answer.
    pub(super) fn push(
        &mut self,
        account: &Key,
        text: &str,
        now: Moment,
    ) -> Result<String, Denial> {
        let jwt = self.check_successor(account, text, now)?;
        if !self.options.is_full() && !self.entries.contains_key(account) {
            return Ok("jwt update skipped".into());
        }
        self.check_room(account)?;
        if self
            .entries
            .get(account)
            .is_some_and(|old| !old.file.is_deleted() && old.issued_at > rank(&jwt).0)
        {
            warn!(
                "The pushed JWT of account {account} replaces a younger one, with its revocations"
            );
        }
        self.replace(account, State::Current, text);
        self.unapplied.remove(account);
        let entry = self.entry(account);
        entry.pushed_at = Some(now.time);
        Ok(match jwt.flaws() {
            _ if entry.starts > now.second() => "jwt updated, but it is not valid yet".into(),
            Some(flaws) => format!("jwt updated, but {flaws}"),
            None => "jwt updated".into(),
        })
    }

    /// Stores the JWT of another member, unless the own one outranks it. Returns whether it did.
    pub(super) fn offer(&mut self, account: &Key, text: &str, now: Moment) -> Result<bool, Denial> {
        self.offer_from(true, account, text, now)
    }

    /// Works like [`offer`](Self::offer). Only the JWT of a peer replaces one of equal rank, and
    /// only if that was not pushed here.
    fn offer_from(
        &mut self,
        is_peer: bool,
        account: &Key,
        text: &str,
        now: Moment,
    ) -> Result<bool, Denial> {
        if self
            .file(account)
            .is_some_and(|it| *it.jwt == *text && !it.is_deleted())
        {
            return Ok(false);
        }
        let jwt = self.check_successor(account, text, now)?;
        let is_live = |it: &AccountJwt| it.terms().expires > now.second();
        let is_system = self.system_account == *account;
        let is_better = match self.entries.get(account) {
            None => true,
            Some(own) if own.file.is_deleted() && own.issued_at >= rank(&jwt).0 => {
                if is_peer && is_live(&jwt) {
                    self.note_dissent(
                        account,
                        "it is deleted here, but another server still has it",
                        now,
                    );
                }
                return is_peer
                    .then_some(false)
                    .ok_or_else(|| Denial::fault("the account was deleted"));
            }
            Some(own) => match self.verify(
                account,
                &own.file.jwt,
                if is_system { now.wall } else { Timestamp::MAX },
            ) {
                // An older JWT must not undo the revocations in a refused one of the operator.
                Err(_) => {
                    is_system
                        || own.issued_at <= rank(&jwt).0
                        || !self.trust.has_signed(account, &own.file.jwt)
                }
                // Without a system account, nobody could push a better JWT.
                Ok(old) if is_system && is_live(&old) != is_live(&jwt) => is_live(&jwt),
                Ok(old)
                    if is_peer && own.pushed_at.is_none_or(|at| at + SPREAD_TIME <= now.time) =>
                {
                    let is_disputed = rank(&jwt) == rank(&old) && own.pushed_at.is_some();
                    if is_disputed {
                        self.note_dissent(
                            account,
                            "another server has a different JWT of the same second",
                            now,
                        );
                    }
                    rank(&jwt) >= rank(&old) && !is_disputed
                }
                Ok(old) => rank(&jwt).0 > rank(&old).0,
            },
        };
        if is_better {
            self.check_room(account)?;
            self.adopt(account, text);
        }
        Ok(is_better)
    }

    /// Stores an offered JWT.
    fn adopt(&mut self, account: &Key, text: &str) {
        let has_room = self.entries.len() - self.without_file.len() < self.options.limit;
        if !has_room && self.options.source.is_some() && !self.entries.contains_key(account) {
            self.without_file.insert(account.clone());
        }
        self.record(
            account,
            Some(File {
                state: State::Current,
                jwt: text.into(),
            }),
        );
        // An unreadable file may be younger. The next read that works decides.
        if self.has_file(account) && !self.disk.has_failed_read(account) {
            self.disk.write(account);
        }
    }

    /// Reports another server that does not follow the own entry of an account.
    fn note_dissent(&mut self, account: &Key, reason: &str, now: Moment) {
        let unapplied = Unapplied {
            reason: reason.into(),
            issued_at: self.entry(account).issued_at,
            // Each comparison asks only one of the members.
            until: now.time + self.options.interval.saturating_mul(10),
        };
        self.unapplied.insert(account.clone(), unapplied);
    }

    /// Reports an account that the source of `cache` or `URL` lacks. It stays open until
    /// [`evict_disowned`](Self::evict_disowned), because another source may still confirm it.
    pub(super) fn note_source(&mut self, account: &str, has_jwt: bool, now: Moment) {
        const REASON: &str = "its source no longer has it";
        let Some((account, entry)) = self.entries.get_key_value(account) else {
            return;
        };
        let is_in_force = entry.file.state == State::Current && entry.expires > now.second();
        if has_jwt {
            self.confirmed.insert(account.clone());
            self.disowned.remove(account);
            if self
                .unapplied
                .get(account)
                .is_some_and(|it| it.reason == REASON)
            {
                self.unapplied.remove(account);
            }
        } else if is_in_force
            && !self.confirmed.contains(account)
            && !self.options.preload.contains_key(&**account)
        {
            self.unapplied.entry(account.clone()).or_insert(Unapplied {
                reason: REASON.into(),
                issued_at: entry.issued_at,
                until: Time::NEVER,
            });
            // The system account is never disowned, because the server needs it to ask for JWTs.
            if *account != self.system_account {
                self.disowned.entry(account.clone()).or_insert(now.time);
            }
        }
    }

    /// Removes and returns the accounts that a source lacks, once the others have had the time to
    /// confirm them. No deletion is recorded, so a source that has lost its files can restore them.
    pub(super) fn evict_disowned(&mut self, now: Time) -> Vec<Key> {
        let timeout = self.options.timeout;
        let due = self
            .disowned
            .extract_if(.., |_, since| *since + timeout <= now);
        let accounts = Vec::from_iter(due.map(|it| it.0));
        for account in &accounts {
            if self.has_file(account) {
                self.disk.write(account);
            }
            self.without_file.remove(account);
            self.record(account, None);
        }
        accounts
    }

    /// Begins a round in which the source must confirm each account again.
    pub(super) fn forget_confirmations(&mut self) {
        self.confirmed.clear();
    }

    /// Reports that an older JWT stays in force, until the invalid file of an account changes.
    pub(super) fn note_invalid(&mut self, account: &Key, denial: &Denial) {
        self.unapplied
            .entry(account.clone())
            .or_insert_with(|| Unapplied {
                reason: format!("its file is invalid: {denial}"),
                issued_at: i64::MIN,
                until: Time::NEVER,
            });
    }

    /// Counts the invalid JWTs as changed, except those that wait for their `nbf`.
    pub(super) fn revisit_invalid(&mut self, now: Moment) {
        let invalid = self
            .entries
            .iter()
            .filter(|(_, it)| it.refusal.is_some() && it.starts <= now.second());
        self.changed.extend(invalid.map(|it| it.0.clone()));
    }

    fn check_room(&self, account: &str) -> Result<(), Denial> {
        let limit = self.options.limit;
        match self.count < limit
            || self.options.source.is_some()
            || self
                .file(account)
                .is_some_and(|it| it.state == State::Current)
        {
            true => Ok(()),
            false => Err(Denial::fault(format!(
                "the resolver is at its limit of {limit} JWTs"
            ))),
        }
    }

    /// Deletes an account. Only a push, or a JWT that is younger than the request, brings it back.
    pub(super) fn delete(&mut self, account: &Key, requested_at: i64) {
        let old = self.entries.get(account);
        let state = State::Deleted(old.map_or(requested_at, |it| it.issued_at.max(requested_at)));
        let text = old.map(|it| Arc::clone(&it.file.jwt));
        self.replace(account, state, &text.unwrap_or_default());
        self.unapplied.remove(account);
    }

    /// Queues the read of a file, which somebody may have replaced. Returns the number of its job,
    /// or 0 without a directory.
    pub(super) fn refresh(&mut self, account: &Key) -> u64 {
        match self.has_directory() {
            true => self.disk.read(account),
            false => 0,
        }
    }

    /// Works like [`refresh`](Self::refresh) for the whole directory.
    pub(super) fn refresh_all(&mut self) -> u64 {
        match self.has_directory() {
            true => self.disk.read_all(self.entries.keys().cloned()),
            false => 0,
        }
    }

    pub(super) fn start_job(&mut self, now: Time) -> Option<DiskJob> {
        self.disk.start_job(now, |account| {
            let file = &self.entries.get(account)?.file;
            let is_removed = file.is_deleted() && self.options.deletes_files;
            (!is_removed).then(|| file.clone())
        })
    }

    /// Adopts the files that somebody else has changed. Returns the reasons for failed reads.
    pub(super) fn end_job(&mut self, mut result: DiskResult, now: Moment) -> Vec<String> {
        result
            .failures
            .retain(|(account, _)| self.entries.get(account).is_none_or(|it| !it.is_renamed));
        self.disk.end_job(result.failures, now.time);
        let mut errors = Vec::new();
        for (account, read) in result.files {
            let was_unreadable = self.disk.end_read(&account, read.as_ref().err(), now.time);
            let stored = read.as_ref().ok().and_then(Option::as_ref);
            let is_stale = was_unreadable
                && self
                    .entries
                    .get(&account)
                    .is_some_and(|own| stored.is_none_or(|it| it.issued_at() < own.issued_at));
            let stored = stored.map(|it| Arc::clone(&it.jwt));
            match read {
                Ok(_) if is_stale => self.disk.write(&account),
                Ok(file) if self.is_foreign_change(&account, file.as_ref()) => {
                    self.disk.forget_failure(&account);
                    self.record(&account, file);
                }
                Err(reason) if !was_unreadable => errors.push(format!("The resolver {reason}")),
                _ => {}
            }
            if self.has_directory()
                && self.has_expired(&account, now)
                && let Some(File {
                    state: State::Current,
                    jwt,
                }) = self.file(&account).cloned()
            {
                self.replace(&account, State::Expired, &jwt);
                self.entry(&account).is_renamed = stored == Some(jwt);
            }
        }
        errors
    }

    /// Returns whether a `file` differs from its entry for another reason than an open write.
    fn is_foreign_change(&self, account: &str, file: Option<&File>) -> bool {
        let current = file.filter(|it| it.state == State::Current);
        match self.entries.get(account) {
            _ if self.disk.is_unwritten(account) => false,
            None => file.is_some() && !self.disk.failures().contains_key(account),
            Some(_) if !self.has_file(account) => false,
            Some(own) if self.disk.failures().contains_key(account) => {
                current.is_some_and(|it| Outline::of(&it.jwt).issued_at > own.issued_at)
            }
            Some(own) if own.file.is_deleted() => current.is_some(),
            Some(own) => file != Some(&own.file),
        }
    }

    /// Returns the Unix time at which [`run_timers`](Self::run_timers) has work.
    pub(super) fn next_timer(&self) -> Option<i64> {
        [&self.expiries, &self.starts]
            .into_iter()
            .filter_map(|it| Some(it.first()?.0))
            .min()
    }

    pub(super) fn run_timers(&mut self, now: Moment) {
        let pop_due = |timers: &mut BTreeSet<(i64, Key)>| {
            (timers.first()?.0 <= now.second()).then(|| timers.pop_first())?
        };
        while let Some((_, account)) = pop_due(&mut self.expiries) {
            // The file is set aside after this read, unless somebody has renewed it.
            self.refresh(&account);
        }
        while let Some((_, account)) = pop_due(&mut self.starts) {
            self.entry(&account).refusal = None;
            self.note_change(&account);
        }
        self.unapplied.retain(|_, it| it.until > now.time);
    }

    /// Removes and returns the accounts whose JWTs have changed or become valid.
    pub(super) fn take_changed(&mut self) -> BTreeSet<Key> {
        mem::take(&mut self.changed)
    }

    pub(super) fn facts(&self) -> Facts {
        let unapplied = self.unapplied.iter().take(NAMED_MAX);
        Facts {
            disk_error: self.disk.error().cloned(),
            busy_since: self.disk.busy_since(),
            lacks_system_account: false,
            fetch_error: None,
            expiries: self.expiries.iter().take(NAMED_MAX).cloned().collect(),
            unapplied: unapplied
                .map(|(key, it)| (key.clone(), it.reason.clone()))
                .collect(),
        }
    }

    /// Replaces the entry of an account, and later its file.
    fn replace(&mut self, account: &Key, state: State, jwt: &str) {
        self.record(
            account,
            Some(File {
                state,
                jwt: jwt.into(),
            }),
        );
        if self.has_file(account) {
            self.disk.write(account);
        }
    }

    /// Replaces the entry of an account.
    fn record(&mut self, account: &Key, file: Option<File>) {
        self.disowned.remove(account);
        if let Some(old) = self
            .entries
            .remove(account)
            .filter(|it| it.file.state == State::Current)
        {
            self.toggle_hash(&old.file);
            self.count -= 1;
            self.expiries.remove(&(old.expires, account.clone()));
            self.starts.remove(&(old.starts, account.clone()));
        }
        if let Some(file) = file {
            let issued_at = file.issued_at();
            let Outline {
                starts, expires, ..
            } = Outline::of(&file.jwt);
            if file.state == State::Current {
                self.toggle_hash(&file);
                self.count += 1;
                self.expiries
                    .extend((expires != i64::MAX).then(|| (expires, account.clone())));
                self.starts
                    .extend((starts > 0).then(|| (starts, account.clone())));
            }
            self.entries.insert(
                account.clone(),
                Entry {
                    file,
                    issued_at,
                    starts,
                    expires,
                    pushed_at: None,
                    is_renamed: false,
                    refusal: None,
                },
            );
        }
        self.note_change(account);
    }

    fn note_change(&mut self, account: &Key) {
        let issued_at = self
            .entries
            .get(account)
            .map_or(i64::MAX, |it| it.issued_at);
        if self
            .unapplied
            .get(account)
            .is_some_and(|it| it.issued_at <= issued_at)
        {
            self.unapplied.remove(account);
        }
        self.changed.insert(account.clone());
    }

    fn toggle_hash(&mut self, file: &File) {
        for (own, other) in self.hash.iter_mut().zip(hash_of(&file.jwt)) {
            *own ^= other;
        }
    }
}
