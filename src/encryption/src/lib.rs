//! Encryption at rest, as a [`Disk`](gnatsd_streams::interface::Disk) on top of another one.
//!
//! The streams never see a key, so none of their files can be left out by mistake. Each server has
//! its own keys, and the members of a cluster exchange plain messages. FORMAT.md in the crate
//! `gnatsd-streams` describes the files.
//!
//! A sector is the unit, and not a record. All kinds of files then get one treatment, a member
//! needs no key of another one, and a small message costs no nonce and tag of its own.
//!
//! | file | job |
//! | --- | --- |
//! | `disk.rs` | the disk that the streams see, which sends each path to its kind of file |
//! | `unlock.rs` | the start: finding or adding data keys, and encrypting a plain store |
//! | `key_file.rs` | the data keys under the configured key |
//! | `changes.rs` | the count of the changes of the key, which outdated key files fail |
//! | `files.rs` | reading and writing at any offset of a file of sectors |
//! | `sector.rs` | the ciphers |
//! | `go_files.rs` | the encrypted files of nats-server, for an import |
//! | `go_tree.rs` | searches among the files of nats-server |
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   fuzzing, tests > disk > unlock > changes, files, go_files, key_file > go_tree, sector
//! ```
#![forbid(unsafe_code)]

mod changes;
mod disk;
mod files;
pub mod fuzzing;
mod go_files;
mod go_tree;
mod key_file;
mod sector;
#[cfg(test)]
mod tests;
mod unlock;

pub use disk::EncryptedDisk;
