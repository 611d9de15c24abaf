//! JetStream without I/O, clocks or threads.
//!
//! [`Streams::step`] takes the time and [`Input`](interface::Input), and produces
//! [`Output`](interface::Output). The README of this crate explains the design.
//!
//! | folder | job |
//! | --- | --- |
//! | `server` | all streams of a server: their start, their input and their stop |
//! | `member` | making this server what the catalogue says, and reporting to the others |
//! | `tasks` | running the streams and groups of this server |
//! | `catalogue` | what the members of a cluster agree on, and tell each other |
//! | `replica`, `restore` | the turns of a stream that is a replica, or is being restored |
//! | `stream` | one stream and its handlers, with mirrors and sources |
//! | `replicator` | moving changes between the contents, the group and the files of a replica |
//! | `contents` | all of a stream that recovery rebuilds |
//! | `consumer` | deliveries and acknowledgements |
//! | `go_format` | backups, and the import from nats-server |
//! | `commit` | what a stream writes and when, and the output that waits for it |
//! | `consensus` | Raft: one group and its log |
//! | `store` | the messages of one stream, in segments |
//! | `services` | what all streams share: accounts, limits and the health of the member |
//! | `files` | blocking work on files, which runs in disk jobs |
//! | `api` | the requests and answers of the JetStream API |
//! | `links`, `subjects` | output to clients; filters and indexes of subjects |
//! | `format` | the bytes of the stored files |
//! | `runtime` | time, disk jobs and the work budget of a task |
//! | `interface` | the types that the caller sees |
//! | `simulated`, `fuzzing` | a disk in memory, and entry points for tests |
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   fuzzing, server > member > tasks > catalogue > replica, restore > stream > replicator >
//!   contents > consumer, go_format > commit, consensus, store > services > files > api >
//!   links, subjects > format, runtime, simulated > interface
//! ```
#![forbid(unsafe_code)]

pub mod api;
mod catalogue;
mod commit;
mod consensus;
mod consumer;
mod contents;
mod files;
mod format;
pub mod fuzzing;
mod go_format;
pub mod interface;
mod links;
mod member;
mod replica;
mod replicator;
mod restore;
mod runtime;
mod server;
mod services;
pub mod simulated;
mod store;
mod stream;
mod subjects;
mod tasks;

pub use consensus::pledge_in;
pub use files::rescue::request_rescue;
pub use files::{Check, check, rename_account, with_spare_room};
pub use go_format::{Clearance, go_checksum, judge_old_files};
pub use server::{DryRunMember, Streams, dry_run};
