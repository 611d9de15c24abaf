//! The JWTs of all accounts, in memory or in a directory, and the rules for replacing them.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_access::auth::jwt::{AccountJwt, Denial, Outline, Trust, hash_of};
use gnatsd_config::ResolverOptions;
use jiff::Timestamp;
use log::{error, warn};

use super::directory::{Directory, State};

/// Time after a push or deletion in which other members may still send the JWT before it.
const SPREAD_TIME: Duration = Duration::from_secs(10);

/// SHA-256 of a JWT, or the XOR of several.
type Hash = [u8; 32];

#[derive(Debug)]
struct Entry {
    hash: Hash,
    expires: i64,
    /// The JWT if there is no directory.
    text: Option<String>,
}

/// All JWTs. Only those that have arrived through this server are known to be valid.
#[derive(Debug)]
pub(super) struct Store {
    options: Arc<ResolverOptions>,
    trust: Arc<Trust>,
    system_account: Arc<str>,
    directory: Option<Directory>,
    /// Accounts whose JWTs a reload or somebody else has changed.
    noticed: BTreeSet<Arc<str>>,
    entries: BTreeMap<Arc<str>, Entry>,
    /// XOR of the hashes of all entries.
    hash: Hash,
    /// The entries that will expire, by that Unix time.
    expiries: BTreeSet<(i64, Arc<str>)>,
    /// Accounts with a recent push or deletion, each with its time and the `iat` that it outranks.
    recent: HashMap<Arc<str>, (Instant, i64)>,
    /// The keys of `recent`, oldest first.
    recent_order: VecDeque<(Instant, Arc<str>)>,
    /// Why the last change of the directory has failed.
    write_error: Option<String>,
}

impl Store {
    /// Reads the directory, and adds the preloaded JWTs.
    pub(super) fn open(
        options: &Arc<ResolverOptions>,
        trust: Arc<Trust>,
        system_account: Arc<str>,
    ) -> Result<Self, String> {
        let mut store = Store {
            options: Arc::default(),
            trust,
            system_account,
            noticed: BTreeSet::new(),
            directory: options
                .directory
                .as_deref()
                .map(Directory::open)
                .transpose()?,
            entries: BTreeMap::new(),
            hash: Hash::default(),
            expiries: BTreeSet::new(),
            recent: HashMap::new(),
            recent_order: VecDeque::new(),
            write_error: None,
        };
        store.reload(options)?;
        store.noticed.clear();
        store.write_error.take().map_or(Ok(store), Err)
    }

    /// Reads the directory again. A preloaded JWT that has not changed undoes no push or deletion.
    pub(super) fn reload(&mut self, options: &Arc<ResolverOptions>) -> Result<(), String> {
        let listed = self.directory.as_ref().map(Directory::list).transpose()?;
        let old = std::mem::replace(&mut self.options, Arc::clone(options));
        let known = self.entries.keys().map(ToString::to_string);
        for account in BTreeSet::from_iter(known.chain(listed.into_iter().flatten())) {
            if self.directory.is_none() && !options.preload.contains_key(&account) {
                self.notice(&account, None);
            } else if let Err(reason) = self.read(&account) {
                error!("The resolver {reason}");
            }
        }
        for (account, jwt) in options
            .preload
            .iter()
            .filter(|it| old.preload.get(it.0) != Some(it.1))
        {
            self.noticed.insert(account.as_str().into());
            if self.directory.is_none() {
                self.record(account, Some(jwt));
            } else if let Err(denial) = self.offer_with(account, jwt, 1) {
                warn!("The preloaded JWT of account {account} is not used: {denial}");
            }
        }
        Ok(())
    }

    pub(super) fn options(&self) -> &Arc<ResolverOptions> {
        &self.options
    }

    pub(super) fn trust(&self) -> &Trust {
        &self.trust
    }

    pub(super) fn has(&self, account: &str) -> bool {
        self.entries.contains_key(account)
    }

    pub(super) fn hash(&self) -> &[u8] {
        &self.hash
    }

