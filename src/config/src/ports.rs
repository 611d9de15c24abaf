//! Certificates and logins of each port, ready for use.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::{Authenticator, Authorization, ConnectionType, RouteNames};
use gnatsd_access::tls::{RouteTls, TlsServer};
use gnatsd_access::websocket::UpgradeRules;
use gnatsd_core::port::PortKind;

use super::settings::{
    ClusterOptions, HandshakeFirst, LeafOptions, Options, TlsOptions, WebSocketOptions,
};

/// Time for the PROXY header on a port that has no other handshake. Source: nats-server 2.15.
const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// How a port treats its connections. [`Options::address`] tells where it listens.
#[derive(Clone, Debug)]
pub struct PortSettings {
    /// Verifies the credentials of the port's connections.
    pub authenticator: Arc<Authenticator>,
    /// Whether INFO has a nonce for the peer to sign.
    pub sends_nonce: bool,
    /// TLS of the port. `None` means that it has none.
    pub tls: Option<PortTls>,
    /// Time for the whole handshake of a connection. It is zero if the port has no handshake.
    pub handshake_timeout: Duration,
    /// Whether a connection may begin with the header of the PROXY protocol.
    pub accepts_proxy_header: bool,
    /// Rules for the HTTP request that starts WebSocket. `None` on the other ports.
    pub upgrade: Option<UpgradeRules>,
    /// Settings for the leaf nodes on the WebSocket port, if that admits them.
    pub leaves: Option<Arc<PortSettings>>,
    /// Settings for the devices on the WebSocket port, if that admits them.
    pub devices: Option<Arc<PortSettings>>,
}

/// TLS of one port.
#[derive(Clone, Debug)]
pub struct PortTls {
    /// Options that are in effect on this port. Some differ from those in its `tls` block.
    pub options: TlsOptions,
    /// Creates the sessions of accepted connections.
    pub server: TlsServer,
    /// Creates the sessions of connections to other servers. Only the ports for routes and
    /// gateways have it.
    pub routes: Option<RouteTls>,
    /// Whether clients may also connect without TLS.
    pub is_optional: bool,
}

impl PortSettings {
    /// Loads the certificates of a port and builds its authenticator. Returns `None` if the server
    /// has no such port, or after an addition to `errors`.
    ///
    /// Monitoring always has settings, because its connections stay open if a reload removes the
    /// port.
    pub(super) fn new(
        kind: PortKind,
        options: &Options,
        (errors, warnings): (&mut Vec<String>, &mut Vec<String>),
    ) -> Option<Self> {
        let (tls, authenticator) = tls_and_logins(kind, options)?;
        let websocket = options
            .websocket
            .as_ref()
            .filter(|_| kind == PortKind::WebSocket);
        let timeout = websocket.map(|it| it.handshake_time());
        let tls = tls.map(|tls| PortTls::new(kind, tls, options)).transpose();
        // The monitoring port has the certificate of the client port, and with it the same error.
        let tls = tls.map_err(|e| errors.extend((!errors.contains(&e)).then_some(e)));
        let authenticator = authenticator.map_err(|error| errors.push(error));
        let (tls, authenticator) = (tls.ok()?, Arc::new(authenticator.ok()?));
        if let Some(tls) = &tls {
            let texts = tls_warnings(kind, tls, options).into_iter();
            warnings.extend(texts.map(|text| tls.options.located(text)));
        }
        let timeout = timeout.or(tls.as_ref().map(|tls| tls.options.timeout));
        let accepts_proxy_header = accepts_proxy_header(kind, options);
        let timeout = timeout.or(accepts_proxy_header.then_some(PROXY_HEADER_TIMEOUT));
        let mut port = PortSettings {
            authenticator,
            sends_nonce: kind == PortKind::Leaf
                || kind.has_clients() && options.authorization.wants_nonce(),
            tls,
            handshake_timeout: timeout.unwrap_or_default(),
            accepts_proxy_header,
            upgrade: None,
            leaves: None,
            devices: None,
        };
        if let Some(websocket) = websocket {
            port.leaves = port.for_leaves(options, warnings).map(Arc::new);
            port.devices = port.for_devices(options, warnings).map(Arc::new);
            port.upgrade = Some(UpgradeRules {
                admits_devices: port.devices.is_some(),
                admits_leaves: port.leaves.is_some(),
                ..websocket.upgrade.clone()
            });
        }
        Some(port)
    }

