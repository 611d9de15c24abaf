//! A crate without code, through which the tests of all packages share one build of dependencies.
//!
//! Cargo enables the features that the selected packages ask for. `cargo test -p gnatsd-core` would
//! therefore compile some dependencies again after `cargo test --workspace`, and all above them.
//! The manifest of this crate asks for the features that would differ.
//!
//! If `scripts/check one-build` fails, compare the outputs of `cargo tree --format '{p} {f}'` with
//! `--workspace` and with `-p`. Add the missing features to the manifest.
