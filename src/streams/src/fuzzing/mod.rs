//! Entry points for the fuzz targets that need private items of this crate.

pub use crate::consensus::fuzzing::{group_frames, group_log};
pub use crate::go_format::fuzzing::*;
pub use crate::replica::fuzzing::replica_entries;
