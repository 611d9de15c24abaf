//! Answers to the question of a link whether a message would reach anybody.

use crate::accounts::AccountId;

/// Subject in an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub(crate) account: AccountId,
    pub(crate) subject: Box<[u8]>,
}

/// What a shard knows about the receivers of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Whether a message may reach anybody on any shard.
    Known(bool),
    /// The subject answers an imported request, and only the shard with this number can
    /// [find its inbox](crate::engine::Engine::find_inbox).
    BehindRequest(u16, Address),
}
