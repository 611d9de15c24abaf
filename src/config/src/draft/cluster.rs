//! Options of the cluster while they are read, and the flags that replace parts of its block.

use gnatsd_core::position::Position;

use crate::cli::invalid_value;
use crate::error::ClusterError;
use crate::findings::Findings;
use crate::settings::{ClusterOptions, LeafOptions, PORT_RANDOM};
use crate::url::Url;

/// Warning about a `cluster` block without a port.
pub(crate) const ALONE: &str = "the cluster has no port, so the server runs alone";

/// Partially parsed cluster options.
#[derive(Debug, Default)]
pub(crate) struct ClusterDraft {
    /// Settings from the `cluster` block and from flags that override individual options.
    pub(crate) options: ClusterOptions,
    /// Position of the `cluster` block in the file.
    pub(crate) position: Option<Position>,
    /// Value of `--cluster`.
    pub(crate) url: Option<String>,
    /// Value of `--routes`.
    pub(crate) routes: Option<String>,
}

impl ClusterDraft {
    /// Applies `--cluster` and `--routes` on top of the `cluster` block, as gnatsd 1.2.0 does.
    ///
    /// Returns `None` for a standalone server. Its remotes in `leaves` still use the name.
    ///
    /// # Errors
    ///
    /// Returns an error message if the flags are invalid.
    pub(crate) fn finish(
        self,
        leaves: Option<&mut LeafOptions>,
        findings: &mut Findings,
    ) -> Result<Option<ClusterOptions>, String> {
        let mut cluster = self.options;
        let url = self.url.as_deref();
        match url {
            None => {}
            Some("") => cluster.port = 0,
            Some(text) => {
                let had_login = !cluster.user.is_empty();
                listen_on(&mut cluster, text)?;
                if had_login
                    && cluster.user.is_empty()
                    && let Some(position) = &self.position
                {
                    let text =
                        "--cluster has no user, and drops the user and password of this block";
                    findings.warn(position, text);
                }
            }
        }
        let routes = self.routes.as_deref();
        if let Some(routes) = routes {
            let texts = routes.split(',').filter(|text| !text.trim().is_empty());
            let urls: Result<_, _> = texts.map(route_url).collect();
            cluster.routes = urls.map_err(|error| error.to_string())?;
        }
        // A block without a port gets a warning below.
        let has_address = cluster.port != 0 || !cluster.host.is_empty() && url.is_none();
        if routes.is_some_and(|routes| !routes.is_empty()) && !has_address {
            let text = "solicited routes require cluster capabilities, e.g. --cluster";
            return Err(text.to_owned());
        }
        let has_url = url.is_some_and(|url| !url.is_empty());
        if cluster.port != 0 {
            cluster.origin = match self.position {
                _ if has_url => "--cluster".to_owned(),
                Some(position) if routes.is_none() => position.to_string(),
                _ => "--routes".to_owned(),
            };
            return Ok(Some(cluster));
        }
        if let Some((leaves, name)) = leaves.filter(|it| !it.remotes.is_empty()).zip(cluster.name) {
            leaves.cluster_name = name;
            if cluster.routes.is_empty() {
                return Ok(None);
            }
        }
        if let Some(position) = self.position.filter(|_| url.is_none()) {
            findings.ignore(&position, ALONE);
        }
        Ok(None)
    }
}

/// Sets the cluster listen address and credentials from a URL.
fn listen_on(cluster: &mut ClusterOptions, url: &str) -> Result<(), String> {
    // A negative port is not valid in a URL.
    let free = url.trim().trim_end_matches('/').strip_suffix(":-1");
    let free = free.and_then(|start| Url::parse(&format!("{start}:0")).ok());
    let is_free = free.is_some();
    let url = free
        .map_or_else(|| Url::parse(url), Ok)
        .map_err(|why| invalid_value(&Url::without_password(url), "cluster", why))?;
    if url.requires_tls && cluster.tls.is_none() {
        return Err(
            "the URL of --cluster demands TLS, but the cluster has no tls block".to_owned(),
        );
    }
    (cluster.user, cluster.password) = match url.user {
        Some((user, Some(password))) => (user, password),
        Some((_, None)) => return Err("expected cluster password to be set".to_owned()),
        None => Default::default(),
    };
    (cluster.host, cluster.port) = (
        url.host,
        if is_free {
            PORT_RANDOM
        } else {
            url.port.into()
        },
    );
    Ok(())
}

/// Parses the URL of another server.
pub(crate) fn route_url(text: &str) -> Result<Url, ClusterError> {
    Url::parse(text).map_err(|why| ClusterError::Route {
        url: Url::without_password(text),
        why: why.to_string(),
    })
}
