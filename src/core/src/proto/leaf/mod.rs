//! Protocol between a leaf node and its hub.

mod info;

pub use info::HubInfo;
