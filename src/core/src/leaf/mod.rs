//! The hubs that this server dials as a leaf node.
//!
//! A *leaf connection* joins one account of this server to one account of another. The *leaf*
//! dials, and the *hub* accepts. A [`Remote`] describes one such connection at the leaf. This module
//! does not depend on sockets or a clock.

mod remote;

pub use remote::{HubDial, HubGreeting, HubUrl, LeafConfig, Remote, RemoteLogin};
