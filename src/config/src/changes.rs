//! Compares two sets of options for a reload: what the log says about each change, and which
//! changes are refused.

mod empty_files;

use std::fmt::{Debug, Display};
use std::path::{Path, PathBuf};

use gnatsd_core::accounts::AccountsSpec;
use gnatsd_core::engine::Limits;
use gnatsd_host::text::{duration_text, host_port};

use super::settings::{
    Advertise, Authorization, ClusterOptions, GatewayOptions, JetStreamOptions, LeafOptions,
    MonitoringOptions, Options, ResolverOptions, TlsOptions,
};
use super::url::Url;

/// Returns a log line for each changed option, in the same order as gnatsd 1.2.0. Secrets are
/// omitted.
///
/// # Errors
///
/// Returns an error message for each change that requires a restart, and one if an empty file
/// would remove a login or TLS.
pub fn changes(old: &Options, new: &Options) -> Result<Vec<String>, Vec<String>> {
    let mut changes = Changes::default();
    changes.errors.extend(empty_files::refusal(old, new));
    changes.compare(old, new);
    if changes.errors.is_empty() {
        Ok(changes.lines)
    } else {
        Err(changes.errors)
    }
}

#[derive(Default)]
struct Changes {
    lines: Vec<String>,
    errors: Vec<String>,
}

impl Changes {
    /// Records all differences between the old and new options. Destructures `Options` exhaustively
    /// so that no field can be missed.
    fn compare(&mut self, old: &Options, new: &Options) {
        let Options {
            client_advertise,
            monitoring,
            // The methods for fixed options, files, limits, lame duck mode and logs compare these.
            server_name: _,
            cores: _,
            driver: _,
            pin: _,
            no_header_support: _,
            has_long_acks: _,
            pid_file: _,
            ports_file_dir: _,
            limits: _,
            max_client_memory: _,
            moves_connections: _,
            lame_duck_duration: _,
            lame_duck_grace_period: _,
            debug: _,
            trace: _,
            traces_only_headers: _,
            logtime: _,
            logtime_utc: _,
            log_file: _,
            log_size_limit: _,
            log_files_max: _,
            syslog: _,
            remote_syslog: _,
            traced_bytes_max: _,
            error_reports: _,
            // The flag that names the file cannot change, and the other fields are no options.
            config_file: _,
            unserved_streams: _,
            empty_files: _,
            max_connections,
            authorization,
            accounts,
            resolver,
            cluster,
            jetstream,
            // These are compared by `compare_monitoring_port` and `compare_transports`.
            host: _,
            port: _,
            http_host: _,
            http_port: _,
            https_port: _,
            tls: _,
            allow_non_tls: _,
            proxy_protocol: _,
            websocket: _,
            mqtt: _,
            leaves: _,
            gateway: _,
        } = new;
        self.compare_fixed(old, new);
        self.compare_advertise(old.client_advertise.as_ref(), client_advertise.as_ref());
        self.value("max_connections", &old.max_connections, max_connections);
        self.compare_logins(&old.authorization, authorization);
        self.compare_accounts(&old.accounts, accounts);
        self.compare_resolvers(old.resolver.as_deref(), resolver.as_deref());
        self.compare_limits(old, new);
        self.compare_monitoring_port(old, new);
        self.compare_monitoring(&old.monitoring, monitoring);
        self.compare_clusters(old.cluster.as_ref(), cluster.as_ref());
        self.compare_streams(old.jetstream.as_ref(), jetstream.as_ref());
        self.compare_files(old, new);
        self.compare_lame_duck(old, new);
        self.compare_logs(old, new);
        self.compare_transports(old, new);
    }

    fn compare_log_lines(&mut self, old: &Options, new: &Options) {
        self.value("trace", &old.trace, &new.trace);
        self.value(
            "trace_headers",
            &old.traces_only_headers,
            &new.traces_only_headers,
        );
        self.value("debug", &old.debug, &new.debug);
        self.value("logtime", &old.logtime, &new.logtime);
        self.value("logtime_utc", &old.logtime_utc, &new.logtime_utc);
    }

    fn compare_files(&mut self, old: &Options, new: &Options) {
        self.path("pid_file", old.pid_file.as_ref(), new.pid_file.as_ref());
        let (old_dir, dir) = (old.ports_file_dir.as_ref(), new.ports_file_dir.as_ref());
        self.path("ports_file_dir", old_dir, dir);
    }

    fn compare_monitoring_port(&mut self, old: &Options, new: &Options) {
        if (new.http_port, new.https_port) != (0, 0) {
            self.value("http_host", &old.http_host, &new.http_host);
        }
        self.value("http_port", &old.http_port, &new.http_port);
        self.value("https_port", &old.https_port, &new.https_port);
    }

