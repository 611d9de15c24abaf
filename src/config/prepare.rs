//! Prepares everything that can fail before the server listens: certificates, users, and options
//! that exclude each other.
//!
//! The start of the server and the check of a file (`-t`) both take this step, so a file that
//! passes the check also starts. Only ports that are in use and files that cannot be written are
//! found later.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use gnatsd_core::accounts::{Accounts, AccountsSpec};
use gnatsd_core::client::Transport;

use super::settings::{ClusterOptions, Options, TlsOptions, WebSocketOptions};
use crate::auth::{Authenticator, Authorization, RouteNames};
use crate::system_memory;
use crate::text::{SyslogAddress, log_error_line};
use crate::tls::{CertificateWatch, RouteTls, TlsServer};

/// Server options that are ready for use, with certificates loaded and authenticators built.
#[derive(Clone, Debug)]
pub struct Prepared {
    /// Resolved server options, with plaintext client passwords removed.
    pub options: Arc<Options>,
    /// TLS configuration for client connections. `None` means that TLS is disabled.
    pub client_tls: Option<TlsServer>,
    /// TLS configuration for the monitoring port, or `None` if HTTPS is disabled.
    ///
    /// As in gnatsd 1.2.0, client certificates are not requested. Session tickets issued on the
    /// client port are not accepted.
    pub monitor_tls: Option<TlsServer>,
    /// TLS configuration for cluster routes, or `None` if routes are unencrypted.
    pub route_tls: Option<RouteTls>,
    /// Address of the remote syslog server, if one is used.
    pub remote_syslog: Option<SyslogAddress>,
    /// Compiled accounts.
    pub accounts: Arc<Accounts>,
    /// Authenticator for client connections.
    pub authenticator: Arc<Authenticator>,
    /// Authenticator for cluster peers, or `None` for a standalone server.
    pub route_authenticator: Option<Arc<Authenticator>>,
    /// Authenticator for the monitoring port, or `None` if it has no login.
    pub monitor_authenticator: Option<Arc<Authenticator>>,
    /// Digest of the configuration file. Empty without a file.
    pub digest: String,
    /// Certificates and logins of the WebSocket port, or `None` if there is no such port.
    pub websocket: Option<PreparedWebSocket>,
    /// Warnings to log when the server starts, one line each.
    pub warnings: Vec<String>,
}

/// Certificates and logins of the WebSocket port.
#[derive(Clone, Debug)]
pub struct PreparedWebSocket {
    /// TLS configuration of the port. `None` means that TLS is disabled.
    pub tls: Option<TlsServer>,
    /// Authenticator for the clients of the port.
    pub authenticator: Arc<Authenticator>,
}

impl PreparedWebSocket {
    /// Loads the certificates and builds the authenticator. `server` are the logins of the server.
    fn new(
        port: &mut WebSocketOptions,
        server: &Authorization,
        warnings: &mut Vec<String>,
    ) -> Result<Self, String> {
        let (maps, logins) = (port.maps_certificates(), port.logins(server));
        port.authorization.forget_secrets();
        let tls = port.tls.as_ref().map(load_tls).transpose()?;
        if let (Some(options), Some(tls)) = (&port.tls, &tls) {
            let texts = client_tls_warnings(&logins, options, tls);
            warnings.extend(texts.iter().map(|text| options.located(text)));
        }
        let authenticator = Authenticator::new(&logins.for_port(Transport::WebSocket, maps), maps)?;
        Ok(PreparedWebSocket {
            tls,
            authenticator: Arc::new(authenticator),
        })
    }
}

impl Prepared {
    /// Validates the options, loads certificates and builds the authenticators.
    ///
    /// # Errors
    ///
    /// Returns one message per error.
    pub fn new(options: Options, warnings: Vec<String>) -> Result<Prepared, Vec<String>> {
        let seed = RandomState::new().hash_one(0);
        Self::after(&Accounts::with_seed(seed), options, warnings)
    }

