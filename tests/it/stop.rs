//! Tests of stopping the server while clients use it.

mod delivery;
mod lame_duck;
mod service_manager;

use std::time::Duration;

/// Timeout for any expected event.
const LIMIT: Duration = Duration::from_secs(30);
