//! Tests of the runtime that can share a process. `process.rs` and `refusal.rs` need their own.

#[path = "../support/mod.rs"]
mod support;

mod drivers;
mod lanes;
mod spinning;
mod stats;