    /// Works like [`new`](Self::new) for a reload. The accounts keep the numbers and the counts of
    /// connections that they have in `previous`.
    pub(super) fn after(
        previous: &Accounts,
        mut options: Options,
        mut warnings: Vec<String>,
    ) -> Result<Prepared, Vec<String>> {
        let accounts = compile_accounts(&options, previous)?;
        let mut errors = conflicts(&options);
        let tls = options.tls.as_ref();
        let client_tls = tls.map(load_tls).transpose().unwrap_or_else(|error| {
            errors.push(error);
            None
        });
        let monitor_tls = match tls {
            Some(tls) if options.https_port != 0 && client_tls.is_some() => {
                let tls = load_tls(&monitor_tls_options(tls));
                tls.map_err(|error| errors.push(error)).ok()
            }
            // If the certificate of the client port is invalid, this error is known already.
            _ => None,
        };
        let cluster_tls = options.cluster.as_ref().and_then(|c| c.tls.as_ref());
        let route_tls = cluster_tls.and_then(|tls| {
            let loaded = RouteTls::new(tls);
            loaded.map_err(|e| errors.push(tls.located(&e))).ok()
        });
        if let (Some(tls), Some(server)) = (tls, &client_tls) {
            let texts = tls_warnings(&options, tls, server);
            warnings.extend(texts.iter().map(|text| tls.located(text)));
        }
        if let (Some(tls), Some(routes)) = (cluster_tls, &route_tls) {
            let texts = route_tls_warnings(&options, tls, routes);
            warnings.extend(texts.iter().map(|text| tls.located(text)));
        }
        let remote_syslog = remote_syslog(&options, &mut errors);
        let maps = tls.is_some_and(|tls| tls.verify_and_map);
        let authenticator =
            Authenticator::new(&options.authorization.for_port(Transport::Tcp, maps), maps);
        let websocket = options.websocket.as_mut().and_then(|port| {
            let prepared = PreparedWebSocket::new(port, &options.authorization, &mut warnings);
            prepared.map_err(|error| errors.push(error)).ok()
        });
        let route_authenticator = options.cluster.as_ref().and_then(|cluster| {
            let authenticator = route_authenticator(cluster);
            authenticator.map_err(|error| errors.push(error)).ok()
        });
        let monitor_authenticator = monitor_authenticator(&mut options, &mut errors);
        options.authorization.forget_secrets();
        options.limits.client_memory_max = client_memory_max(options.max_client_memory);
        match authenticator {
            Ok(authenticator) if errors.is_empty() => Ok(Prepared {
                options: Arc::new(options),
                client_tls,
                monitor_tls,
                route_tls,
                remote_syslog,
                accounts,
                authenticator: Arc::new(authenticator),
                route_authenticator: route_authenticator.map(Arc::new),
                monitor_authenticator,
                digest: String::new(),
                websocket,
                warnings,
            }),
            result => Err(errors.into_iter().chain(result.err()).collect()),
        }
    }
}

fn compile_accounts(options: &Options, previous: &Accounts) -> Result<Arc<Accounts>, Vec<String>> {
    let cluster = options.cluster.as_ref();
    let spec = AccountsSpec {
        cluster: cluster.map(|cluster| cluster.name.clone().unwrap_or_default()),
        ..(*options.accounts).clone()
    };
    let accounts = Accounts::compile(spec, previous).map(Arc::new);
    accounts.map_err(|errors| errors.into_iter().map(|error| error.reason).collect())
}

/// Parses the address of the remote syslog server. With a log file, the address is not used.
fn remote_syslog(options: &Options, errors: &mut Vec<String>) -> Option<SyslogAddress> {
    let address = options.remote_syslog.as_deref();
    let address = SyslogAddress::parse(address.filter(|_| options.log_file.is_none())?);
    address.map_err(|e| errors.push(log_error_line(&e))).ok()
}

/// Builds the authenticator for the monitoring port, and removes its secrets from `options`.
fn monitor_authenticator(
    options: &mut Options,
    errors: &mut Vec<String>,
) -> Option<Arc<Authenticator>> {
    let login = options.monitoring.login.as_mut()?;
    let authenticator = Authenticator::new(login, false);
    login.forget_secrets();
    authenticator
        .map(Arc::new)
        .map_err(|error| errors.push(error))
        .ok()
}

/// Builds the authenticator for the servers that connect to the port for routes.
fn route_authenticator(cluster: &ClusterOptions) -> Result<Authenticator, String> {
    let authorization = Authorization {
        user: cluster.user.clone(),
        password: cluster.password.clone(),
        timeout: cluster.timeout,
        ..Authorization::default()
    };
    let Some(tls) = cluster.tls.as_ref().filter(|tls| tls.uses_peer_names()) else {
        return Authenticator::new(&authorization, false);
    };
    let known = cluster.routes.iter().filter(|_| tls.checks_known_urls);
    let names = RouteNames {
        maps_user: tls.verify_and_map,
        hosts: known.map(|url| url.host.clone()).collect(),
    };
    Ok(Authenticator::for_routes(&authorization, names))
}

/// Resolves the `max_client_memory` setting to a limit in bytes.
fn client_memory_max(configured: i64) -> usize {
    let by_machine = || system_memory::available_bytes().map(|bytes| bytes / 4 * 3);
    let max = match configured {
        0 => by_machine(),
        _ => usize::try_from(configured).ok(),
    };
    max.unwrap_or(usize::MAX)
}

