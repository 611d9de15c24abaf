//! Writes the file with the addresses of the server (`--ports_file_dir`).
//!
//! Test tools start a server on free ports and read their numbers from this file.

use std::io::Write;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::{env, fs, process};

use gnatsd_core::proto::info::ServerInfo;
use log::error;
use serde::Serialize;

use super::interfaces::interface_addresses;
use super::websocket::WebSocketPort;
use crate::config::{self, ClusterOptions, Options};
use crate::files;
use crate::text::error_text;

/// Mode of a new ports file (world-readable), before the umask is applied.
const FILE_MODE: u32 = 0o644;

/// Contents of the ports file: the URLs that the server listens on. Source: nats-server 2.15.
#[derive(Debug, Serialize)]
struct Ports {
    /// URLs that accept client connections.
    nats: Vec<String>,
    /// URLs of the monitoring port.
    #[serde(skip_serializing_if = "Option::is_none")]
    monitoring: Option<Vec<String>>,
    /// URLs that accept route connections from cluster peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<Vec<String>>,
    /// URLs that accept WebSocket clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    websocket: Option<Vec<String>>,
}

/// Ports that the server listens on.
#[derive(Debug)]
pub(super) struct OpenPorts<'a> {
    clients: &'a TcpListener,
    websocket: Option<SocketAddr>,
    monitoring: Option<SocketAddr>,
    /// Listen address for route connections from cluster peers.
    routes: Option<SocketAddr>,
}

impl<'a> OpenPorts<'a> {
    pub(super) fn new(
        clients: &'a TcpListener,
        websocket: Option<&WebSocketPort>,
        monitoring: Option<SocketAddr>,
        routes: Option<SocketAddr>,
    ) -> Self {
        OpenPorts {
            clients,
            websocket: websocket.map(WebSocketPort::address),
            monitoring,
            routes,
        }
    }
}

/// Guard for the file that lists the server's listen addresses. The file is removed on drop.
#[derive(Debug)]
pub(super) struct PortsFile {
    path: PathBuf,
}

impl PortsFile {
    /// Writes `<program>_<process id>.ports` to the ports file directory, if one is configured.
    ///
    /// Errors are only logged, because the server can run without the file.
    pub(super) fn write(
        options: &Options,
        info: &ServerInfo,
        open: &OpenPorts<'_>,
    ) -> Option<PortsFile> {
        let folder = options.ports_file_dir.as_ref()?;
        let program = config::program_name(env::args_os().next());
        let path = folder.join(format!("{program}_{}.ports", process::id()));
        let interfaces = interface_addresses();
        let client_scheme = if info.tls_required { "tls" } else { "nats" };
        let has_tls = |cluster: &ClusterOptions| cluster.tls.is_some();
        let route_scheme = if options.cluster.as_ref().is_some_and(has_tls) {
            "tls"
        } else {
            "nats"
        };
        let monitoring_scheme = if options.https_port == 0 {
            "http"
        } else {
            "https"
        };
        let write = || {
            let ports = Ports {
                nats: urls(client_scheme, open.clients.local_addr()?, &interfaces),
                monitoring: open
                    .monitoring
                    .map(|at| urls(monitoring_scheme, at, &interfaces)),
                cluster: open.routes.map(|at| urls(route_scheme, at, &interfaces)),
                websocket: (open.websocket.zip(options.websocket.as_ref()))
                    .map(|(at, port)| urls(port.scheme(), at, &interfaces)),
            };
            files::create(&path, FILE_MODE)?.write_all(&serde_json::to_vec(&ports)?)
        };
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
        options: &Options,
        info: &ServerInfo,
        open: &OpenPorts<'_>,
    ) -> Option<PortsFile> {
        let new = PortsFile::write(options, info, open)?;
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
