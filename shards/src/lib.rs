//! Thread-per-core runtime: each shard is one pinned thread with one driver and one service.
//!
//! A **shard** is a thread with its sockets and its [`Service`]. Shards share nothing except the
//! **lanes**, which are bounded queues of batches between each pair of shards. Other comments also
//! call them "inter-shard queues". This crate starts the threads, reports which sockets are ready,
//! delivers control messages, and puts idle shards to sleep without losing a wake-up. It does not
//! read or write the sockets and does not depend on a protocol.
//!
//! ```text
//!   any thread                     shard thread `<name>-<n>`
//!  +------------+   control    +---------------------------------------+
//!  | Handle<C>  |--(channel)-->| run_loop                              |
//!  |  send      |              |   1. control messages (bounded)       |
//!  |  wake      |--(eventfd)-->|   2. service.turn(io) -> Next         |
//!  +------------+  if asleep   |   3. Again      driver.turn()         |
//!                              |      Park(at)   announce, check again,|
//!                              |                 driver.park(at)       |
//!                              |      Stop       end the loop          |
//!                              +------------------+--------------------+
//!                                                 | Io: attach, arm, take_ready
//!                                   +-------------+-------------+
//!                                   |  driver: uring | epoll    |
//!                                   +---------------------------+
//! ```
//!
//! # Modules
//! A module imports only modules of lower layers:
//!
//! ```text
//!   runtime > shard > run_loop > config, driver, handle, lanes, scheduling_trial, spin >
//!   ring, time_slice, wake >
//!   error, memory, placement, probe, reusing_allocator, send_queue, service, sync, yielding
//! ```
//!
//! - `runtime.rs`, `shard.rs` and `handle.rs`: starting and stopping the threads, and sending
//!   messages to them ([`start`], [`Runtime`], [`Handle`]).
//! - `service.rs`: the interface between a shard and the code that runs on it ([`Service`], [`Io`],
//!   [`Next`]).
//! - `lanes.rs`: the queues between shards ([`Lanes`]), built on the ring buffer in `ring.rs`.
//! - `run_loop.rs`: the loop in the picture. Both drivers use the same code.
//! - `spin.rs`: decides whether to wait without sleeping for a short time.
//! - `yielding.rs`: lets other threads run between the turns of a busy shard.
//! - `wake.rs`: the protocol for sleeping and waking.
//! - `driver/`: socket readiness. Only `executor.rs` imports glommio, and only `kernel_ring.rs`
//!   exchanges addresses with io_uring.
//! - `probe.rs`: checks whether this process may use io_uring, and what prevents it.
//! - `placement.rs`: selects a CPU for each shard.
//! - `time_slice.rs`: lets a pinned shard interrupt other programs when it wakes up.
//! - `scheduling_trial.rs`: checks whether a seccomp filter allows pinning and priorities.
//! - `memory.rs` and `reusing_allocator.rs`: what becomes of large blocks and freed memory.
//! - `send_queue.rs`: the amount of data that a socket still has to deliver.
//! - `sync.rs` and `models.rs`: atomics that can be replaced by those of loom, and the loom models.
//!
//! # Drivers
//! `uring` keeps one-shot polls armed in an io_uring instance of its own, inside a task of a
//! glommio executor. `epoll` keeps level-triggered registrations in an epoll instance. Both
//! implement [`Io`], and a service cannot tell them apart. [`DriverChoice::Auto`] selects `uring`
//! if the kernel allows it.
//!
//! # Conventions
//! This crate never blocks a shard and never writes a log. Texts for the operator are returned by
//! [`Runtime::warnings`] or in a [`ShardFailure`]. `unsafe` code exists only in `ring.rs` (slots
//! that move between threads), `memory.rs` and `reusing_allocator.rs` (calls to the allocator),
//! `send_queue.rs` (one system call), `time_slice.rs` (two system calls), `scheduling_trial.rs` (a
//! child process) and `driver/kernel_ring.rs` (requests to io_uring).

#![deny(unsafe_op_in_unsafe_fn, clippy::undocumented_unsafe_blocks)]
// `--cfg loom` builds only what the models in `models.rs` need.
#![cfg_attr(loom, allow(dead_code, unused_imports))]

mod config;
mod error;
mod lanes;
mod memory;
mod placement;
mod reusing_allocator;
mod ring;
mod send_queue;
mod service;
mod sync;
mod time_slice;
mod wake;
mod yielding;

#[cfg(not(loom))]
mod driver;
#[cfg(not(loom))]
mod handle;
#[cfg(not(loom))]
mod probe;
#[cfg(not(loom))]
mod run_loop;
#[cfg(not(loom))]
mod runtime;
#[cfg(not(loom))]
mod scheduling_trial;
#[cfg(not(loom))]
mod shard;
#[cfg(not(loom))]
mod spin;

#[cfg(all(test, loom))]
mod models;

pub use config::{Config, DriverChoice, DriverKind, LaneConfig, UnknownDriver};
#[cfg(not(loom))]
pub use driver::executor::prepare_process;
pub use error::{ShardFailure, StartError};
#[cfg(not(loom))]
pub use handle::{Handle, ShardEnded};
pub use lanes::Lanes;
pub use memory::{
    avoid_allocator_pauses, release_free_memory, set_mmap_threshold, set_trim_threshold,
};
pub use reusing_allocator::ReusingAllocator;
#[cfg(not(loom))]
pub use runtime::{Runtime, start, start_with_spare};
#[cfg(not(loom))]
pub use scheduling_trial::try_scheduling_calls;
pub use send_queue::unacknowledged_bytes;
pub use service::{
    Io, LONG_TURN, LoopStats, Next, Ready, Service, ShardId, SocketWrite, TURN_LIMITS, Token,
};
pub use time_slice::shorten_time_slice;
