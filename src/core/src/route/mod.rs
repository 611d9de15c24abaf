//! Members of the cluster and the routes between them.
//!
//! A [`Mesh`] decides which names to resolve, which addresses to dial, and which of two connections
//! between the same servers stays. It does not depend on sockets or a clock. Its caller does the
//! [`Task`]s that it asks for, and reports what happens to the connections.
//!
//! | file | content |
//! | --- | --- |
//! | `members.rs` | the connected servers, and the connections to each |
//! | `pins.rs` | which of these connections carries an account |
//! | `target.rs` | a configured or reported URL, and the addresses that it stands for |
//! | `dialler.rs` | when to resolve a name, and which address to dial next |
//! | `gossip.rs` | what the members are told about each other |
//! | `roster.rs` | the servers that have been members, and are missing now |
//! | `mesh.rs` | connects these parts |
//! | `pieces.rs` | the form of frames on the channels beside a route |
//!
//! # Time until the mesh is complete
//!
//! Two servers that can reach each other have their route **150 s** after the last fault of the
//! network, with the default options. This is the sum of three times:
//!
//! 1. A dead connection is closed after at most `ping_max + 1` PING intervals of 30 s: 90 s.
//! 2. Each server reports each of its members to the others again every 30 s.
//! 3. An address is dialled again after at most 30 s.
//!
//! A route only returns if one of its servers knows the address of the other. The address can be in
//! `routes`, or a common member reports it. A reported address is kept for an hour after its route
//! has ended. `connect_retries` replaces this hour with a number of attempts.

mod address;
mod dialler;
mod gossip;
mod members;
mod mesh;
pub(crate) mod pieces;
mod pins;
mod roster;
mod target;
#[cfg(test)]
mod tests;

pub use address::{Address, ClientUrls, Dial, DialId, Lookup, RouteUrl, Task};
pub(crate) use dialler::Attempt;
pub use dialler::{DownRoute, Failure, MeshConfig, Plan};
pub use members::Slot;
pub use mesh::{InfoSubject, Membership, Mesh, Registration, Rejection};
pub use pins::Carried;
pub use roster::{Identity, MemberState, MemberStatus};
