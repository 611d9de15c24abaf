//! The entries of `remotes`, each of which describes a connection to a hub.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::Signer;
use gnatsd_core::accounts::DEFAULT_ACCOUNT;
use gnatsd_core::dial::ServerUrl;
use gnatsd_core::leaf::{Remote, RemoteLogin};
use gnatsd_core::subject::is_valid_subscription;

use super::{compression, proxy};
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Located, Value};
use crate::draft::leaves::{LeafDraft, NO_TIMEOUTS};
use crate::entries::{self, STRICT};
use crate::error::Reason;
use crate::findings::Findings;
use crate::options::tls;
use crate::settings::{ProxyOptions, RemoteOptions, TlsOptions};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::url::parse_hub;
use crate::values::{self, bool, text};

/// Default of [`RemoteOptions::answer_timeout`]. It allows for one lost packet.
const ANSWER_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
/// What `remotes` takes, in an error message.
const REMOTES: &str = "a list of blocks such as {url: \"nats://hub\"}";
/// Warning text for `ws_compression`.
const NOT_COMPRESSED: &str = "only `compression` compresses a leaf connection";
/// Warning text for `ws_no_masking`.
const MASKED: &str = "frames are masked";
/// Warning text for `jetstream_cluster_migrate`.
const NO_MIGRATION: &str = "streams stay here";

/// Entry of `remotes` while it is read.
#[derive(Default)]
pub(crate) struct RemoteDraft {
    remote: Remote,
    file: Option<RemoteLogin>,
    seed: Option<RemoteLogin>,
    tls: Option<TlsOptions>,
    answer_timeout: Option<Duration>,
    is_disabled: bool,
    proxy: Option<ProxyOptions>,
}

