//! What the members of a cluster agree on, and what they tell each other. CLUSTER.md in this crate
//! explains it. Nothing here starts or stops a stream.
//!
//! | file | content |
//! | --- | --- |
//! | `entry.rs`, `state.rs` | the committed streams and members |
//! | `proposals.rs`, `keeper.rs` | the way of changes into the hidden stream, and out of it |
//! | `messages.rs`, `roster.rs` | what members say, and what each has said last |
//! | `inventory.rs`, `founding.rs` | the store at a start, and the first catalogue |
//! | `registrar/`, `placement.rs` | the work of the catalogue's leader |
//! | `remedy.rs` | the commands that a refusal names if members are absent |
//! | `depositor.rs` | the consumers of streams in memory, on their way to the catalogue |
//! | `clusters.rs` | the other clusters, and which one answers a request |
//! | `courier.rs` | dead letters between members |

mod clusters;
mod courier;
mod depositor;
mod entry;
mod founding;
mod inventory;
mod keeper;
mod messages;
pub(crate) mod placement;
mod proposals;
mod registrar;
pub(crate) mod remedy;
mod roster;
mod shared;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use self::courier::Courier;
pub(crate) use self::depositor::Depositor;
pub(crate) use self::entry::{Entry, LogEnd, Profile, Stage};
pub(crate) use self::founding::Founding;
pub(crate) use self::inventory::Inventory;
pub(crate) use self::keeper::Keeper;
pub(crate) use self::messages::{
    Consent, Findings, Holding, Message, Plan, Progress, Pulse, Survey,
};
pub(crate) use self::registrar::{Registrar, check_majority, needs_rescue};
pub(crate) use self::roster::Roster;
pub(crate) use self::shared::Cluster;