    fn compare_transports(&mut self, old: &Options, new: &Options) {
        self.compare_tls(old.tls.as_ref(), new.tls.as_ref());
        self.value("host", &old.host, &new.host);
        self.value("port", &old.port, &new.port);
        self.value("allow_non_tls", &old.allow_non_tls, &new.allow_non_tls);
        self.value("proxy_protocol", &old.proxy_protocol, &new.proxy_protocol);
        self.secret("websocket", &old.websocket, &new.websocket);
        self.secret("mqtt", &old.mqtt, &new.mqtt);
        if new.mqtt.is_some() {
            let domain = |it: &Options| it.mqtt.as_ref().map(|it| it.sessions.domain.clone());
            let [old, new] = [old, new].map(|it| set(&domain(it).filter(|it| !it.is_empty())));
            self.refuse("mqtt js_domain", &old, &new);
        }
        self.compare_leaves(old.leaves.as_ref(), new.leaves.as_ref());
        self.compare_gateways(old.gateway.as_ref(), new.gateway.as_ref());
    }

    /// Refuses the changes of top-level options that need a restart.
    fn compare_fixed(&mut self, old: &Options, new: &Options) {
        self.refuse(
            "server_name",
            &set(&old.server_name),
            &set(&new.server_name),
        );
        self.refuse("cores", &set(&old.cores), &set(&new.cores));
        self.refuse("driver", &word(old.driver), &word(new.driver));
        self.refuse("pin", &word(old.pin), &word(new.pin));
        self.refuse("js_ack_fc_v2", &old.has_long_acks, &new.has_long_acks);
        let name = "no_header_support";
        self.refuse(name, &old.no_header_support, &new.no_header_support);
    }

    fn compare_advertise(&mut self, old: Option<&Advertise>, new: Option<&Advertise>) {
        if old != new {
            let advertised = new.map_or_else(String::new, shown);
            // gnatsd 1.2.0 writes "Reload" here.
            self.lines
                .push(format!("Reload: client_advertise = {advertised}"));
        }
    }

    fn compare_monitoring(&mut self, old: &MonitoringOptions, new: &MonitoringOptions) {
        let MonitoringOptions {
            base_path,
            login,
            metrics_prefix,
            samples_subjects,
            closed_max,
            tags,
            metadata,
        } = new;
        self.value("http_base_path", &old.base_path, base_path);
        self.secret("http_authorization", &old.login, login);
        self.value("metrics_prefix", &old.metrics_prefix, metrics_prefix);
        self.value("sample_subjects", &old.samples_subjects, samples_subjects);
        self.value("max_closed_clients", &old.closed_max, closed_max);
        self.secret("server_tags", &old.tags, tags);
        self.secret("server_metadata", &old.metadata, metadata);
    }

    fn compare_lame_duck(&mut self, old: &Options, new: &Options) {
        let duration = |options: &Options| duration_text(options.lame_duck_duration);
        let grace = |options: &Options| duration_text(options.lame_duck_grace_period);
        self.value("lame_duck_duration", &duration(old), &duration(new));
        self.value("lame_duck_grace_period", &grace(old), &grace(new));
    }

    fn compare_logs(&mut self, old: &Options, new: &Options) {
        self.compare_log_lines(old, new);
        let (was, is) = (old.error_reports, new.error_reports);
        self.value("connect_error_reports", &was.connect, &is.connect);
        self.value("reconnect_error_reports", &was.reconnect, &is.reconnect);
        self.path("log_file", old.log_file.as_ref(), new.log_file.as_ref());
        self.value("log_size_limit", &old.log_size_limit, &new.log_size_limit);
        self.value("log_max_num", &old.log_files_max, &new.log_files_max);
        self.value("syslog", &old.syslog, &new.syslog);
        let remote = new.remote_syslog.as_deref().unwrap_or_default();
        let old_remote = old.remote_syslog.as_deref().unwrap_or_default();
        self.value("remote_syslog", old_remote, remote);
        self.value(
            "max_traced_msg_len",
            &old.traced_bytes_max,
            &new.traced_bytes_max,
        );
    }

