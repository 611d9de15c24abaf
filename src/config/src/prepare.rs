//! Prepares everything that can fail before the server listens: certificates, users, and options
//! that exclude each other.
//!
//! The start of the server and the check of a file (`-t`) both take this step, so a file that
//! passes the check also starts. Only ports that are in use and files that cannot be written are
//! found later.

mod exposure;
mod mqtt_replicas;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use gnatsd_access::tls::{CertificateWatch, check_for_hub};
use gnatsd_core::accounts::{Accounts, AccountsSpec};
use gnatsd_core::leaf::RemoteLogin;
use gnatsd_core::port::Ports;
use gnatsd_host::system_memory;
use gnatsd_host::text::{SyslogAddress, log_error_line};

use super::ports::PortSettings;
use super::settings::{Options, UnservedStreams};

/// Server options that are ready for use, with certificates loaded and authenticators built.
#[derive(Clone, Debug)]
pub struct Prepared {
    /// Resolved server options, with plaintext client passwords removed.
    pub options: Arc<Options>,
    /// Certificates and logins of each port.
    pub ports: Ports<PortSettings>,
    /// Number of replicas of new streams for MQTT, at least 1.
    pub mqtt_replicas: u8,
    /// Address of the remote syslog server, if one is used.
    pub remote_syslog: Option<SyslogAddress>,
    /// Compiled accounts.
    pub accounts: Arc<Accounts>,
    /// Digest of the configuration file. Empty without a file.
    pub digest: String,
    /// Warnings to log when the server starts, one line each.
    pub warnings: Vec<String>,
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
        warnings.extend(callout_warning(&options, &accounts));
        warnings.extend(leaf_account_warning(&options));
        let mut errors = conflicts(&options);
        check_remotes(&options, &mut errors, &mut warnings);
        let ports =
            Ports::from_fn(|kind| PortSettings::new(kind, &options, (&mut errors, &mut warnings)));
        let remote_syslog = remote_syslog(&options, &mut errors);
        options.forget_secrets();
        options.limits.client_memory_max = client_memory_max(options.max_client_memory);
        if !errors.is_empty() {
            return Err(errors);
        }
        Ok(Prepared {
            mqtt_replicas: mqtt_replicas::choose(&options),
            options: Arc::new(options),
            ports,
            remote_syslog,
            accounts,
            digest: String::new(),
            warnings,
        })
    }

    /// Returns the configuration of a member that cannot open its store, and runs without streams.
    ///
    /// # Errors
    ///
    /// Returns one message per error.
    pub fn without_store(&self) -> Result<Prepared, Vec<String>> {
        let mut options = Options::clone(&self.options);
        options.disable_streams(UnservedStreams::NoStore);
        Ok(Prepared {
            accounts: compile_accounts(&options, &self.accounts)?,
            options: Arc::new(options),
            ..self.clone()
        })
    }

    /// Returns a watcher for the certificate files of all ports.
    pub fn certificate_watch(&self) -> CertificateWatch {
        let mut watch = CertificateWatch::default();
        for tls in self.ports.iter().filter_map(|(_, port)| port.tls.as_ref()) {
            match &tls.routes {
                Some(routes) => watch.add_routes(&tls.options, routes),
                None => watch.add(&tls.options, &tls.server),
            }
        }
        watch
    }
}

fn compile_accounts(options: &Options, previous: &Accounts) -> Result<Arc<Accounts>, Vec<String>> {
    let spec = AccountsSpec {
        cluster: options.cluster_name().map(str::to_owned),
        stores_streams: options.jetstream.is_some(),
        ..(*options.accounts).clone()
    };
    let accounts = Accounts::compile(spec, previous).map(Arc::new);
    accounts.map_err(|errors| errors.into_iter().map(|error| error.reason).collect())
}

/// Returns a warning if clients of other servers could read the passwords in a callout.
fn callout_warning(options: &Options, accounts: &Accounts) -> Option<String> {
    let callout = options.authorization.callout.as_ref();
    let account = accounts.named(callout.filter(|it| it.xkey.is_none())?.account.as_bytes())?;
    let mut remotes = options.remotes().iter();
    let reader = if remotes.any(|it| it.remote.account == *account.name()) {
        "a remote, so clients of the hub"
    } else if options.cluster.is_some() && options.jetstream.is_some() && account.has_jetstream() {
        "JetStream, so a stream on a nats-server member"
    } else {
        return None;
    };
    Some(format!(
        "The account of auth_callout has {reader} could read the passwords in the requests: \
         set an xkey, or give the service an account of its own"
    ))
}

/// Returns a warning if logins decide about the accounts of leaves, although the block names one.
fn leaf_account_warning(options: &Options) -> Option<String> {
    let block = options.leaves.as_ref()?;
    let account = block.account.as_ref()?;
    let text = format!("Leaf nodes enter the account of their login, and not always {account:?}");
    (!block.logins(&options.authorization).is_open()).then_some(text)
}

/// Reads the files that each connection to a hub will read.
fn check_remotes(options: &Options, errors: &mut Vec<String>, warnings: &mut Vec<String>) {
    for remote in options.remotes() {
        let is_missing = matches!(&remote.remote.login, Some(RemoteLogin::CredentialsFile(path)) if std::fs::metadata(path).map_or(true, |it| it.len() == 0));
        match remote.signer() {
            // An edge must serve its clients while it waits for the file.
            Err(error) if is_missing => warnings.push(format!(
                "{error}; the remote is down until the file is there"
            )),
            result => errors.extend(result.err()),
        }
    }
    let of_remotes = options.remotes().iter().map(|it| &it.tls);
    for tls in of_remotes
        .chain(
            options
                .gateway
                .iter()
                .flat_map(|it| &it.clusters)
                .map(|it| &it.tls),
        )
        .chain(options.resolver.iter().map(|it| &it.tls))
        .flatten()
    {
        match check_for_hub(tls) {
            Ok(texts) => warnings.extend(texts.iter().map(|it| tls.located(it))),
            Err(text) => errors.push(tls.located(&text)),
        }
    }
}

/// Parses the address of the remote syslog server. With a log file, the address is not used.
fn remote_syslog(options: &Options, errors: &mut Vec<String>) -> Option<SyslogAddress> {
    let address = options.remote_syslog.as_deref();
    let address = SyslogAddress::parse(address.filter(|_| options.log_file.is_none())?);
    address.map_err(|e| errors.push(log_error_line(&e))).ok()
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

/// Returns an error message for each invalid combination of options.
pub(super) fn conflicts(options: &Options) -> Vec<String> {
    let mut errors = exposure::open_ports(options);
    errors.extend(exposure::plain_connections(options));
    match (options.http_port, options.https_port) {
        (0, 0) | (_, 0) => {}
        (0, _) if options.tls.is_some() => {}
        (0, _) => errors.push("Can't start monitoring: TLS cert and key required for HTTPS".into()),
        (http, https) => errors.push(format!(
            "Can't start monitoring: can't specify both HTTP ({http}) and HTTPs ({https}) ports"
        )),
    }
    let of_routes = options
        .cluster
        .iter()
        .map(|it| (&it.tls, &it.user, "cluster"));
    let of_gateways = options
        .gateway
        .iter()
        .map(|it| (&it.tls, &it.login.user, "gateway"));
    for (tls, user, block) in of_routes.chain(of_gateways) {
        if let Some(tls) = tls
            && tls.verify_and_map
            && !tls.checks_known_urls
            && user.is_empty()
        {
            errors.push(tls.located(&format!(
                "verify_and_map needs the user that certificates must name, in the authorization \
                 block of the {block}"
            )));
        }
    }
    errors
}
