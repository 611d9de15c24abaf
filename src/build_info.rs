//! What this program was built from. `scripts/build.rs` passes the values to the compiler.

/// Returns the abbreviated git commit, with `-dirty` if the source differs from it.
///
/// Returns `None` for a debug build and for a source without a commit, unless the variable
/// `GNATSD_COMMIT` was set for the build.
pub fn commit() -> Option<&'static str> {
    option_env!("GNATSD_COMMIT").filter(|commit| !commit.is_empty())
}

/// Returns the output of `--build`. `scripts/package` reads the lines about the commit.
pub fn description() -> String {
    let lines = [
        ("version", Some(env!("CARGO_PKG_VERSION"))),
        ("commit", commit()),
        ("commit time", option_env!("GNATSD_COMMIT_TIME")),
        ("profile", Some(env!("GNATSD_PROFILE"))),
        ("target", Some(env!("GNATSD_TARGET"))),
    ];
    let line = |(name, value): (_, Option<_>)| format!("{name}: {}\n", value.unwrap_or("not set"));
    lines.map(line).concat()
}