    fn compare_logins(&mut self, old: &Authorization, new: &Authorization) {
        let Authorization {
            user,
            password,
            token,
            timeout,
            users,
            no_auth_user,
            admits_anonymous,
            callout,
            trust,
        } = new;
        if old.trust.as_ref().map(|it| &it.operators) != trust.as_ref().map(|it| &it.operators) {
            self.errors
                .push("Config reload not supported for operator".to_owned());
        }
        self.secret("default_sentinel", &old.trust, trust);
        match (&old.callout, callout) {
            (None, None) => {}
            (Some(old), Some(new)) if old.has_same_block(new) => {
                self.secret("default_permissions", old, new)
            }
            _ => self
                .errors
                .push("Config reload not supported for auth_callout".to_owned()),
        }
        self.secret("authorization users", &old.users, users);
        self.secret("authorization username", &old.user, user);
        self.secret("authorization password", &old.password, password);
        self.secret("authorization token", &old.token, token);
        self.secret(
            "authorization no_auth_user",
            &old.no_auth_user,
            no_auth_user,
        );
        self.value("anonymous clients", &old.admits_anonymous, admits_anonymous);
        let name = "authorization timeout";
        self.value(name, &old.timeout.as_secs_f64(), &timeout.as_secs_f64());
    }

    fn compare_accounts(&mut self, old: &AccountsSpec, new: &AccountsSpec) {
        let system = |it: &AccountsSpec| it.system.clone().filter(|_| !it.is_system_hidden);
        self.refuse("system_account", &set(&system(old)), &set(&system(new)));
        self.secret("accounts", &old.accounts, &new.accounts);
        let domains = |accounts: &AccountsSpec| format!("{:?}", accounts.default_domains);
        self.refuse("default_js_domain", &domains(old), &domains(new));
        let domain = |accounts: &AccountsSpec| set(&accounts.jetstream_domain);
        self.value("jetstream domain", &domain(old), &domain(new));
    }

    fn compare_resolvers(&mut self, old: Option<&ResolverOptions>, new: Option<&ResolverOptions>) {
        let [old_dir, dir] = [old, new].map(|it| Some(it?.directory.as_ref()?.display()));
        self.refuse("resolver dir", &set(&old_dir), &set(&dir));
        let [old_source, source] = [old, new].map(|it| it?.source.as_ref());
        if old_source != source {
            let text = "Config reload not supported for the type or the URL of the resolver";
            self.errors.push(text.to_owned());
        }
        self.secret("resolver", &old, &new);
    }

    fn compare_streams(&mut self, old: Option<&JetStreamOptions>, new: Option<&JetStreamOptions>) {
        let (Some(old), Some(new)) = (old, new) else {
            return self.refuse("jetstream", &old.is_some(), &new.is_some());
        };
        if old.directory() != new.directory() {
            let [old, new] = [old, new].map(|it| it.directory().display().to_string());
            self.refuse("store_dir", &old, &new);
        }
        if old.keys != new.keys {
            let text = "Config reload not supported for the key, prev_key and cipher of jetstream";
            self.errors.push(text.to_owned());
        }
        self.secret("jetstream", old, new);
    }

    fn compare_limits(&mut self, old: &Options, new: &Options) {
        let name = "max_client_memory";
        self.value(name, &old.max_client_memory, &new.max_client_memory);
        let name = "move_connections";
        self.value(name, &old.moves_connections, &new.moves_connections);
        let (old, new) = (&old.limits, &new.limits);
        let Limits {
            control_line_bytes_max,
            payload_bytes_max,
            pending_bytes_max,
            subscriptions_max,
            subscription_bytes_max,
            subscription_tokens_max,
            write_deadline,
            ping_interval,
            ping_max,
            slow_fast_publishers,
            // This value depends on `max_client_memory`.
            client_memory_max: _,
            // No option sets this value.
            turn_work: _,
            large_message_bytes: _,
            link_bytes_max: _,
            match_cache: _,
        } = new;
        let duration = duration_text;
        self.value(
            "ping_interval",
            &duration(old.ping_interval),
            &duration(*ping_interval),
        );
        self.value("ping_max", &old.ping_max, ping_max);
        let name = "max_control_line";
        self.value(name, &old.control_line_bytes_max, control_line_bytes_max);
        self.value("max_payload", &old.payload_bytes_max, payload_bytes_max);
        self.value("max_pending", &old.pending_bytes_max, pending_bytes_max);
        self.value(
            "max_subscriptions",
            &old.subscriptions_max,
            subscriptions_max,
        );
        self.value(
            "max_subscription_bytes",
            &old.subscription_bytes_max,
            subscription_bytes_max,
        );
        let name = "max_sub_tokens";
        self.value(name, &old.subscription_tokens_max, subscription_tokens_max);
        self.value(
            "write_deadline",
            &duration(old.write_deadline),
            &duration(*write_deadline),
        );
        if old.slow_fast_publishers != *slow_fast_publishers {
            let not = if *slow_fast_publishers { "" } else { " not" };
            self.lines
                .push(format!("Reloaded: fast producers will{not} be stalled"));
        }
    }