    pub(super) fn write_error(&self) -> Option<&str> {
        self.write_error.as_deref()
    }

    /// Returns the sorted accounts that follow the name `after`.
    pub(super) fn accounts(&self, after: &str) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.entries
            .range::<str, _>((Excluded(after), Unbounded))
            .map(|it| it.0)
    }

    /// Returns the accounts that will expire, each after its Unix time, the earliest first.
    pub(super) fn expiries(&self) -> impl Iterator<Item = &(i64, Arc<str>)> {
        self.expiries.iter()
    }

    /// Returns the unchecked JWT of an account.
    pub(super) fn read(&mut self, account: &str) -> Result<Option<String>, String> {
        let Some(directory) = &self.directory else {
            return Ok(self.entries.get(account).and_then(|it| it.text.clone()));
        };
        let text = directory.read(account, State::Current)?;
        self.notice(account, text.as_deref());
        Ok(text)
    }

    /// Returns the latest JWT of an account, which may have expired.
    pub(super) fn load(&mut self, account: &str) -> Result<AccountJwt, Denial> {
        let text = self.read_latest(account).map_err(Denial::fault)?;
        let text = text.ok_or_else(|| Denial::fault("the resolver does not have the account"))?;
        self.verify(account, &text)
            .map_err(|it| it.within("account JWT"))
    }

    fn read_latest(&mut self, account: &str) -> Result<Option<String>, String> {
        match (self.read(account)?, &self.directory) {
            (None, Some(directory)) => directory.read(account, State::Expired),
            (text, _) => Ok(text),
        }
    }

    /// Checks a text that should be the JWT of `account`.
    pub(super) fn verify(&self, account: &str, text: &str) -> Result<AccountJwt, Denial> {
        let jwt = AccountJwt::read(text, &self.trust, Timestamp::now())?;
        match **jwt.key() == *account {
            true => Ok(jwt),
            false => Err(Denial::fault(format!(
                "sub is another account, {}",
                jwt.key()
            ))),
        }
    }

    /// Stores a pushed JWT, even an older one: members that are nats-servers do so, too.
    pub(super) fn push(&mut self, jwt: &AccountJwt) -> Result<(), String> {
        let (account, issued_at) = (jwt.key(), jwt.terms().label.issued_at);
        let old = self.read_latest(account).ok().flatten();
        self.write(jwt)?;
        if old.is_some_and(|old| Outline::of(&old).issued_at > issued_at) {
            warn!(
                "The pushed JWT of account {account} replaces a younger one, with its revocations"
            );
        }
        self.mark_recent(account, issued_at);
        Ok(())
    }

    /// Stores and returns the JWT of another member, unless the own one is the same or younger.
    pub(super) fn offer(
        &mut self,
        account: &str,
        text: &str,
    ) -> Result<Option<AccountJwt>, Denial> {
        self.offer_with(account, text, 0)
    }

    /// Like [`offer`](Self::offer), but the JWT must be younger by `lead` seconds.
    fn offer_with(
        &mut self,
        account: &str,
        text: &str,
        lead: i64,
    ) -> Result<Option<AccountJwt>, Denial> {
        if self
            .entries
            .get(account)
            .is_some_and(|it| it.hash == hash_of(text))
        {
            return Ok(None);
        }
        let jwt = self.verify(account, text)?;
        let issued_at = jwt.terms().label.issued_at;
        let own = self.read_latest(account).map_err(Denial::fault)?;
        let own = own.and_then(|own| self.verify(account, &own).ok());
        // Without a system account, nobody could push a better JWT.
        let own = own.filter(|it| {
            *self.system_account != *account
                || it.terms().expires > Timestamp::now().as_second()
                || it.terms().expires >= jwt.terms().expires
        });
        let keeps_own = own.is_some_and(|it| {
            it.terms().jwt == text || it.terms().label.issued_at.saturating_add(lead) > issued_at
        });
        let is_outranked = self
            .recent
            .get(account)
            .is_some_and(|(at, rank)| at.elapsed() < SPREAD_TIME && *rank >= issued_at);
        if keeps_own || is_outranked {
            return Ok(None);
        }
        self.write(&jwt).map_err(Denial::fault)?;
        Ok(Some(jwt))
    }

    fn write(&mut self, jwt: &AccountJwt) -> Result<(), String> {
        let (account, text) = (jwt.key(), &jwt.terms().jwt);
        if self.entries.len() >= self.options.limit && !self.entries.contains_key(account) {
            return Err(format!(
                "the resolver is at its limit of {} JWTs",
                self.options.limit
            ));
        }
        self.change(|directory| directory.write(account, text))?;
        self.write_error = None;
        self.record(account, Some(text));
        Ok(())
    }

    pub(super) fn delete(&mut self, account: &str) -> Result<(), String> {
        let old = self.read(account).ok().flatten();
        let state = (!self.options.deletes_files).then_some(State::Deleted);
        self.change(|directory| directory.retire(account, state))?;
        self.record(account, None);
        if let Some(old) = old {
            self.mark_recent(&account.into(), Outline::of(&old).issued_at);
        }
        Ok(())
    }

    /// Makes all changes so far durable.
    pub(super) fn sync(&mut self) -> Result<(), String> {
        self.change(Directory::sync)
    }

    /// Sets the files aside that have expired at the Unix time `now`. They outrank older JWTs.
    pub(super) fn expire(&mut self, now: i64) {
        while let Some(due) = self.expiries.first().filter(|it| it.0 <= now).cloned() {
            let account = &due.1;
            // Somebody may have replaced the file.
            let is_read = self.read(account).is_ok();
            if self.expiries.remove(&due)
                && is_read
                && self.directory.is_some()
                && self
                    .change(|it| it.retire(account, Some(State::Expired)))
                    .is_ok()
            {
                self.record(account, None);
            }
        }
    }

    fn change(
        &mut self,
        change: impl FnOnce(&Directory) -> Result<(), String>,
    ) -> Result<(), String> {
        let result = self.directory.as_ref().map_or(Ok(()), change);
        result.inspect_err(|reason| self.write_error = Some(reason.clone()))
    }

    fn mark_recent(&mut self, account: &Arc<str>, issued_at: i64) {
        let now = Instant::now();
        while let Some((at, old)) = self
            .recent_order
            .pop_front_if(|it| it.0 + SPREAD_TIME <= now)
        {
            if self.recent.get(&old).is_some_and(|it| it.0 == at) {
                self.recent.remove(&old);
            }
        }
        self.recent.insert(Arc::clone(account), (now, issued_at));
        self.recent_order.push_back((now, Arc::clone(account)));
    }

    /// Removes and returns the accounts whose JWTs a reload or somebody else has changed.
    pub(super) fn take_noticed(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.noticed)
    }

    pub(super) fn has_noticed(&self) -> bool {
        !self.noticed.is_empty()
    }

    fn notice(&mut self, account: &str, text: Option<&str>) {
        if self.record(account, text) {
            self.noticed.insert(account.into());
        }
    }

    /// Updates the entry of an account. Returns whether it has changed.
    fn record(&mut self, account: &str, text: Option<&str>) -> bool {
        let hashes = [
            self.entries.get(account).map(|it| it.hash),
            text.map(hash_of),
        ];
        if hashes[0] == hashes[1] {
            return false;
        }
        for hash in hashes.iter().flatten() {
            self.hash = std::array::from_fn(|at| self.hash[at] ^ hash[at]);
        }
        if let Some((account, old)) = self.entries.remove_entry(account) {
            self.expiries.remove(&(old.expires, account));
        }
        if let Some((text, hash)) = text.zip(hashes[1]) {
            let (account, expires) = (Arc::<str>::from(account), Outline::of(text).expires);
            self.expiries
                .extend((expires != i64::MAX).then(|| (expires, Arc::clone(&account))));
            let text = self.directory.is_none().then(|| text.to_owned());
            self.entries.insert(
                account,
                Entry {
                    hash,
                    expires,
                    text,
                },
            );
        }
        true
    }
}
