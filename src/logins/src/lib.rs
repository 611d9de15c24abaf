//! The two protocols that a login can wait for, as state machines.
//!
//! [`resolver`] keeps the accounts of an operator, and [`callout`] asks the auth services. Neither
//! depends on sockets, clocks, threads or files: each call takes the time, and `step` returns what
//! the caller must do. Their threads are in `src/system`.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   callout > resolver
//! ```
#![forbid(unsafe_code)]

pub mod callout;
pub mod resolver;