    /// Returns the settings for leaf nodes on this WebSocket port, or `None` if it admits none.
    /// They must neither avoid the certificates of their own port, nor the login of this one.
    fn for_leaves(&self, options: &Options, warnings: &mut Vec<String>) -> Option<Self> {
        let block = options.leaves.as_ref().filter(|it| it.port != 0)?;
        let websocket = options.websocket.as_ref()?;
        if let Some(tls) = block.tls.as_ref().filter(|it| is_bypassed(it, websocket)) {
            let text = "Leaf nodes cannot use WebSocket, because that port does not demand the \
                        same certificates";
            warnings.push(tls.located(text));
            return None;
        }
        let clients = websocket.logins_of_leaves(&options.authorization);
        // The other ports report an error in these logins.
        let authenticator =
            leaf_authenticator(options, block, &clients, ConnectionType::WebSocketLeaf).ok()?;
        Some(PortSettings {
            authenticator: Arc::new(authenticator),
            ..self.clone()
        })
    }

    /// Returns the settings for devices on this WebSocket port, or `None` if it admits none. They
    /// must neither avoid the certificates of their own port, nor the login of this one.
    fn for_devices(&self, options: &Options, warnings: &mut Vec<String>) -> Option<Self> {
        let (block, websocket) = (options.mqtt.as_ref()?, options.websocket.as_ref()?);
        if let Some(tls) = block.tls.as_ref().filter(|it| is_bypassed(it, websocket)) {
            let text = "MQTT clients cannot use WebSocket, because that port does not demand the \
                        same certificates";
            warnings.push(tls.located(text));
            return None;
        }
        let maps = websocket.maps_certificates();
        let logins = websocket.logins_of_devices(block, &options.authorization);
        let logins = port_logins(options, &logins, ConnectionType::WebSocketMqtt, maps);
        // The other ports report an error in these logins.
        let authenticator = Authenticator::new(&logins, maps).ok()?;
        Some(PortSettings {
            authenticator: Arc::new(authenticator),
            leaves: None,
            ..self.clone()
        })
    }

    /// Returns whether the port refuses connections without TLS.
    pub fn requires_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.is_optional)
    }

    /// Returns whether the names in a peer's certificate decide about its login.
    pub fn maps_certificates(&self) -> bool {
        self.tls
            .as_ref()
            .is_some_and(|tls| tls.options.uses_peer_names())
    }
}

impl PortTls {
    /// Loads the files that `tls` names. An error begins with the position of the `tls` block.
    fn new(kind: PortKind, tls: TlsOptions, options: &Options) -> Result<Self, String> {
        if !tls.has_certificate() {
            return Err(
                tls.located("tls needs cert_file and key_file; add them, or remove the block")
            );
        }
        let loaded = match kind {
            PortKind::Monitor
            | PortKind::Client
            | PortKind::WebSocket
            | PortKind::Mqtt
            | PortKind::Leaf => TlsServer::new(&tls).map(|server| (server, None)),
            PortKind::Route | PortKind::Gateway => {
                RouteTls::new(&tls).map(|it| (it.server.clone(), Some(it)))
            }
        };
        let (server, routes) = loaded.map_err(|error| tls.located(&error))?;
        Ok(PortTls {
            is_optional: is_tls_optional(kind, &tls, options.allow_non_tls),
            options: tls,
            server,
            routes,
        })
    }
}

/// Returns whether a port with `tls` also accepts connections without it.
pub(super) fn is_tls_optional(kind: PortKind, tls: &TlsOptions, allow_non_tls: bool) -> bool {
    // A client that gets no INFO before the handshake cannot choose, so TLS is required then.
    // Source: nats-server 2.x.
    // A device speaks first in any case.
    let can_choose = kind == PortKind::Mqtt
        || kind == PortKind::Client && tls.handshake_first != HandshakeFirst::Yes;
    allow_non_tls && can_choose
}

