//! Random configurations with all options that a reload can change.
//!
//! `options.txt` lists the options. It is generated from their definitions. A boolean option needs
//! nothing here, and every other one a line in [`kind`].

use std::fmt::{self, Display, Write as _};

use Kind::{Block, Users, Word};

/// List of all reloadable options. Each line gives an option's block path, keys and default value.
const OPTIONS: &str = include_str!("../options.txt");

/// bcrypt hash of [`PASSWORDS`]`[0]` with the minimum cost.
const HASH: &str = "\"$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG\"";
/// Test user names. The first one also appears in the client certificates.
pub(super) const USERS: [&str; 3] = ["a", "b", "c"];
/// Secrets that test clients use as passwords and tokens.
pub(super) const PASSWORDS: [&str; 2] = ["s3cret", "other"];

/// Describes the values that a configuration option can take.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// One of the given strings. [`Files`](super::server::Files) expands placeholders such as
    /// `@NAME@`.
    Word(&'static [&'static str]),
    /// Nested block containing the options under the given path.
    Block(&'static str),
    /// List of users.
    Users,
}

/// Various spellings of boolean values.
const BOOL: Kind = Word(&["true", "false", "yes", "off"]);
/// Subjects to use in generated permission rules.
const SUBJECTS: Kind = Word(&[
    "foo",
    "[foo, \"req.*\"]",
    "\">\"",
    "\"req.secret\"",
    "[]",
    "[bar, inbox]",
]);

/// Whole `websocket` blocks. The probes use only the TCP port, which these must not affect.
const WEBSOCKET: Kind = Word(&[
    "{ listen: \"127.0.0.1:-1\", no_tls: true }",
    "{ listen: \"127.0.0.1:-1\", no_tls: true, authorization { token: web } }",
    "false",
]);