    fn compare_tls(&mut self, old: Option<&TlsOptions>, new: Option<&TlsOptions>) {
        let timeout = |tls: &TlsOptions| tls.timeout.as_secs_f64();
        let (old_timeout, new_timeout) = (old.map(timeout), new.map(timeout));
        if let (Some(old), Some(new)) = (old_timeout, new_timeout) {
            self.value("tls timeout", &old, &new);
        }
        let is_same = match (old, new) {
            (Some(old), Some(new)) => {
                let timeout = new.timeout;
                TlsOptions {
                    timeout,
                    ..old.clone()
                } == *new
            }
            (old, new) => old == new,
        };
        if !is_same {
            let state = if new.is_some() { "enabled" } else { "disabled" };
            self.lines.push(format!("Reloaded: tls = {state}"));
        }
    }

    /// Records changes to the cluster options. Enabling or disabling clustering requires a restart.
    fn compare_clusters(&mut self, old: Option<&ClusterOptions>, new: Option<&ClusterOptions>) {
        let alone = ClusterOptions::default();
        let (old, new) = (old.unwrap_or(&alone), new.unwrap_or(&alone));
        self.refuse("cluster host", &old.host, &new.host);
        self.refuse("cluster port", &old.port, &new.port);
        let with_new_routes = ClusterOptions {
            host: new.host.clone(),
            port: new.port,
            routes: new.routes.clone(),
            // The position in the file is no option.
            origin: new.origin.clone(),
            ..old.clone()
        };
        if with_new_routes != *new {
            self.lines.push("Reloaded: cluster".to_owned());
        }
        let has_all = |some: &[Url], all: &[Url]| some.iter().all(|url| all.contains(url));
        if !has_all(&old.routes, &new.routes) || !has_all(&new.routes, &old.routes) {
            self.lines.push("Reloaded: cluster routes".to_owned());
        }
    }

    /// Records changes for gateways. Only a restart changes how other clusters know this server.
    fn compare_gateways(&mut self, old: Option<&GatewayOptions>, new: Option<&GatewayOptions>) {
        let none = GatewayOptions::default();
        let (old, new) = (old.unwrap_or(&none), new.unwrap_or(&none));
        self.refuse("gateway name", &old.name, &new.name);
        self.refuse("gateway host", &old.host, &new.host);
        self.refuse("gateway port", &old.port, &new.port);
        let [was, is] = [old, new].map(|it| set(&it.advertise.as_ref().map(shown)));
        self.refuse("gateway advertise", &was, &is);
        self.secret("gateway", old, new);
    }

    /// Records changes for leaf nodes. Only a restart opens or closes their port.
    fn compare_leaves(&mut self, old: Option<&LeafOptions>, new: Option<&LeafOptions>) {
        if let Some((old, new)) = old.zip(new) {
            self.refuse("leafnodes host", &old.host, &new.host);
        }
        let port = |block: Option<&LeafOptions>| block.map_or(0, |it| it.port);
        self.refuse("leafnodes port", &port(old), &port(new));
        self.secret("leafnodes", &old, &new);
    }

    /// Adds a log line with the new value if the option has changed.
    fn value<T: PartialEq + Display + ?Sized>(&mut self, name: &str, old: &T, new: &T) {
        if old != new {
            self.lines.push(format!("Reloaded: {name} = {new}"));
        }
    }

    /// Adds a log line if a secret option has changed. The line omits the value.
    fn secret<T: PartialEq>(&mut self, name: &str, old: &T, new: &T) {
        if old != new {
            self.lines.push(format!("Reloaded: {name}"));
        }
    }

    /// Adds a log line with the new path if the option has changed. As in gnatsd 1.2.0, removing
    /// the path is not logged.
    fn path(&mut self, name: &str, old: Option<&PathBuf>, new: Option<&PathBuf>) {
        if let Some(new) = new.filter(|new| Some(*new) != old) {
            self.lines
                .push(format!("Reloaded: {name} = {}", Path::display(new)));
        }
    }

    /// Adds an error if the option has changed. Used for options that require a restart.
    fn refuse<T: PartialEq + Display>(&mut self, name: &str, old: &T, new: &T) {
        if old != new {
            let text = format!("Config reload not supported for {name}: old={old}, new={new}");
            self.errors.push(text);
        }
    }
}

/// Returns the value of an option that may be missing, for a message.
fn set(value: &Option<impl Display>) -> String {
    value
        .as_ref()
        .map_or_else(|| "(not set)".to_owned(), ToString::to_string)
}

/// Returns the word that selects a variant in the file, which is its name in lower case.
fn word(variant: impl Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

fn shown(advertise: &Advertise) -> String {
    match advertise.port {
        Some(port) => host_port(&advertise.host, port),
        None => advertise.host.clone(),
    }
}
