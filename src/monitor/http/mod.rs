//! HTTP server of the monitoring port.
//!
//! It serves the pages of a [`Site`] and does not depend on their content.
//!
//! ```text
//!   connection_limit.rs --> connection.rs ----> request_handler.rs --> Site
//!   accepts connections     reads requests,     creates responses      creates
//!                           writes responses                           the pages
//! ```
//!
//! # Limits
//!
//! - 32 connections, each on its own thread, and 512 that have not sent anything yet
//! - 64 KiB for a request head, which must arrive within 5 s
//! - one list at a time, and 32 MiB for lists that clients have not received yet
//!
//! A request that fails, even by a panic, ends only its own connection.

mod connection;
mod connection_limit;
mod head;
mod json;
mod query;
mod request_handler;
mod response;
mod silent;
mod stream;
mod target;
#[cfg(test)]
mod tests;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use crossbeam_channel::Receiver;

pub(super) use json::pretty;
pub(super) use query::{InvalidParameter, Query, Window};
use request_handler::RequestHandler;
pub(super) use request_handler::Site;
pub(super) use response::HttpResponse;

/// Serves `site` on background threads that run until the process exits.
///
/// When the current listener is shut down, the next one is taken from `listeners`.
///
/// # Errors
///
/// Returns an error if a thread cannot be spawned.
pub(super) fn serve(listeners: Receiver<TcpListener>, site: Arc<dyn Site>) -> io::Result<()> {
    let request_handler = RequestHandler::start(Arc::clone(&site))?;
    connection_limit::start(
        listeners,
        Arc::new(move |stream, idle_marker, accepted| {
            // A broken connection is not an error of the server.
            let _ = connection::serve_connection(
                stream,
                site.tls().as_ref(),
                idle_marker,
                accepted,
                &request_handler,
            );
        }),
    )
}
