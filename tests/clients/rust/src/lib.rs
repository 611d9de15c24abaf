//! Tests of the server with async-nats, the official client library for Rust.
//!
//! They use the server that `cargo test --workspace` has built in the same target folder, or the
//! one that `GNATSD_UNDER_TEST` names.
#![cfg(test)]

mod lame_duck;
mod logins;
mod messaging;

/// Runs a future on a new runtime with `threads` worker threads.
fn block_on<F: Future>(threads: usize, body: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(body)
}
