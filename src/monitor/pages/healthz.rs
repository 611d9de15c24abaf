//! `/healthz`: whether the server should get clients. The answer never waits for a shard.

use std::sync::atomic::Ordering::Relaxed;

use serde::Serialize;

use super::{Content, PageError, Pages, Request};

/// Content of the page if the server is not healthy, in the format of nats-server 2.x.
#[derive(Serialize)]
struct Unhealthy {
    status: &'static str,
    error: String,
}

/// Creates the `/healthz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let is_loading = request
        .pages
        .streams
        .get()
        .is_some_and(|it| it.is_loading());
    let health = match is_loading && !request.query.boolean("js-enabled-only")? {
        true => Err("JetStream is loading its streams".into()),
        false => request.pages.health(),
    };
    let Err(error) = health else {
        return Ok(Content::json(br#"{"status":"ok"}"#.to_vec()));
    };
    let status = "unavailable";
    let body = serde_json::to_vec(&Unhealthy { status, error })?;
    Err(PageError::Unhealthy(body))
}

impl Pages {
    /// Makes the server unhealthy for the rest of its life. Call this before its ports are closed.
    pub fn announce_stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    /// Returns an error with the reason if the server should get no clients.
    pub(super) fn health(&self) -> Result<(), String> {
        if self.config.read().info.ldm {
            Err("lame duck mode".into())
        } else if self.is_stopping.load(Relaxed) {
            Err("the server is stopping".into())
        } else if let Some(shard) = self.silent_shard() {
            Err(format!("shard {shard} does not answer"))
        } else {
            Ok(())
        }
    }
}
