//! A disk in memory that can crash and fail, for tests, fuzz targets and the simulator.
//!
//! It promises only what [`Disk`](crate::interface::Disk) promises. A power failure keeps any
//! subset of the unsynced sectors and of the unsynced changes of names, and any unsynced length.

mod disk;
mod file;
mod random;
#[cfg(test)]
mod tests;
mod tree;

pub use disk::{Counts, Fault, SimulatedDisk};
pub use random::Random;
