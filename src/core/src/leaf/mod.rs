//! The hubs that this server dials, and the subjects that may cross a leaf connection.
//!
//! A *leaf connection* joins one account of this server to one account of another. The *leaf*
//! dials, and the *hub* accepts. A [`Remote`] describes one such connection at the leaf. This
//! module does not depend on sockets or a clock.

mod compression;
mod lists;
mod remote;

pub use compression::{Compression, Packing, ROUND_TRIP_DEFAULT};
pub(crate) use lists::{
    ALL_OF_API, Border, entry, is_exempt_in_go, may_be_reply, outbound, rules_of_hub, stays_local,
    told_lists, told_publish_lists,
};
pub use remote::{HubDial, HubGreeting, LeafConfig, Remote, RemoteLogin, Version};
