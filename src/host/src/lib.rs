//! Services of the machine for all parts of the server: limits, files, the log and randomness.
//!
//! - [`files`] reads and writes the files that an operator names, and [`logging`] writes the log.
//! - [`scheduling`] finds out whether the process may change priorities, and [`system_memory`] how
//!   much memory it may use. [`random`] has the random bytes of the system.
//! - [`text`] formats system errors and addresses as Go does. [`published`] holds values that are
//!   replaced while the server runs.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   logging > files, scheduling, system_memory > text, published, random
//! ```
#![forbid(unsafe_code)]

pub mod files;
pub mod logging;
pub mod published;
pub mod random;
pub mod scheduling;
pub mod system_memory;
pub mod text;
