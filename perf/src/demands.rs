//! Client requirements of a server (TLS, login and permissions), and the configuration that sets
//! them.
//!
//! All servers get the same configuration. Except for WebSocket, MQTT, accounts, streams, leaf
//! nodes and gateways, it only uses options that the first NATS releases already had. It is written
//! to a temporary folder with a self-signed ECDSA P-256 certificate, see [`ConfigFiles`].

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::Result;
use crate::wire::target::Login;
use crate::wire::websocket::Mode;

/// Username configured on the servers under test.
const USER: &str = "perf";
/// End of the name of the user in the exporting account.
const EXPORTER_SUFFIX: &str = "-exporter";
/// Password configured on the servers under test.
const PASSWORD: &str = "perf-password";

/// bcrypt hash of [`PASSWORD`] at the recommended cost (2048 rounds). Verifying it takes about 100
/// ms of CPU time.
const PASSWORD_HASHED: &str = "$2a$11$abcdefghijklmnopqrstuuMzM/eRpbgsUQJStJyF3uzLrOzIqU63y";

/// Server-side TLS handshake timeout, in seconds. It is generous because the load generator runs
/// many handshakes concurrently.
const TLS_SECONDS: u32 = 5;
/// Server-side authentication timeout, in seconds.
const LOGIN_SECONDS: u32 = 2;

/// Subjects used by the benchmark clients. They go at the end of a restricted user's permission
/// list, with the most common subject last.
const ALLOWED: [&str; 5] = ["_INBOX.>", "churn.>", "bench.>", "foo.>", "foo"];

/// Minimum length of a restricted user's permission list: one entry per benchmark subject.
pub(crate) const ENTRIES_MIN: usize = ALLOWED.len();

/// Maximum length of a restricted user's permission list.
pub(crate) const ENTRIES_MAX: usize = 100_000;

/// Kind of user that clients must log in as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum User {
    /// No login is required.
    #[default]
    Anonymous,
    /// Unrestricted user with a plaintext password.
    Plain,
    /// Restricted user whose publish and subscribe permission lists each have the given length.
    Policy(usize),
    /// Unrestricted user with a bcrypt-hashed password.
    Hashed,
}

/// When a server syncs its streams to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncInterval {
    /// Before each acknowledgement. This is the default of gnatsd.
    Always,
    /// The default of nats-server.
    TwoMinutes,
}

impl SyncInterval {
    /// Returns the value of the option `sync_interval`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            SyncInterval::Always => "always",
            SyncInterval::TwoMinutes => "2m",
        }
    }
}

/// End of a connection to a server outside of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemoteEnd {
    /// A hub that accepts leaves on this port.
    Hub(u16),
    /// A leaf that dials this port.
    Leaf(u16),
    /// A cluster that accepts gateways on the port `own`, and dials the port `other`.
    Gateway { own: u16, other: u16 },
}

impl RemoteEnd {
    /// Returns the block `leafnodes` or `gateway`. It spares the servers the cost of S2.
    fn configuration(self) -> String {
        match self {
            RemoteEnd::Hub(port) => {
                format!("leafnodes {{ listen: '127.0.0.1:{port}', compression: off }}\n")
            }
            RemoteEnd::Leaf(port) => {
                let remote = format!("{{ url: 'nats://127.0.0.1:{port}', compression: off }}");
                format!("leafnodes {{ remotes: [{remote}] }}\n")
            }
            RemoteEnd::Gateway { own, other } => {
                let entry = format!("{{ name: C{other}, url: 'nats://127.0.0.1:{other}' }}");
                let listen = format!("listen: '127.0.0.1:{own}'");
                format!("gateway {{ name: C{own}, {listen}, gateways: [{entry}] }}\n")
            }
        }
    }
}