/// Options of an entry of `remotes`.
pub(crate) const REMOTE: &[Opt<RemoteDraft>] = &[
    Opt {
        keys: &["url", "urls"],
        about: "URL of the hub, or a list with the members of its cluster, of which one is used \
                at a time. The scheme is `nats`, `tls`, `ws` or `wss`. A login stands in front \
                of the host, as in `tls://edge:s3cret@hub.example.com:7422`.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.remote.urls = list(entry, url, findings);
        }),
        #[cfg(test)]
        tests: &[
            reads(
                "leaf { remotes: [{url: 'wss://u:%40@[::1]/a/?b=1'}] }",
                |o| {
                    let url = &o.remotes()[0].remote.urls[0];
                    url.to_string() == "[::1]:7422"
                        && url.requires_tls
                        && url.websocket_path.as_deref() == Some("/a/?b=1")
                        && url.credentials == Some(("u".into(), Some("@".into())))
                },
            ),
            fails(
                "leaf { remotes: [{url: 'tsl://secret@h'}] }",
                "1:24: invalid url of a remote: the scheme is none of nats, tls, ws, wss",
            ),
            fails(
                "leaf { remotes: [{url: 'tls://u:1/2@h'}] }",
                "1:24: invalid url of a remote: special characters need percent-encoding",
            ),
            fails(
                "leaf { remotes: [{urls: ['ws://h', 'nats://h']}] }",
                "1:18: a remote cannot mix websocket URLs with others",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_randomize", "dont_randomize"],
        about: "Whether the URLs of this remote are tried in their given order, instead of a \
                random one.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.remote.keeps_order = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', no_randomize: true}] }",
            |o| o.remotes()[0].remote.keeps_order,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["account", "local"],
        about: "Account of this server that the connection joins to the hub. The login decides \
                about the account at the hub.",
        default: "\"$G\"",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|draft, value| {
            draft.remote.account = text(value)?.into();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "leaf { remotes: [{url: 'nats://h', local: X}] }",
            "1:43: leafnodes names the unknown account \"X\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["credentials", "creds"],
        about: "Path of a file with the JWT and the seed of a user, for a hub that has an \
                operator. It is read again for each attempt to connect.",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let path = text(value)?;
            draft.file =
                (!path.is_empty()).then(|| RemoteLogin::CredentialsFile(with_variables(path)));
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', creds: f}] }",
            |o| o.remotes()[0].remote.login.is_some(),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["nkey", "seed"],
        about: "Private seed, which starts with `SU`, for a hub that knows this leaf by its \
                public nkey.",
        is_secret: true,
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|draft, value| {
            let seed = text(value)?;
            Signer::from_seed(seed).map_err(|why| Reason::Leaf(why.into()))?;
            draft.seed = Some(RemoteLogin::Seed(seed.into()));
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "leaf { remotes: [{url: 'nats://h', nkey: SUX}] }",
            "1:42: not a valid nkey seed of a user",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["tls"],
        about: "Block that makes this remote demand TLS. `ca_file` names the authority of the \
                hub, in place of those of the system. `cert_file` and `key_file` are for a hub \
                that verifies its leaves.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.tls = tls::read_block(entry, tls::Port::Remote, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', tls {}}] }",
            |o| o.remotes()[0].remote.urls[0].requires_tls,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["deny_imports", "deny_import"],
        about: "Subjects that this server never takes from the hub, such as `[\"internal.>\"]`. \
                Local clients can still publish them, and they still reach the hub.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.remote.deny_imports = list(entry, subject, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "leaf { remotes: [{url: 'nats://h', deny_import: 'a.{{b()}}'}] }",
            "1:49: \"a.{{b()}}\": placeholders are not supported",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["deny_exports", "deny_export"],
        about: "Subjects that this server never sends to the hub, such as `[\"private.>\"]`. \
                Local subscribers still get them, and the hub can still send them.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.remote.deny_exports = list(entry, subject, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "leaf { remotes: [{url: 'nats://h', deny_export: [a, 'b c']}] }",
            "1:53: \"b c\": not a valid subject",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["ignore_discovered_servers"],
        about: "Whether this remote uses only its configured URLs, and not the addresses of \
                further members that the hub tells it.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.remote.ignores_discovered = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', ignore_discovered_servers: true}] }",
            |o| o.remotes()[0].remote.ignores_discovered,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["disabled"],
        about: "Whether this remote stays in the file without being used. A reload then closes \
                its connection.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.is_disabled = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', disabled: true}] }",
            |o| o.remotes().is_empty(),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["first_info_timeout"],
        about: "Longest wait for the connection to the hub, and then for its greeting. Raise it \
                on a line with long delays.",
        default: "\"2s\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.answer_timeout =
                Some(values::seconds_or_duration(value, ANSWER_TIMEOUT_DEFAULT)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', first_info_timeout: 9}] }",
            |o| o.remotes()[0].answer_timeout.as_secs() == 9,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["dial_timeout"],
        effect: Effect::Missing(NO_TIMEOUTS),
        #[cfg(test)]
        tests: &[warns(
            "leaf { remotes: [{url: 'nats://h', dial_timeout: 1}] }",
            NO_TIMEOUTS,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["compression"],
        about: "When this leaf compresses what it sends to the hub. It takes the values of \
                `leafnodes.compression`. With `off` at one end, neither direction is compressed.",
        default: "\"s2_auto\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.remote.compression = compression::read(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', compression: off}] }",
            |o| o.remotes()[0].remote.compression.name() == "off",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &[
            "ws_compression",
            "ws_compress",
            "websocket_compression",
            "websocket_compress",
        ],
        effect: Effect::Missing(NOT_COMPRESSED),
        #[cfg(test)]
        tests: &[warns(
            "leaf { remotes: [{url: 'nats://h', ws_compression: 1}] }",
            NOT_COMPRESSED,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["ws_no_masking", "websocket_no_masking"],
        effect: Effect::Missing(MASKED),
        #[cfg(test)]
        tests: &[warns(
            "leaf { remotes: [{url: 'nats://h', ws_no_masking: 1}] }",
            MASKED,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["jetstream_cluster_migrate", "js_cluster_migrate"],
        effect: Effect::Missing(NO_MIGRATION),
        #[cfg(test)]
        tests: &[warns(
            "leaf { remotes: [{url: 'nats://h', jetstream_cluster_migrate: 1}] }",
            NO_MIGRATION,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["hub"],
        #[cfg(test)]
        tests: &[fails(
            "leaf { remotes: [{url: 'nats://h', hub: true}] }",
            "1:36: \"hub\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["isolate_leafnode_interest", "isolate"],
        about: "Whether the hub of this remote does not learn the subscriptions behind the leaves \
                of this server.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.remote.is_isolated = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', isolate: true}] }",
            |o| o.remotes()[0].remote.is_isolated,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["request_isolation"],
        about: "Whether this leaf asks the hub not to tell it the subscriptions behind its other \
                leaves.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.remote.requests_isolation = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', request_isolation: true}] }",
            |o| o.remotes()[0].remote.requests_isolation,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["proxy"],
        about: "Block with an HTTP proxy, through which this remote opens its connections with CONNECT.",
        change: Change::NewConnections,
        effect: Effect::Read(|draft, entry, findings| draft.proxy = proxy::read(entry, findings)),
        #[cfg(test)]
        tests: &[reads(
            "leaf { remotes: [{url: 'nats://h', proxy {url: 'http://p:1'}}] }",
            |o| o.remotes()[0].proxy.is_some(),
        )],
        ..Opt::NEW
    },
];

/// Reads the list of remotes, and leaves out the disabled ones.
pub(super) fn read(block: &mut LeafDraft, entry: &Entry, findings: &mut Findings) {
    let items = findings.take(
        &entry.value.position,
        values::array(&entry.value.value, REMOTES),
    );
    let mut remotes: Vec<RemoteOptions> = Vec::new();
    for item in items.unwrap_or_default() {
        let Some(new) = read_remote(item, block, findings) else {
            continue;
        };
        if remotes
            .iter()
            .any(|old| is_duplicate(&old.remote, &new.remote))
        {
            let text =
                "duplicate remote: an earlier one has the same URLs, account and credentials";
            findings.refuse(&item.position, Reason::Leaf(text.into()));
        }
        remotes.push(new);
    }
    block.options.remotes = remotes;
}

fn is_duplicate(a: &Remote, b: &Remote) -> bool {
    let covers = |a: &Remote, b: &Remote| b.urls.iter().all(|url| a.urls.contains(url));
    a.account == b.account && a.login == b.login && covers(a, b) && covers(b, a)
}

/// Returns `None` for a remote that is invalid or disabled.
fn read_remote(
    item: &Located,
    block: &mut LeafDraft,
    findings: &mut Findings,
) -> Option<RemoteOptions> {
    let map = values::map(&item.value).map_err(|_| values::wrong_item(&item.value, REMOTES));
    let map = findings.take(&item.position, map)?;
    let mut draft = RemoteDraft::default();
    draft.remote.compression = compression::DEFAULT;
    let errors = findings.errors.len();
    let positions = entries::apply(&[REMOTE], STRICT, map, &mut draft, findings);
    if findings.errors.len() > errors {
        return None;
    }
    let is_disabled = draft.is_disabled;
    let options = findings.take(
        &item.position,
        draft.finish().map_err(|why| Reason::Leaf(why.into())),
    )?;
    let at = positions.get("account").unwrap_or(&item.position);
    block
        .accounts
        .push((options.remote.account.to_string(), at.clone()));
    (!is_disabled).then_some(options)
}

impl RemoteDraft {
    fn finish(self) -> Result<RemoteOptions, &'static str> {
        let mut remote = self.remote;
        let is_websocket = |url: &ServerUrl| url.websocket_path.is_some();
        let first = remote.urls.first().ok_or("a remote needs a url")?;
        if remote
            .urls
            .iter()
            .any(|url| is_websocket(url) != is_websocket(first))
        {
            return Err("a remote cannot mix websocket URLs with others");
        }
        if self.file.is_some() && self.seed.is_some() {
            return Err("a remote cannot have both credentials and an nkey");
        }
        remote.login = self.file.or(self.seed);
        if remote.account.is_empty() {
            remote.account = DEFAULT_ACCOUNT.into();
        }
        for url in &mut remote.urls {
            url.requires_tls |= self.tls.is_some();
        }
        share_login(&mut remote.urls);
        Ok(RemoteOptions {
            remote: Arc::new(remote),
            tls: self.tls,
            proxy: self.proxy,
            default_pins: Vec::new(),
            answer_timeout: self.answer_timeout.unwrap_or(ANSWER_TIMEOUT_DEFAULT),
        })
    }
}

/// Gives the first login to the URLs without one, as nats-server does, unless it would lose TLS.
fn share_login(urls: &mut [ServerUrl]) {
    let Some(first) = urls.iter().find(|it| it.credentials.is_some()).cloned() else {
        return;
    };
    for url in urls {
        if url.credentials.is_none() && (url.requires_tls || !first.requires_tls) {
            url.credentials.clone_from(&first.credentials);
        }
    }
}

/// Reads one string or a list of them, each with `parse`.
pub(crate) fn list<T>(
    entry: &Entry,
    parse: fn(&str) -> Result<T, Reason>,
    findings: &mut Findings,
) -> Vec<T> {
    let wanted = "a string or a list of strings";
    let items = match &entry.value.value {
        Value::String(_) => Ok(std::slice::from_ref(&entry.value)),
        other => values::array(other, wanted),
    };
    let items = findings
        .take(&entry.value.position, items)
        .unwrap_or_default();
    let read = |item: &Located| {
        findings.take(
            &item.position,
            values::item_text(&item.value, wanted).and_then(parse),
        )
    };
    items.iter().filter_map(read).collect()
}

fn url(text: &str) -> Result<ServerUrl, Reason> {
    parse_hub(text).map_err(|why| Reason::Leaf(format!("invalid url of a remote: {why}")))
}

fn subject(text: &str) -> Result<String, Reason> {
    let why = if text.contains("{{") {
        "placeholders are not supported"
    } else if text.contains(char::is_whitespace) || !is_valid_subscription(text.as_bytes()) {
        "not a valid subject"
    } else {
        return Ok(text.to_owned());
    };
    Err(Reason::Leaf(format!("{text:?}: {why}")))
}

/// Replaces `~`, `$NAME` and `${NAME}` between the slashes of a path, as nats-server does for
/// credentials. A variable that is not set stays.
fn with_variables(path: &str) -> String {
    let parts = path.split('/').enumerate().map(|(at, part)| {
        let name = if (at, part) == (0, "~") {
            Some("HOME")
        } else {
            part.strip_prefix('$')
        };
        name.and_then(|it| std::env::var(it.trim_matches(['{', '}'])).ok())
            .unwrap_or_else(|| part.to_owned())
    });
    Vec::from_iter(parts).join("/")
}