/// Whole `accounts` blocks. Between them, users change their accounts, limits and imports.
const ACCOUNTS: Kind = Word(&[
    "[X]",
    "{ X { users: [{user: c, pass: s3cret}] } }",
    "{ $SYS { users: [{user: c, pass: s3cret}] } }",
    "{ X { users: [{user: a, pass: s3cret}, {user: b, pass: other}], mappings { foo: bar } } }",
    "{ X { users: [{user: a, pass: s3cret}], limits { max_subs: 4, max_payload: 150 } },
       Y { users: [{user: b, pass: other}], default_permissions { pub: foo, sub: \">\" } } }",
    "{ X { users: [{user: b, pass: other}], exports: [{stream: \">\"}, {service: \"req.*\"}] },
       Y { users: [{user: a, pass: s3cret}], imports: [{stream: {account: X, subject: foo}},
           {service: {account: X, subject: \"req.*\"}}] } }",
]);

/// Returns the kind of value that an option takes, given its block path, name and default.
fn kind(path: &str, name: &str, default: &str) -> Option<Kind> {
    Some(match (path, name) {
        ("tls", "verify_cert_and_check_known_urls") => Word(&["false"]),
        ("tls", "handshake_first") => Word(&["true", "false", "auto"]),
        ("", "websocket") => WEBSOCKET,
        ("", "mqtt") => Word(&[
            "{listen: '127.0.0.1:-1'}",
            "{listen: '127.0.0.1:-1', authorization {timeout: 3}}",
        ]),
        // The daemon of this machine must not get the log of a test.
        ("", "syslog") => Word(&["true; remote_syslog: \"unix://@DIR@/syslog\""]),
        _ if ["true", "false"].contains(&default) => BOOL,
        // The flags of the test server override the address. `addresses.rs` changes it.
        ("", "host") => Word(&["localhost", "\"127.0.0.1\""]),
        ("", "port" | "listen") => Word(&["-1", "1"]),
        ("", "client_advertise") => Word(&["\"h:7\"", "nats.example.com", "\"[::1]:5\""]),
        ("", "http_port" | "https_port") => Word(&["-1"]),
        ("", "http" | "https") => Word(&["\"127.0.0.1:-1\"", "\"localhost:-1\"", "-1"]),
        ("" | "cluster", "tls") => Block("tls"),
        ("", "authorization") => Block("authorization"),
        ("", "no_auth_user") => Word(&USERS),
        ("", "log_file") => Word(&["\"@DIR@/a.log\"", "\"@DIR@/b.log\""]),
        ("", "log_size_limit") => Word(&["0", "1gb", "2gb"]),
        ("", "log_max_num") => Word(&["0", "5"]),
        ("", "remote_syslog") => Word(&["\"unix://@DIR@/syslog\""]),
        ("", "connect_error_reports" | "reconnect_error_reports") => Word(&["0", "1", "60"]),
        ("", "max_traced_msg_len") => Word(&["0", "5", "9"]),
        ("", "max_control_line") => Word(&["512", "1kb", "0"]),
        ("", "max_payload") => Word(&["100", "1k", "2KB", "-1", "0"]),
        ("", "max_pending") => Word(&["5mb", "2g"]),
        ("", "write_timeout") => Word(&["default", "close"]),
        ("", "max_connections") => Word(&["4", "100", "-1", "0"]),
        ("", "max_subscriptions" | "max_sub_tokens") => Word(&["3", "45", "-1"]),
        ("", "max_client_memory" | "max_subscription_bytes") => Word(&["1mb", "-1", "0"]),
        (_, "ping_interval") => Word(&["60", "\"1.5m\"", "\"45s\"", "0"]),
        (_, "ping_max") => Word(&["1", "3", "0"]),
        (_, "write_deadline") => Word(&["\"30s\"", "20", "\"0s\""]),
        ("", "lame_duck_duration") => Word(&["30s", "0"]),
        ("", "lame_duck_grace_period") => Word(&["9s", "1"]),
        ("", "pid_file") => Word(&["\"@DIR@/a.pid\"", "\"@DIR@/b.pid\""]),
        ("", "ports_file_dir") => Word(&["\"@DIR@\"", "\"@DIR@/ports\""]),

        ("authorization" | "tls", "timeout") => Word(&["8", "\"9s\"", "7.5"]),
        ("authorization", "token") => Word(&["s3cret", "other", HASH]),
        ("authorization", "users") => Users,
        (_, "user") => Word(&USERS),
        (_, "password") => Word(&["s3cret", "other", HASH]),
        ("authorization.users", "nkey") => Word(&["@NKEY@"]),
        (_, "permissions" | "default_permissions") => Block("permissions"),
        ("authorization.users", "allowed_connection_types") => {
            Word(&["STANDARD", "[standard, MQTT]", "MQTT", "WEBSOCKET"])
        }
        ("permissions", "publish" | "subscribe") => Block("permissions.publish"),
        ("permissions.publish", "allow" | "deny") => SUBJECTS,
        ("permissions", "allow_responses") => Block("permissions.allow_responses"),
        ("permissions.allow_responses", "max") => Word(&["1", "2", "-1", "0"]),
        ("permissions.allow_responses", "expires") => Word(&["\"1m\"", "\"-1s\""]),

        ("tls", _) => return tls_kind(name),
        ("", "accounts" | "mappings" | "jetstream") => return account_kind(name),
        ("cluster", _) => return cluster_kind(name),
        _ => return monitoring_kind(path, name),
    })
}

/// Returns the kind of value that an option in a `tls` block takes.
fn tls_kind(name: &str) -> Option<Kind> {
    Some(match name {
        "cert_file" => Word(&["\"@DIR@/x-cert.pem\"", "\"@DIR@/y-cert.pem\""]),
        "key_file" => Word(&["\"@DIR@/x-key.pem\"", "\"@DIR@/y-key.pem\""]),
        "certs" => Word(&[
            "[{cert_file: \"@DIR@/x-cert.pem\", key_file: \"@DIR@/x-key.pem\"}]",
            "[{cert_file: \"@DIR@/y-cert.pem\", key_file: \"@DIR@/y-key.pem\"},
              {cert_file: \"@DIR@/x-cert.pem\", key_file: \"@DIR@/x-key.pem\"}]",
        ]),
        "ca_file" => Word(&["\"@DIR@/x-ca.pem\"", "\"@DIR@/y-ca.pem\""]),
        "pinned_certs" => Word(&["[\"@PIN@\"]", "[]"]),
        "cipher_suites" => Word(&[
            "[TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]",
            "[TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305, TLS_AES_256_GCM_SHA384]",
        ]),
        "curve_preferences" => Word(&["[X25519]", "[CurveP384, CurveP256]"]),
        "min_version" => Word(&["\"1.2\"", "\"1.3\""]),
        _ => return None,
    })
}

/// Returns the kind of value that an option for the monitoring pages takes.
fn monitoring_kind(path: &str, name: &str) -> Option<Kind> {
    Some(match (path, name) {
        ("", "http_base_path") => Word(&["\"/\"", "\"\""]),
        ("", "metrics_prefix") => Word(&["nats", "a_b"]),
        ("", "max_closed_clients") => Word(&["5", "2000", "0"]),
        ("", "server_tags") => Word(&["a", "[b, C]"]),
        ("", "server_metadata") => Word(&["{ a: b }", "{}"]),
        ("", "http_authorization") => Word(&["{ token: s3cret }", "{ user: a, password: s3cret }"]),
        ("http_authorization", "token") => Word(&PASSWORDS),
        _ => return None,
    })
}

/// Returns the kind of value that a top-level option for accounts takes.
fn account_kind(name: &str) -> Option<Kind> {
    Some(match name {
        "accounts" => ACCOUNTS,
        "mappings" => Word(&["{ foo: bar }", "{ \"req.*\": foo, bar: inbox }", "{}"]),
        "jetstream" => Word(&["disabled", "{ enabled: false, domain: hub }"]),
        _ => return None,
    })
}

/// Returns the kind of value that a `cluster` option takes.
fn cluster_kind(name: &str) -> Option<Kind> {
    Some(match name {
        "authorization" => Word(&["{ user: r, password: s }", "{ timeout: 3 }"]),
        "routes" => Word(&["[\"nats://@PEER@\"]", "[]"]),
        "cluster_advertise" => Word(&["\"h:8\"", "\"i\""]),
        "no_advertise" => BOOL,
        "name" => Word(&["c"]),
        "accounts" => Word(&["[X]", "[]"]),
        "pool_size" => Word(&["-1", "0", "5"]),
        "connect_retries" => Word(&["0", "3"]),
        _ => return None,
    })
}

/// Parsed entry from [`OPTIONS`].
struct Listed {
    path: &'static str,
    keys: Vec<&'static str>,
    default: &'static str,
}

fn listed() -> impl Iterator<Item = Listed> {
    OPTIONS.lines().map(|line| {
        let (path, rest) = line.split_once(": ").expect("a path");
        let (keys, default) = rest.split_once(" = ").unwrap_or((rest, ""));
        let keys = keys.split(' ').collect();
        Listed {
            path,
            keys,
            default,
        }
    })
}

#[test]
fn every_option_has_a_generator() {
    let without = listed().filter(|o| kind(o.path, o.keys[0], o.default).is_none());
    let names: Vec<String> = without
        .map(|o| format!("{}: {}", o.path, o.keys[0]))
        .collect();
    assert!(names.is_empty(), "add a line in `kind` for {names:?}");
}

/// Configuration option and its value.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Setting {
    /// The option's canonical name.
    name: &'static str,
    /// Name or alias under which the option appears in the configuration.
    key: &'static str,
    value: Value,
}

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Word(&'static str),
    Block(Vec<Setting>),
    List(Vec<Vec<Setting>>),
}

/// List of settings that make up a configuration or a nested block.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Config(pub(super) Vec<Setting>);

impl Config {
    fn find(&self, name: &str) -> Option<&Setting> {
        self.0.iter().find(|setting| setting.name == name)
    }

    /// Returns whether this configuration sets the option `name`.
    pub(super) fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Returns whether `block` sets the option `name`.
    pub(super) fn has_option(&self, block: &str, name: &str) -> bool {
        match self.find(block).map(|setting| &setting.value) {
            Some(Value::Block(settings)) => settings.iter().any(|setting| setting.name == name),
            _ => false,
        }
    }

    /// Returns a text that differs if the block `accounts` does.
    pub(super) fn accounts(&self) -> String {
        format!("{:?}", self.find("accounts"))
    }

    /// Returns the literal value of option `name` in `block`. Pass an empty `block` for top-level
    /// options.
    pub(super) fn word(&self, block: &str, name: &str) -> Option<&'static str> {
        let settings = match self.find(block).map(|setting| &setting.value) {
            Some(Value::Block(settings)) => settings,
            _ if block.is_empty() => &self.0,
            _ => return None,
        };
        let setting = settings.iter().find(|setting| setting.name == name)?;
        match setting.value {
            Value::Word(word) => Some(word),
            _ => None,
        }
    }

    /// Returns every configuration obtained by removing a single setting.
    pub(super) fn smaller(&self) -> Vec<Config> {
        smaller(&self.0).into_iter().map(Config).collect()
    }
}

fn smaller(settings: &[Setting]) -> Vec<Vec<Setting>> {
    let mut all = Vec::new();
    for at in 0..settings.len() {
        let mut less = settings.to_vec();
        less.remove(at);
        all.push(less);
        let mut replace = |value| {
            let mut less = settings.to_vec();
            less[at].value = value;
            all.push(less);
        };
        match &settings[at].value {
            Value::Word(_) => {}
            Value::Block(inner) => {
                smaller(inner)
                    .into_iter()
                    .for_each(|inner| replace(Value::Block(inner)));
            }
            Value::List(items) => {
                for at in 0..items.len() {
                    let mut less = items.clone();
                    less.remove(at);
                    replace(Value::List(less));
                    for item in smaller(&items[at]) {
                        let mut less = items.clone();
                        less[at] = item;
                        replace(Value::List(less));
                    }
                }
            }
        }
    }
    all
}

impl Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|setting| writeln!(f, "{setting}"))
    }
}

impl Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let block = |settings: &[Setting]| {
            let mut text = String::from("{");
            for setting in settings {
                let _ = write!(text, " {setting};");
            }
            text + " }"
        };
        write!(f, "{}: ", self.key)?;
        match &self.value {
            Value::Word(word) => f.write_str(word),
            Value::Block(settings) => f.write_str(&block(settings)),
            Value::List(items) => {
                let items: Vec<String> = items.iter().map(|item| block(item)).collect();
                write!(f, "[{}]", items.join(", "))
            }
        }
    }
}