impl Prepared {
    /// Returns a watcher for the certificate files of all TLS listeners.
    pub fn certificate_watch(&self) -> CertificateWatch {
        let mut watch = CertificateWatch::default();
        if let Some(tls) = &self.options.tls {
            if let Some(server) = &self.client_tls {
                watch.add(tls, server);
            }
            if let Some(server) = &self.monitor_tls {
                watch.add(&monitor_tls_options(tls), server);
            }
        }
        if let (Some(options), Some(port)) = (&self.options.websocket, &self.websocket)
            && let (Some(tls), Some(server)) = (&options.tls, &port.tls)
        {
            watch.add(tls, server);
        }
        let cluster = self.options.cluster.as_ref();
        if let (Some(tls), Some(routes)) = (cluster.and_then(|c| c.tls.as_ref()), &self.route_tls) {
            watch.add_routes(tls, routes);
        }
        watch
    }
}

/// Derives the monitoring port's TLS settings from `tls` by disabling client certificate checks.
fn monitor_tls_options(tls: &TlsOptions) -> TlsOptions {
    TlsOptions {
        verify: false,
        verify_and_map: false,
        pinned_certs: Vec::new(),
        ..tls.clone()
    }
}

/// Returns an error message for each invalid combination of options.
pub(super) fn conflicts(options: &Options) -> Vec<String> {
    let mut errors = Vec::new();
    match (options.http_port, options.https_port) {
        (0, 0) | (_, 0) => {}
        (0, _) if options.tls.is_some() => {}
        (0, _) => errors.push("Can't start monitoring: TLS cert and key required for HTTPS".into()),
        (http, https) => errors.push(format!(
            "Can't start monitoring: can't specify both HTTP ({http}) and HTTPs ({https}) ports"
        )),
    }
    if let Some(cluster) = &options.cluster
        && let Some(tls) = &cluster.tls
        && tls.verify_and_map
        && !tls.checks_known_urls
        && cluster.user.is_empty()
    {
        errors.push(tls.located(
            "verify_and_map needs the user that certificates must name, in the authorization block of the \
             cluster",
        ));
    }
    errors
}

/// Returns warnings about the TLS settings for clients.
fn tls_warnings(options: &Options, tls: &TlsOptions, server: &TlsServer) -> Vec<String> {
    let mut warnings = client_tls_warnings(&options.authorization, tls, server);
    if options.allow_non_tls && tls.verify {
        warnings.push("Clients without TLS need no certificate, because of 'allow_non_tls'".into());
    }
    if tls.verify && options.https_port != 0 {
        let text = "The monitoring port asks for no certificate: 'verify', 'verify_and_map' and \
                    'pinned_certs' apply only to clients";
        warnings.push(text.into());
    }
    warnings
}

/// Returns the warnings about TLS that apply to the TCP port and to the WebSocket port alike.
fn client_tls_warnings(
    logins: &Authorization,
    tls: &TlsOptions,
    server: &TlsServer,
) -> Vec<String> {
    let mut warnings = server.warnings().to_vec();
    if tls.verify && tls.ca_file.is_none() {
        let text = "Clients are verified with the authorities of the system, because there is no 'ca_file'";
        warnings.push(text.into());
    }
    if tls.verify_and_map && !logins.can_map_certificates() {
        let text = "'verify_and_map' only verifies certificates, because there is no list of 'users' to map \
                    them to";
        warnings.push(text.into());
    }
    if !tls.pinned_certs.is_empty() && !tls.verify {
        let text = "No client can connect with TLS, because 'pinned_certs' needs 'verify'";
        warnings.push(text.into());
    }
    warnings
}

/// Returns warnings about the TLS settings for routes.
fn route_tls_warnings(options: &Options, tls: &TlsOptions, routes: &RouteTls) -> Vec<String> {
    let mut warnings = routes.server.warnings().to_vec();
    if tls.insecure {
        // Source: nats-server 2.x, which does not name the key.
        let text = "insecure: TLS certificate chain and hostname of solicited routes will not be verified. \
                    DO NOT USE IN PRODUCTION!";
        warnings.push(text.into());
    }
    if tls.ca_file.is_none() {
        let text =
            "Routes are verified with the authorities of the system, because there is no 'ca_file'";
        warnings.push(text.into());
    }
    let mut clusters = options.cluster.iter();
    if tls.checks_known_urls && clusters.any(|cluster| cluster.routes.is_empty()) {
        let text = "'verify_cert_and_check_known_urls' accepts no certificate, because there are no 'routes'";
        warnings.push(text.into());
    }
    warnings
}

/// Loads the certificates and key named in a `tls` block. Errors are prefixed with the block's
/// source position.
fn load_tls(tls: &TlsOptions) -> Result<TlsServer, String> {
    TlsServer::new(tls).map_err(|error| tls.located(&error))
}