/// Returns the TLS options and the authenticator of a port, or `None` if there is no such port.
pub(super) fn tls_and_logins(
    kind: PortKind,
    options: &Options,
) -> Option<(Option<TlsOptions>, Result<Authenticator, String>)> {
    let maps = |tls: &Option<TlsOptions>| tls.as_ref().is_some_and(|tls| tls.verify_and_map);
    Some(match kind {
        PortKind::Monitor => {
            let tls = options.tls.as_ref().filter(|_| options.https_port != 0);
            let login = options.monitoring.login.clone().unwrap_or_default();
            (
                tls.map(without_verification),
                Authenticator::new(&login, false),
            )
        }
        PortKind::Client => {
            let maps = maps(&options.tls);
            let logins = port_logins(
                options,
                &options.authorization,
                ConnectionType::Standard,
                maps,
            );
            (options.tls.clone(), Authenticator::new(&logins, maps))
        }
        PortKind::WebSocket => {
            let port = options.websocket.as_ref()?;
            let maps = maps(&port.tls);
            let logins = port.logins(&options.authorization);
            let logins = port_logins(options, &logins, ConnectionType::WebSocket, maps);
            (
                port.tls.as_ref().map(before_info),
                Authenticator::new(&logins, maps),
            )
        }
        PortKind::Mqtt => {
            let block = options.mqtt.as_ref()?;
            let maps = maps(&block.tls);
            let logins = block.logins(&options.authorization);
            let logins = port_logins(options, &logins, ConnectionType::Mqtt, maps);
            (
                block.tls.as_ref().map(before_info),
                Authenticator::new(&logins, maps),
            )
        }
        PortKind::Leaf => {
            let block = options.leaves.as_ref().filter(|it| it.port != 0)?;
            (
                block.tls.clone(),
                leaf_authenticator(options, block, &options.authorization, ConnectionType::Leaf),
            )
        }
        PortKind::Route => {
            let cluster = options.cluster.as_ref()?;
            (
                cluster.tls.as_ref().map(before_info),
                route_authenticator(cluster),
            )
        }
        PortKind::Gateway => {
            let block = options.gateway.as_ref()?;
            let urls = block.clusters.iter().flat_map(|it| &it.remote.urls);
            let hosts = urls.map(|url| &url.address.host);
            (
                block.tls.as_ref().map(before_info),
                server_authenticator(&block.login, block.tls.as_ref(), hosts),
            )
        }
    })
}

fn accepts_proxy_header(kind: PortKind, options: &Options) -> bool {
    match kind {
        PortKind::Client => options.proxy_protocol,
        PortKind::WebSocket => options.websocket.iter().any(|it| it.proxy_protocol),
        PortKind::Monitor
        | PortKind::Mqtt
        | PortKind::Route
        | PortKind::Leaf
        | PortKind::Gateway => false,
    }
}

/// Returns `tls` for a port that asks for no certificates, as monitoring in gnatsd 1.2.0.
fn without_verification(tls: &TlsOptions) -> TlsOptions {
    TlsOptions {
        verify: false,
        verifies_optionally: false,
        verify_and_map: false,
        pinned_certs: Vec::new(),
        ..tls.clone()
    }
}

/// Returns `tls` for a port whose connections always begin with the TLS handshake.
fn before_info(tls: &TlsOptions) -> TlsOptions {
    TlsOptions {
        handshake_first: HandshakeFirst::Yes,
        ..tls.clone()
    }
}

/// Returns whether the WebSocket port admits peers that a port with `tls` refuses.
fn is_bypassed(tls: &TlsOptions, websocket: &WebSocketOptions) -> bool {
    (tls.verify || !tls.pinned_certs.is_empty())
        && !websocket.tls.iter().any(|own| verifies_alike(own, tls))
}

/// Returns whether two ports accept the same certificates, and treat their names alike.
fn verifies_alike(a: &TlsOptions, b: &TlsOptions) -> bool {
    a.verify == b.verify
        && a.verify_and_map == b.verify_and_map
        && a.ca_file == b.ca_file
        && a.pinned_certs == b.pinned_certs
}

/// Returns those of the `logins` that work on a port, which `maps` certificates or does not.
fn port_logins(
    options: &Options,
    logins: &Authorization,
    kind: ConnectionType,
    maps: bool,
) -> Authorization {
    let mut logins = logins.for_port(kind, maps);
    if !maps
        && logins.can_map_certificates()
        && options.maps_single_user(&options.authorization, &logins.user)
    {
        // The name of a single user whom a certificate identifies is no secret.
        logins.users.get_or_insert_default();
    }
    logins
}

/// Builds the authenticator for leaf nodes, given the logins of `clients`.
fn leaf_authenticator(
    options: &Options,
    block: &LeafOptions,
    clients: &Authorization,
    kind: ConnectionType,
) -> Result<Authenticator, String> {
    let maps = block.maps_certificates();
    let logins = port_logins(options, &block.logins(clients), kind, maps);
    let mut authenticator = Authenticator::new(&logins, maps)?;
    if let Some(account) = &block.account {
        authenticator.admit_all_into(account);
    }
    Ok(authenticator)
}

/// Builds the authenticator for the servers that connect to the port for routes.
fn route_authenticator(cluster: &ClusterOptions) -> Result<Authenticator, String> {
    let authorization = Authorization {
        user: cluster.user.clone(),
        password: cluster.password.clone(),
        timeout: cluster.timeout,
        ..Authorization::default()
    };
    let hosts = cluster.routes.iter().map(|url| &url.host);
    server_authenticator(&authorization, cluster.tls.as_ref(), hosts)
}