/// TLS and login requirements that a server imposes on its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demands {
    /// Whether connections must stay on their shards. Only gnatsd has this option.
    pub(crate) forbids_moves: bool,
    /// Whether clients must use TLS.
    pub(crate) requires_tls: bool,
    /// Kind of user that clients must log in as.
    pub(crate) user: User,
    /// Kind of WebSocket connections, if clients use them instead of TCP.
    pub(crate) websocket: Option<Mode>,
    /// Whether clients use MQTT instead of the protocol of NATS.
    pub(crate) has_mqtt: bool,
    /// Whether the account of the user imports a stream and a service from a second account.
    pub(crate) has_imports: bool,
    /// Durability of streams, if the server needs JetStream.
    pub(crate) streams: Option<SyncInterval>,
    /// Whether the store is encrypted.
    pub(crate) has_key: bool,
    /// Number of the server in its cluster, which selects its store.
    pub(crate) member: usize,
    /// End of the leaf or gateway connection that the server has, if any.
    pub(crate) remote_end: Option<RemoteEnd>,
}

/// Returns the login for the account from which that of `importer` imports.
pub(crate) fn exporter_login(importer: &Login) -> Login {
    Login {
        user: format!("{}{EXPORTER_SUFFIX}", importer.user),
        password: importer.password.clone(),
    }
}

/// Returns the start of the block `accounts`, up to the list of the importer's users.
fn accounts_start() -> String {
    format!(
        r#"accounts {{
EXPORTER {{
  users: [{{user: "{USER}{EXPORTER_SUFFIX}", password: "{PASSWORD}"}}]
  exports: [{{stream: "foo"}}, {{service: "foo.service"}}]
}}
IMPORTER {{
  imports: [
    {{stream: {{account: EXPORTER, subject: "foo"}}}}
    {{service: {{account: EXPORTER, subject: "foo.service"}}}}
  ]"#
    )
}

impl Demands {
    /// Returns whether the server needs a configuration file for these demands.
    pub(crate) fn any(&self) -> bool {
        *self != Self::default()
    }

    /// Merges two sets of client requirements. If both require a login, `self` takes precedence.
    pub(crate) fn and(self, others: Self) -> Self {
        Self {
            forbids_moves: self.forbids_moves || others.forbids_moves,
            requires_tls: self.requires_tls || others.requires_tls,
            websocket: self.websocket.or(others.websocket),
            has_mqtt: self.has_mqtt || others.has_mqtt,
            has_imports: self.has_imports || others.has_imports,
            streams: self.streams.or(others.streams),
            has_key: self.has_key || others.has_key,
            member: self.member,
            remote_end: self.remote_end.or(others.remote_end),
            user: match self.user {
                User::Anonymous => others.user,
                user => user,
            },
        }
    }

    /// Returns the credentials of the required user, or `None` if no login is required.
    pub(crate) fn login(&self) -> Option<Login> {
        (self.user != User::Anonymous).then(|| Login {
            user: USER.to_owned(),
            password: PASSWORD.to_owned(),
        })
    }

    /// Returns the text of the server configuration file. The TLS certificate and the key must be
    /// in `folder`.
    pub(crate) fn configuration(&self, folder: &Path) -> String {
        let mut text = String::new();
        if self.forbids_moves {
            text.push_str("move_connections: false\n");
        }
        text.extend(self.remote_end.map(RemoteEnd::configuration));
        if let Some(sync) = self.streams {
            let _ = writeln!(
                text,
                "jetstream {{\n  store_dir: \"{}\"\n  sync_interval: \"{}\"\n{}}}",
                folder.join(STORE).join(self.member.to_string()).display(),
                sync.name(),
                if self.has_key {
                    "  key: measured\n"
                } else {
                    ""
                }
            );
        }
        if self.requires_tls {
            let path = |name| folder.join(name).display().to_string();
            let (certificate, key) = (path(CERTIFICATE), path(KEY));
            let _ = writeln!(
                text,
                "tls {{\n  cert_file: \"{certificate}\"\n  key_file: \"{key}\"\n  timeout: {TLS_SECONDS}\n}}"
            );
        }
        let password = match self.user {
            User::Hashed => PASSWORD_HASHED,
            User::Plain | User::Policy(_) => PASSWORD,
            User::Anonymous => return text,
        };
        let (start, end) = match self.has_imports {
            true => (accounts_start(), "}\n"),
            false => (format!("authorization {{\n  timeout: {LOGIN_SECONDS}"), ""),
        };
        let _ = writeln!(text, "{start}\n  users: [\n    {{");
        let _ = writeln!(
            text,
            "      user: \"{USER}\"\n      password: \"{password}\""
        );
        if let User::Policy(count) = self.user {
            let _ = writeln!(text, "      permissions: {{");
            for (side, first) in [("publish", "out"), ("subscribe", "in")] {
                let entries: String = policy(count, first)
                    .map(|entry| format!("          \"{entry}\"\n"))
                    .collect();
                let _ = writeln!(text, "        {side}: [\n{entries}        ]");
            }
            let _ = writeln!(text, "      }}");
        }
        text.push_str("    }\n  ]\n}\n");
        text + end
    }

    /// Converts the client requirements to JSON. The result is null if there are none.
    pub(crate) fn to_json(self) -> Value {
        match self.any() {
            true => json!({
                "tls": self.requires_tls,
                "websocket": self.websocket.map(Mode::name),
                "configuration": self.configuration(Path::new("")),
            }),
            false => Value::Null,
        }
    }
}

/// Generates `count` subject permissions for a test user: filler entries followed by the benchmark
/// subjects.
///
/// The filler entries start with the token `first` and never match a message. They are split evenly
/// between literals, `>` wildcards and `*` wildcards.
fn policy<'a>(count: usize, first: &'a str) -> impl Iterator<Item = String> + 'a {
    let others = (0..count.saturating_sub(ALLOWED.len())).map(move |index| match index % 3 {
        0 => format!("{first}.service{index}.status"),
        1 => format!("{first}.service{index}.>"),
        _ => format!("{first}.service{index}.*.orders"),
    });
    others.chain(ALLOWED.map(str::to_owned))
}