/// Reproducible generator of random configurations, based on xorshift.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 33).expect("31 bits") % end
    }

    fn choose<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Generates a random configuration. Half of the time, it is a variation of `last`.
    pub(super) fn config(&mut self, last: &Config, has_cluster: bool) -> Config {
        let mut config = self.block("");
        if self.below(2) == 0 {
            let mut kept = last.0.clone();
            kept.retain(|_| self.below(5) != 0);
            config.retain(|_| self.below(4) == 0);
            config.retain(|new| kept.iter().all(|old| old.name != new.name));
            config.extend(kept);
        }
        config.retain(|setting| setting.name != "cluster");
        if has_cluster {
            let fixed = |key, word| Setting {
                name: key,
                key,
                value: Value::Word(word),
            };
            let mut cluster = vec![fixed("listen", "\"127.0.0.1:-1\""), fixed("name", "c")];
            cluster.extend(self.block("cluster"));
            config.push(Setting {
                name: "cluster",
                key: "cluster",
                value: Value::Block(cluster),
            });
        }
        self.remove_conflicts(&mut config);
        Config(config)
    }

    /// Returns random settings for a block.
    fn block(&mut self, path: &str) -> Vec<Setting> {
        let mut settings = Vec::new();
        for option in listed().filter(|option| option.path == path) {
            let name = option.keys[0];
            let is_frequent = ["authorization", "http", "tls"].contains(&name);
            let is_needed = ["cert_file", "key_file", "user", "password"].contains(&name);
            let one_in = match path {
                _ if is_needed => 1,
                "" if !is_frequent => 5,
                "tls" => 4,
                _ => 2,
            };
            if self.below(one_in) == 0 {
                let kind = kind(path, name, option.default).expect("a generator");
                let value = self.value(kind);
                settings.push(Setting {
                    name,
                    key: self.choose(&option.keys),
                    value,
                });
            }
        }
        match path {
            "authorization" => self.choose_login(&mut settings),
            "tls" => pair_certificate(&mut settings),
            _ => {}
        }
        settings
    }

    fn value(&mut self, kind: Kind) -> Value {
        match kind {
            Word(words) => Value::Word(self.choose(words)),
            // A plain list has another meaning than a map.
            Block("permissions.publish") if self.below(2) == 0 => self.value(SUBJECTS),
            Block("permissions.allow_responses") if self.below(2) == 0 => self.value(BOOL),
            Block(path) => Value::Block(self.block(path)),
            Users => {
                let mut users = Vec::new();
                for name in USERS {
                    let mut user = self.block("authorization.users");
                    let has_nkey = name == "c" && user.iter().any(|s| s.name == "nkey");
                    let dropped: &[&str] = if has_nkey {
                        &["user", "password"]
                    } else {
                        &["nkey"]
                    };
                    user.retain(|setting| !dropped.contains(&setting.name));
                    for setting in user.iter_mut().filter(|setting| setting.name == "user") {
                        setting.value = Value::Word(name);
                    }
                    if self.below(3) != 0 {
                        users.push(user);
                    }
                }
                Value::List(users)
            }
        }
    }

    /// Removes all but one of the mutually exclusive authentication methods.
    fn choose_login(&mut self, settings: &mut Vec<Setting>) {
        let ways: [&[&str]; 4] = [&["user", "password"], &["token"], &["users"], &["users"]];
        let kept = self.choose(&ways);
        settings.retain(|setting| {
            let is_way = ways.iter().any(|way| way.contains(&setting.name));
            match setting.name {
                "default_permissions" => kept == ["users"],
                _ => !is_way || kept.contains(&setting.name),
            }
        });
    }

    /// Removes options that conflict or lack a prerequisite. A few conflicts are kept, to check
    /// that reload and startup reject them alike.
    fn remove_conflicts(&mut self, settings: &mut Vec<Setting>) {
        if self.below(20) == 0 {
            return;
        }
        let has = |settings: &[Setting], name: &str| settings.iter().any(|s| s.name == name);
        let has_tls = has(settings, "tls");
        let scheme = if has_tls && self.below(2) == 0 {
            "https"
        } else {
            "http"
        };
        settings.retain(|setting| {
            !setting.name.starts_with("http") || setting.name.trim_end_matches("_port") == scheme
        });
        let logins = settings
            .iter()
            .find(|setting| setting.name == "authorization");
        let logins = logins.map_or_else(String::new, Setting::to_string);
        // The users of the accounts would mostly have the same names.
        if has(settings, "accounts") && self.below(4) != 0 {
            settings.retain(|s| !["authorization", "no_auth_user"].contains(&s.name));
        }
        settings.retain(|setting| match setting.value {
            Value::Word(user) if setting.name == "no_auth_user" => {
                logins.contains("users:") && logins.contains(&format!(": {user};"))
            }
            _ => true,
        });
    }
}

/// Sets `key_file` to the private key that matches `cert_file`, or removes both for `certs`.
fn pair_certificate(settings: &mut Vec<Setting>) {
    if settings.iter().any(|setting| setting.name == "certs") {
        settings.retain(|setting| !["cert_file", "key_file"].contains(&setting.name));
    }
    let cert = settings.iter().find(|setting| setting.name == "cert_file");
    let is_second = cert.is_some_and(|setting| setting.to_string().contains("/y-"));
    for setting in settings
        .iter_mut()
        .filter(|setting| setting.name == "key_file")
    {
        let names = ["\"@DIR@/x-key.pem\"", "\"@DIR@/y-key.pem\""];
        setting.value = Value::Word(names[usize::from(is_second)]);
    }
}