/// Builds the authenticator for routes or gateways. `hosts` are those of the configured URLs.
fn server_authenticator<'a>(
    login: &Authorization,
    tls: Option<&TlsOptions>,
    hosts: impl Iterator<Item = &'a String>,
) -> Result<Authenticator, String> {
    let Some(tls) = tls.filter(|tls| tls.uses_peer_names()) else {
        return Authenticator::new(login, false);
    };
    let names = RouteNames {
        maps_user: tls.verify_and_map,
        hosts: hosts.filter(|_| tls.checks_known_urls).cloned().collect(),
    };
    Ok(Authenticator::for_routes(login, names))
}

/// Returns the warnings about the TLS settings of a port.
fn tls_warnings<'a>(kind: PortKind, port: &'a PortTls, options: &Options) -> Vec<&'a str> {
    let (tls, logins) = (&port.options, &options.authorization);
    let checks = match kind {
        // The client port has the same files, and warns about them.
        PortKind::Monitor => return Vec::new(),
        PortKind::Client => {
            let own = [
                (
                    tls.verify && options.allow_non_tls,
                    "Clients without TLS need no certificate, because of 'allow_non_tls'",
                ),
                (
                    tls.verify && options.https_port != 0,
                    "The monitoring port asks for no certificate: 'verify', 'verify_and_map' and \
                     'pinned_certs' apply only to clients",
                ),
            ];
            [client_checks(tls, logins), own.into()].concat()
        }
        PortKind::WebSocket => {
            let own = options.websocket.as_ref().map(|port| port.logins(logins));
            client_checks(tls, own.as_ref().unwrap_or(logins))
        }
        PortKind::Mqtt => {
            let own = options.mqtt.as_ref().map(|port| port.logins(logins));
            let text = "Devices without TLS need no certificate, because of 'allow_non_tls'";
            let mut checks = client_checks(tls, own.as_ref().unwrap_or(logins));
            checks.push((tls.verify && options.allow_non_tls, text));
            checks
        }
        PortKind::Leaf => {
            let own = options.leaves.as_ref().map(|block| block.logins(logins));
            client_checks(tls, own.as_ref().unwrap_or(logins))
        }
        PortKind::Gateway => gateway_checks(tls, options),
        PortKind::Route => vec![
            (
                tls.insecure,
                // Source: nats-server 2.x, which does not name the key.
                "insecure: TLS certificate chain and hostname of solicited routes will not be verified. \
                 DO NOT USE IN PRODUCTION!",
            ),
            (
                tls.ca_file.is_none(),
                "Routes are verified with the authorities of the system, because there is no 'ca_file'",
            ),
            (
                tls.checks_known_urls && options.cluster.iter().all(|it| it.routes.is_empty()),
                "'verify_cert_and_check_known_urls' accepts no certificate, because there are no 'routes'",
            ),
        ],
    };
    let found = checks
        .into_iter()
        .filter_map(|(applies, text)| applies.then_some(text));
    port.server
        .warnings()
        .iter()
        .map(String::as_str)
        .chain(found)
        .collect()
}

/// Returns the warnings that the port for gateways can have, each with whether it applies.
fn gateway_checks(tls: &TlsOptions, options: &Options) -> Vec<(bool, &'static str)> {
    vec![
        (
            tls.insecure,
            "insecure: the clusters that this server dials are not verified. DO NOT USE IN PRODUCTION!",
        ),
        (
            tls.ca_file.is_none(),
            "Gateways are verified with the authorities of the system, because there is no 'ca_file'",
        ),
        (
            tls.checks_known_urls && options.gateway.iter().all(|it| it.clusters.is_empty()),
            "'verify_cert_and_check_known_urls' accepts no certificate, because there are no 'gateways'",
        ),
    ]
}

/// Returns the warnings that all ports for clients can have, each with whether it applies.
fn client_checks(tls: &TlsOptions, logins: &Authorization) -> Vec<(bool, &'static str)> {
    vec![
        (
            (tls.verify || tls.verifies_optionally) && tls.ca_file.is_none(),
            "Clients are verified with the authorities of the system, because there is no 'ca_file'",
        ),
        (
            tls.verify_and_map && !logins.can_map_certificates(),
            "'verify_and_map' only verifies certificates, because there is no list of 'users' to map \
             them to",
        ),
        (
            !tls.pinned_certs.is_empty() && !tls.verify && !tls.verifies_optionally,
            "No client can connect with TLS, because 'pinned_certs' needs 'verify'",
        ),
    ]
}
