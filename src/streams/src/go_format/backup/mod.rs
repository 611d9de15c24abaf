//! Backups, which clients take and restore while the server runs.
//!
//! | file | content |
//! | --- | --- |
//! | `archive.rs` | reading both kinds of archives, and writing the newer one |
//! | `restore.rs` | collecting an archive in a file, and unpacking it |

pub(super) mod archive;
pub(super) mod restore;
