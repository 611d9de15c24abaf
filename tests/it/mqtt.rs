//! Devices on the port for MQTT.

pub(crate) mod client;
mod cluster;
mod failures;
mod retained;
mod sessions;
mod version_5;
mod wills;
mod without_streams;

use gnatsd_support::{Builder, Driver, Server, TIMEOUT, wait_until};
use tempfile::TempDir;

/// Returns a server with `keys` in an `mqtt` block on a free port, followed by `rest`.
fn builder(driver: Driver, keys: &str, rest: &str) -> Builder {
    let conf = format!("mqtt {{ listen: '127.0.0.1:-1'\n {keys} }}\n{rest}");
    Server::with(driver).cores(2).monitor().conf(&conf)
}

/// Starts a server whose streams are in `folder`. Without a reconnect, it repeats no delivery.
fn start_in(folder: &TempDir, driver: Driver, keys: &str) -> Server {
    let streams = format!("jetstream {{ store_dir: {:?} }}", folder.path());
    builder(driver, &format!("ack_wait: '1h', {keys}"), &streams).start()
}

/// Waits until a stream has `count` messages.
#[track_caller]
fn wait_stored(server: &Server, stream: &str, count: u64) {
    server.wait_stream(stream, |it| it["state"]["messages"] == count);
}

#[track_caller]
fn wait_consumers(server: &Server, stream: &str, count: u64) {
    server.wait_stream(stream, |it| it["state"]["consumer_count"] == count);
}

/// Waits until `/connz` lists a device that was closed for `reason`.
#[track_caller]
fn wait_closed(server: &Server, id: &str, reason: &str) {
    wait_until(TIMEOUT, reason, || {
        let page = server.connz(&format!("state=closed&mqtt_client={id}"));
        let mut closed = page["connections"].as_array().into_iter().flatten();
        closed.any(|it| it["reason"] == reason)
    });
}
