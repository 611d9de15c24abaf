//! Writes the file with the addresses of the server (`--ports_file_dir`).
//!
//! Test tools start a server on free ports and read their numbers from this file.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::{env, fs, process};

use gnatsd_config::Prepared;
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_host::files;
use gnatsd_host::text::error_text;
use log::error;
use serde::Serializer;

use super::interfaces::interface_addresses;

/// Mode of a new ports file (world-readable), before the umask is applied.
const FILE_MODE: u32 = 0o644;

/// Guard for the file that lists the server's listen addresses. The file is removed on drop.
#[derive(Debug)]
pub(super) struct PortsFile {
    path: PathBuf,
}

impl PortsFile {
    /// Writes `<program>_<process id>.ports` to the ports file directory, if one is configured.
    ///
    /// Errors are only logged, because the server can run without the file.
    pub(super) fn write(prepared: &Prepared, bound: &Ports<SocketAddr>) -> Option<PortsFile> {
        let folder = prepared.options.ports_file_dir.as_ref()?;
        let program = gnatsd_config::program_name(env::args_os().next());
        let path = folder.join(format!("{program}_{}.ports", process::id()));
        let write = || files::create(&path, FILE_MODE)?.write_all(&content(prepared, bound)?);
        if let Err(e) = write() {
            let (shown, text) = (path.display(), error_text(&e));
            error!("Error writing ports file ({shown}): open {shown}: {text}");
            return None;
        }
        Some(PortsFile { path })
    }

    /// Rewrites the ports file after a reload, removing `old` if the path has changed. See
    /// [`write`](Self::write) for the other arguments.
    pub(super) fn rewrite(
        old: Option<PortsFile>,
        prepared: &Prepared,
        bound: &Ports<SocketAddr>,
    ) -> Option<PortsFile> {
        let new = PortsFile::write(prepared, bound)?;
        if let Some(mut old) = old.filter(|old| old.path == new.path) {
            // Dropping it must not remove the new file.
            old.path.clear();
        }
        Some(new)
    }
}

impl Drop for PortsFile {
    fn drop(&mut self) {
        // Somebody may have removed the file already.
        let _ = fs::remove_file(&self.path);
    }
}

/// Returns a JSON object with the URLs of each port. Its keys and their order are those of
/// nats-server 2.15.
fn content(prepared: &Prepared, bound: &Ports<SocketAddr>) -> io::Result<Vec<u8>> {
    let (interfaces, mut fields) = (interface_addresses(), Vec::new());
    for (kind, &address) in bound.iter() {
        let (place, key) = match kind {
            PortKind::Client => (0, "nats"),
            PortKind::Monitor => (1, "monitoring"),
            PortKind::Route => (2, "cluster"),
            PortKind::WebSocket => (3, "websocket"),
            PortKind::Leaf => (4, "leafnodes"),
            PortKind::Mqtt => (5, "mqtt"),
            PortKind::Gateway => (6, "gateway"),
        };
        let scheme = kind.scheme(
            prepared
                .ports
                .get(kind)
                .is_some_and(|port| port.requires_tls()),
        );
        fields.push((place, (key, urls(scheme, address, &interfaces))));
    }
    fields.sort();
    let mut json = serde_json::Serializer::new(Vec::new());
    json.collect_map(fields.into_iter().map(|(_, field)| field))?;
    Ok(json.into_inner())
}

/// Returns the URLs for a listen address. A wildcard address yields one URL per entry in
/// `interfaces`.
fn urls(scheme: &str, address: SocketAddr, interfaces: &[IpAddr]) -> Vec<String> {
    let url = |ip: &IpAddr| format!("{scheme}://{}", SocketAddr::new(*ip, address.port()));
    if address.ip().is_unspecified() {
        interfaces.iter().map(url).collect()
    } else {
        vec![url(&address.ip())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_a_port() {
        let interfaces = ["127.0.0.1", "10.0.0.5", "::1"].map(|ip| ip.parse().unwrap());
        let urls = |address: &str| urls("nats", address.parse().unwrap(), &interfaces);
        assert_eq!(urls("127.0.0.1:4222"), ["nats://127.0.0.1:4222"]);
        assert_eq!(urls("[::1]:4222"), ["nats://[::1]:4222"]);
        for any in ["0.0.0.0:5", "[::]:5"] {
            let expected = ["nats://127.0.0.1:5", "nats://10.0.0.5:5", "nats://[::1]:5"];
            assert_eq!(urls(any), expected);
        }
    }
}