const CERTIFICATE: &str = "certificate.pem";
const STORE: &str = "store";
const KEY: &str = "key.pem";

/// Temporary folder with a server's configuration file, certificate and key. It is deleted on drop.
#[derive(Debug)]
pub(crate) struct ConfigFiles {
    folder: TempDir,
}

impl ConfigFiles {
    /// Creates a temporary folder with a self-signed certificate.
    ///
    /// # Errors
    /// Returns an error if the certificate cannot be created or written.
    pub(crate) fn create() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("perf-").tempdir()?;
        let names = ["localhost", "127.0.0.1"].map(str::to_owned);
        // By default, rcgen creates an ECDSA P-256 key.
        let made = rcgen::generate_simple_self_signed(names)?;
        fs::write(folder.path().join(CERTIFICATE), made.cert.pem())?;
        fs::write(folder.path().join(KEY), made.signing_key.serialize_pem())?;
        Ok(Self { folder })
    }

    /// Removes the streams that a server has stored.
    ///
    /// # Errors
    /// Returns an error if a file cannot be removed.
    pub(crate) fn remove_streams(&self) -> Result<()> {
        let store = self.folder.path().join(STORE);
        if store.exists() {
            fs::remove_dir_all(store)?;
        }
        Ok(())
    }

    /// Writes the stored streams to the disk, so that the next server does not pay for that.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub(crate) fn sync_streams(&self) -> Result<()> {
        Ok(rustix::fs::syncfs(fs::File::open(self.folder.path())?)?)
    }

    /// Writes a server configuration file that enforces `demands` and returns its path. The file is
    /// empty if there is nothing to enforce. `other_port` is used for WebSocket or MQTT.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(crate) fn configuration(&self, demands: &Demands, other_port: u16) -> Result<PathBuf> {
        let path = self.folder.path().join("server.conf");
        let mut text = demands.configuration(self.folder.path());
        if let Some(mode) = demands.websocket {
            let compresses = mode == Mode::Deflate;
            let _ = writeln!(
                text,
                "websocket {{\n  listen: \"127.0.0.1:{other_port}\"\n  no_tls: true\n  compression: {compresses}\n}}"
            );
        }
        if demands.has_mqtt {
            let _ = writeln!(text, "mqtt {{ listen: \"127.0.0.1:{other_port}\" }}");
        }
        fs::write(&path, text)?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(requires_tls: bool, user: User) -> String {
        Demands {
            requires_tls,
            user,
            ..Demands::default()
        }
        .configuration(Path::new("/x"))
    }

    #[test]
    fn configuration_contains_only_the_demands() {
        assert_eq!(text(false, User::Anonymous), "");
        assert!(!Demands::default().any());
        let secure = text(true, User::Anonymous);
        assert!(secure.contains("cert_file: \"/x/certificate.pem\"") && !secure.contains("users"));
        let plain = text(false, User::Plain);
        assert!(plain.contains("password: \"perf-password\"") && !plain.contains("permissions"));
        let hashed = text(true, User::Hashed);
        assert!(hashed.contains("\"$2a$11$") && hashed.contains("tls {"));
        for text in [secure, plain, hashed, text(true, User::Policy(20))] {
            let count = |of: char| text.chars().filter(|c| *c == of).count();
            assert_eq!((count('{'), count('[')), (count('}'), count(']')), "{text}");
        }
    }

    #[test]
    fn policy_ends_with_the_needed_subjects() {
        for count in [ENTRIES_MIN, 20, 1000] {
            let entries: Vec<String> = policy(count, "out").collect();
            assert_eq!(entries.len(), count);
            assert_eq!(entries.last().map(String::as_str), Some("foo"));
        }
        let text = text(false, User::Policy(20));
        assert_eq!(text.matches("\"foo.>\"").count(), 2);
        let entries: Vec<String> = policy(20, "out").collect();
        let wildcards = entries.iter().filter(|entry| entry.contains(['*', '>']));
        assert_eq!(wildcards.count(), 14);
    }

    #[test]
    fn demands_add_up() {
        let (secure, hashed) = (
            Demands {
                requires_tls: true,
                ..Demands::default()
            },
            Demands {
                user: User::Hashed,
                ..Demands::default()
            },
        );
        let both = secure.and(hashed);
        assert_eq!((both.requires_tls, both.user), (true, User::Hashed));
        let policy = Demands {
            user: User::Policy(20),
            ..secure
        };
        assert_eq!(policy.and(hashed).user, User::Policy(20));
        assert!(policy.login().is_some() && secure.login().is_none());
    }

    #[test]
    fn config_files_are_removed_on_drop() {
        let files = ConfigFiles::create().unwrap();
        let folder = files.folder.path().to_owned();
        let demands = Demands {
            member: 0,
            remote_end: None,
            streams: None,
            has_key: false,
            requires_tls: true,
            user: User::Policy(7),
            websocket: Some(Mode::Deflate),
            has_mqtt: false,
            has_imports: true,
            forbids_moves: true,
        };
        let text = fs::read_to_string(files.configuration(&demands, 81).unwrap()).unwrap();
        assert!(text.contains("listen: \"127.0.0.1:81\"") && text.contains("compression: true"));
        assert!(text.contains("\"perf-exporter\"") && !text.contains("authorization"));
        assert_eq!(text.matches('{').count(), text.matches('}').count());
        for name in [CERTIFICATE, KEY] {
            let path = folder.join(name);
            assert!(text.contains(&path.display().to_string()));
            assert!(fs::read_to_string(path).unwrap().starts_with("-----BEGIN "));
        }
        drop(files);
        assert!(!folder.exists());
    }
}
