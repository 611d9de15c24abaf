//! Accounts: separate subject spaces, and the imports and mappings that connect subjects.
//!
//! [`Accounts::compile`] checks an [`AccountsSpec`] and turns it into an immutable table, which all
//! shards share. This module translates subjects. It does not depend on connections or messages.
//!
//! | file | content |
//! | --- | --- |
//! | `spec.rs` | accounts as the configuration describes them |
//! | `table.rs`, `slots.rs`, `account.rs`, `seats.rs` | compiled accounts, and their connections |
//! | `compile.rs`, `exports.rs`, `chains.rs`, `error.rs` | compilation and its checks |
//! | `import.rs`, `mapping.rs`, `built_in.rs` | imports and mappings |
//! | `transform.rs`, `function.rs` | rewriting of one subject |
//! | `narrowing.rs` | subjects that a change of permissions takes away, also behind imports |
//! | `pattern.rs`, `index.rs` | relations between patterns, and the search for patterns |

mod account;
mod built_in;
mod chains;
mod compile;
mod error;
mod exports;
mod function;
mod id;
mod import;
mod index;
mod mapping;
mod narrowing;
mod pattern;
mod seats;
mod slots;
mod spec;
mod table;
#[cfg(test)]
mod tests;
mod transform;

pub use account::Account;
pub(crate) use built_in::CLIENT_LISTS;
pub use built_in::check_domain;
pub use chains::SERVICE_CHAIN_MAX;
pub use compile::check_account;
pub use error::{AccountError, Part};
pub use id::{AccountId, DEFAULT_ACCOUNT, DEFAULT_SYSTEM_ACCOUNT};
pub use import::{ServiceImport, StreamImport};
pub use narrowing::Narrowing;
pub use pattern::{intersection, is_clean, literal_prefix};
pub use seats::Seats;
pub use spec::{
    AccountLimits, AccountSpec, AccountsSpec, DEFAULT_RESPONSE_THRESHOLD, DestinationSpec,
    ExportSpec, ImportSpec, Kind, Latency, LocalSubject, MappingSpec, ResponseType, Sampling,
};
pub use table::Accounts;
pub use transform::SubjectTransform;
