//! What the resolver takes from its caller, and what it asks for.

use std::sync::Arc;

use gnatsd_access::auth::jwt::{Denial, Outline, Trust};
use gnatsd_access::auth::nkey::{self, KeyKind};
use gnatsd_config::ResolverOptions;
use gnatsd_core::accounts::Accounts;
use gnatsd_core::auth::AccountTerms;
use gnatsd_core::time::Time;
use jiff::Timestamp;

use super::tenants::Update;

/// Public key of an account.
pub type Key = Arc<str>;

/// Returns whether a text is the public key of an account.
pub fn is_account_key(text: &str) -> bool {
    nkey::decode(KeyKind::Account, text).is_ok()
}

/// The present on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// Time for timeouts, which never goes back.
    pub time: Time,
    /// Time of day, by which JWTs expire.
    pub wall: Timestamp,
}

impl Moment {
    /// Returns the Unix time.
    pub fn second(self) -> i64 {
        self.wall.as_second()
    }
}

/// The settings that no reload changes.
pub struct Setup {
    /// The trusted operators.
    pub trust: Arc<Trust>,
    /// Start of the reply subjects of this server, with its last dot.
    pub inbox: String,
}

/// The settings that a reload replaces.
pub struct Settings {
    /// The block `resolver` with the preloaded JWTs.
    pub options: Arc<ResolverOptions>,
    /// Table without tenants. It names the system account.
    pub table: Accounts,
    /// Further accounts that must be loaded without a login, such as those with streams.
    pub needed: Vec<Key>,
    /// Whether the system account can have other servers.
    pub has_peers: bool,
    /// Name of the cluster, if it has gateways.
    pub region: Option<String>,
}

/// Something that has happened. `L` stands for a login.
pub enum Input<L> {
    /// A login needs an account that is not in effect. The caller limits their number.
    Login(Key, L),
    /// Another server uses this account.
    Announced(Key),
    /// A new member or hub can be asked for JWTs.
    NewPeer,
    /// A message of the system account has arrived.
    Message(Message),
    /// The account server has answered with a JWT, which is empty if it has none, or has failed.
    Fetched(Key, Result<String, String>),
    /// The [`DiskJob`] has ended.
    Disk(DiskResult),
    /// The configuration has been reloaded.
    Reload(Box<Settings>),
}

/// A message in the system account.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// Subject of the message.
    pub subject: Vec<u8>,
    /// Reply subject, or empty.
    pub reply: Vec<u8>,
    /// Payload of the message.
    pub payload: Vec<u8>,
    /// If set, the payload is JSON, which the caller sends in this field of its usual answer.
    pub field: Option<&'static str>,
}

impl Message {
    pub(super) fn new(subject: impl Into<Vec<u8>>, payload: impl Into<Vec<u8>>) -> Self {
        Message {
            subject: subject.into(),
            payload: payload.into(),
            ..Message::default()
        }
    }

    /// Returns the payload, or an empty text if it is not UTF-8.
    pub(super) fn text(&self) -> &str {
        str::from_utf8(self.payload.trim_ascii()).unwrap_or_default()
    }
}

/// The way to the other servers, as it is during one step.
pub struct Network<'a> {
    /// Whether the caller takes messages.
    pub has_room: bool,
    /// Returns the number of servers that may answer a lookup. A step calls it at most once.
    pub count_peers: &'a dyn Fn() -> usize,
}

/// What the caller must do after a step, in the order of these fields.
pub struct Effects<L> {
    /// Work for the directory. The next job follows only after its result.
    pub job: Option<DiskJob>,
    /// Accounts to fetch from the account server. An empty key asks only whether that works.
    pub fetches: Vec<Key>,
    /// Errors for the log, whose rate the caller limits.
    pub errors: Vec<String>,
    /// New accounts. The other effects wait until all shards have them.
    pub update: Option<Update>,
    /// The logins that can continue.
    pub logins: Vec<(L, Result<Arc<AccountTerms>, Denial>)>,
    /// Messages to publish in the system account.
    pub messages: Vec<Message>,
    /// Whether this step has completed a reload.
    pub is_reloaded: bool,
}

/// State of a stored JWT. One that is not current still outranks the older JWTs of other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The account exists.
    Current,
    /// The JWT has been set aside after its expiry.
    Expired,
    /// The operator has deleted the account at this Unix time.
    Deleted(i64),
}

/// The stored JWT of an account, which nobody may have checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// State of the JWT.
    pub state: State,
    /// Content of the file. It is empty for a deleted account that this server never had.
    pub jwt: Arc<str>,
}

impl File {
    pub(super) fn is_deleted(&self) -> bool {
        matches!(self.state, State::Deleted(_))
    }

    /// Returns the `iat` of the JWT, or the time of its deletion if that is later.
    pub fn issued_at(&self) -> i64 {
        let own = Outline::of(&self.jwt).issued_at;
        match self.state {
            State::Deleted(at) => own.max(at),
            _ => own,
        }
    }
}

/// Work for the directory: first the writes and one sync, and then the reads.
#[derive(Debug, Default)]
pub struct DiskJob {
    /// The new file of each account. `None` removes the current one.
    pub writes: Vec<(Key, Option<File>)>,
    /// Accounts whose files are read.
    pub reads: Vec<Key>,
    /// Whether the files of all other accounts are read, too.
    pub reads_all: bool,
}

/// Result of a [`DiskJob`].
#[derive(Debug, Default)]
pub struct DiskResult {
    /// The accounts whose writes are not durable, with the reasons.
    pub failures: Vec<(Key, String)>,
    /// The file of each account that was read, if it has one, or the reason for a failure.
    pub files: Vec<(Key, Result<Option<File>, String>)>,
}

/// What an operator must know about the resolver.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Why a JWT that is in effect is not stored, or a file cannot be read.
    pub disk_error: Option<String>,
    /// Why the last request to the account server has failed.
    pub fetch_error: Option<String>,
    /// Start of a piece of work that has not ended yet.
    pub busy_since: Option<Time>,
    /// Whether the system account admits nobody.
    pub lacks_system_account: bool,
    /// The accounts that expire first, each after its Unix time.
    pub expiries: Vec<(i64, Key)>,
    /// Some accounts whose latest change is not in effect on all members, with the reasons.
    pub unapplied: Vec<(Key, String)>,
}
