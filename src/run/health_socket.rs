//! Answers the health check of the container image, which knows neither ports nor certificates.

use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, thread};

use gnatsd_host::text::error_text;
use log::warn;

use crate::monitor::Health;

/// Environment variable with the path of the socket.
const PATH_VARIABLE: &str = "GNATSD_HEALTH_SOCKET";
/// Pause after a failure, such as a lack of descriptors.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Opens the socket if the environment names one. Each connection gets `ok` unless a thread hangs.
pub(super) fn start(health: &Arc<Health>) {
    if let Some(path) = env::var_os(PATH_VARIABLE).filter(|it| !it.is_empty())
        && let Err(error) = serve(Path::new(&path), Arc::clone(health))
    {
        warn!(
            "Cannot open the socket {path:?} for health checks: {}",
            error_text(&error)
        );
    }
}

fn serve(path: &Path, health: Arc<Health>) -> io::Result<()> {
    // The socket of a server that still runs must stay.
    if fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket())
        && UnixStream::connect(path).is_err()
    {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    // The check may run as root without capabilities.
    fs::set_permissions(path, fs::Permissions::from_mode(0o666))?;
    let run = move || {
        for check in listener.incoming() {
            match check {
                Ok(mut check) => drop(check.write_all(if health.is_alive() {
                    b"ok\n"
                } else {
                    b"hung\n"
                })),
                Err(_) => thread::sleep(RETRY_PAUSE),
            }
        }
    };
    thread::Builder::new()
        .name("health-socket".to_owned())
        .spawn(run)
        .map(drop)
}
