//! Definition of an option, and the search for it in the tables of a configuration block. The file
//! as a whole is treated as a block, too.
//!
//! Each option is defined by one [`Opt`] in a table below `options/`.

use super::error::Reason;
use super::findings::Findings;
use super::flag::Flag;
use crate::conf::{Entry, Value};

/// Definition of a configuration option: its names, description, default, effect and tests.
///
/// `T` is the block that the option belongs to. The operator reference is generated from these
/// definitions (see `reference.rs`).
#[cfg_attr(not(test), allow(dead_code, reason = "the pages need all fields"))]
pub(super) struct Opt<T: 'static> {
    /// Configuration keys that set this option, in lowercase. Matching is case-insensitive. Empty
    /// for options that exist only as a flag.
    pub(super) keys: &'static [&'static str],
    /// Command-line flag that sets this option, if any.
    pub(super) flag: Option<Flag>,
    /// Description of the option for the operator reference, in complete sentences.
    pub(super) about: &'static str,
    /// Default value as written in the configuration file. Empty if the option is not set by
    /// default.
    pub(super) default: &'static str,
    /// Usage example for an option with no default. May span several lines.
    pub(super) example: &'static str,
    /// Whether the value is a secret that must be hidden from the process list.
    pub(super) is_secret: bool,
    /// Whether the value is a duration. If so, an unquoted number with a suffix, such as `2m`,
    /// triggers a warning.
    pub(super) is_duration: bool,
    /// Whether an empty string reaches the effect, which may refuse it. For other options it means
    /// "not set". This is for options whose absence could remove a login, TLS or a restriction.
    pub(super) needs_value: bool,
    /// The warning if an empty variable leaves the option unset.
    pub(super) if_unset_by_variable: Option<&'static str>,
    /// When a change to this option takes effect in a running server.
    pub(super) change: Change,
    pub(super) effect: Effect<T>,
    /// Test cases for this option, as inputs with their expected results.
    #[cfg(test)]
    pub(super) tests: &'static [super::test_support::Test],
}

impl<T> Opt<T> {
    /// Default field values for option definitions, for use as `..Opt::NEW`.
    pub(super) const NEW: Opt<T> = Opt {
        keys: &[],
        flag: None,
        about: "",
        default: "",
        example: "",
        is_secret: false,
        is_duration: false,
        needs_value: false,
        if_unset_by_variable: None,
        change: Change::Restart,
        effect: Effect::Unsupported,
        #[cfg(test)]
        tests: &[],
    };

    /// Returns what the reader of a block needs to know about this option.
    pub(super) fn key(&self) -> Key {
        Key {
            names: self.keys,
            needs_value: self.needs_value,
            if_unset_by_variable: self.if_unset_by_variable,
            is_simple: matches!(self.effect, Effect::Set(_)),
            is_unsupported: matches!(self.effect, Effect::Unsupported),
        }
    }
}

/// The part of an [`Opt`] that does not depend on the type of its block. Code that needs no more is
/// compiled once, and not for each kind of block.
pub(super) struct Key {
    /// See [`Opt::keys`].
    pub(super) names: &'static [&'static str],
    /// See [`Opt::needs_value`].
    pub(super) needs_value: bool,
    /// See [`Opt::if_unset_by_variable`].
    pub(super) if_unset_by_variable: Option<&'static str>,
    /// Whether the effect is [`Effect::Set`].
    pub(super) is_simple: bool,
    /// Whether the effect is [`Effect::Unsupported`].
    pub(super) is_unsupported: bool,
}

/// Looks up a key by one of its names, ignoring case.
pub(super) fn find_key<'a>(keys: &'a [Key], name: &str) -> Option<&'a Key> {
    let name = name.to_lowercase();
    keys.iter().find(|key| key.names.contains(&name.as_str()))
}

/// When a changed value takes effect in a running server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The new value applies immediately, including to existing connections.
    Live,
    /// The new value applies only to new connections.
    NewConnections,
    /// The new value requires a server restart.
    Restart,
}

/// Action to take when an option appears in the configuration.
pub(super) enum Effect<T: 'static> {
    /// Set an option from a simple value. Only options with this effect can have a flag.
    Set(fn(&mut T, &Value) -> Result<(), Reason>),
    /// Set the option from the whole entry, for nested values or when the source position is
    /// needed.
    Read(fn(&mut T, &Entry, &mut Findings)),
    /// Accept the option and do nothing, because the requested behavior is always enabled.
    Granted,
    /// Refuse the option, because this version does not support it. Ignoring it could leave the
    /// server unprotected.
    Unsupported,
    /// Ignore the option and log a warning. The string explains the consequences.
    Missing(&'static str),
}

/// Returns the canonical name of the option set by `key`, or `None` for an unknown key.
pub(super) fn option_name<T>(tables: &[&'static [Opt<T>]], key: &str) -> Option<&'static str> {
    find_option(tables, key).map(|option| option.keys[0])
}

/// Looks up an option definition by key, ignoring case.
pub(super) fn find_option<T>(tables: &[&'static [Opt<T>]], key: &str) -> Option<&'static Opt<T>> {
    let name = key.to_lowercase();
    let mut options = tables.iter().copied().flatten();
    options.find(|option| option.keys.contains(&name.as_str()))
}
