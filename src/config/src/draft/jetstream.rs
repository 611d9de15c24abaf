//! Options of JetStream while they are read, and the decision whether the server stores streams.

use gnatsd_core::auth::{Cipher, StoreKeys};
use gnatsd_core::permissions::Permissions;
use gnatsd_core::position::Position;

use crate::findings::Findings;
use crate::settings::{ClusterOptions, JetStreamOptions, Options, UnservedStreams};

/// Subjects that stand for the requests to the API and their answers.
const API_SUBJECTS: [&str; 4] = [
    "$JS.API.INFO",
    "$JS.API.STREAM.INFO.S",
    "$JS.API.CONSUMER.INFO.S.C",
    "_R_.server.request",
];

/// Fewest bytes of a key that gets no warning.
const KEY_BYTES_MIN: usize = 16;

/// What the file and the flags say about JetStream.
#[derive(Default)]
pub(crate) struct JetStreamDraft {
    pub(crate) options: JetStreamOptions,
    pub(crate) is_enabled: bool,
    /// The key with its position, or the flag, for warnings.
    pub(crate) origin: String,
    /// Value and position of the domain.
    pub(crate) domain: Option<(String, Position)>,
    /// The options of encryption. An empty key means none.
    pub(crate) keys: StoreKeys,
    /// Whether the file asks for the key of a TPM.
    pub(crate) needs_tpm: bool,
    /// Position of `extension_hint: will_extend`.
    pub(crate) extension: Option<Position>,
}

impl JetStreamDraft {
    /// Enables JetStream in `options`, or warns why it stays off.
    pub(crate) fn finish(mut self, options: &mut Options, findings: &mut Findings) {
        let origin = &self.origin;
        if !self.is_enabled {
            let mut accounts = options.accounts.accounts.iter();
            if let Some(account) =
                accounts.find(|a| a.uses_jetstream && options.cluster_name().is_none())
            {
                findings.add_ignored(format!(
                    "\"jetstream\" of the account {:?} has no effect, because the server has no JetStream",
                    account.name
                ));
            }
        } else if let Some(key) = missing_name(options) {
            findings.add_ignored(format!(
                "{origin} has no effect: a member of a cluster stores nothing without {key}"
            ));
            options.unserved_streams = Some(UnservedStreams::Nameless(key));
        } else if self.needs_tpm {
            options.unserved_streams = Some(UnservedStreams::Encrypted);
        } else {
            if let Some(cluster) = &options.cluster {
                findings
                    .warnings
                    .extend(route_warnings(cluster).map(str::to_owned));
                self.options.member.clone_from(&options.server_name);
            }
            findings
                .warnings
                .extend(key_warning(&self.keys).map(str::to_owned));
            self.options.keys = Some(self.keys).filter(|it| !it.key.is_empty());
            options.enable_streams(self.options);
        }
    }
}

/// Returns a warning if the store has less protection than the options suggest. One that asks for
/// another key gives the whole step, because a store opens only with the key that it has.
fn key_warning(keys: &StoreKeys) -> Option<&'static str> {
    let key = keys.key.reveal();
    let is_name = |name: &str| {
        let name = (name.strip_prefix('{').and_then(|it| it.strip_suffix('}'))).unwrap_or(name);
        let is_letter = |it: u8| it.is_ascii_uppercase() || it == b'_';
        name.bytes().all(|it| is_letter(it) || it.is_ascii_digit())
    };
    if key.is_empty() {
        (keys.previous.is_some() || keys.cipher != Cipher::default())
            .then_some("jetstream has cipher or prev_key but no key, so the store is not encrypted")
    } else if key.strip_prefix('$').is_some_and(is_name) {
        Some(
            "The key of jetstream is public: it is the name of a variable, not its value. To use \
             the value, write the name without quotes, and keep the quoted one as prev_key for one \
             start, as in key: $NAME, prev_key: \"$NAME\"",
        )
    } else {
        (key.len() < KEY_BYTES_MIN).then_some(
            "The key of jetstream is easy to guess: take 16 random characters or more, and keep \
             the present key as prev_key for one start",
        )
    }
}

/// Returns the keys that a server in a cluster lacks to store streams.
fn missing_name(options: &Options) -> Option<&'static str> {
    match (&options.server_name, &options.cluster.as_ref()?.name) {
        (None, None) => Some("server_name and cluster.name"),
        (None, _) => Some("server_name"),
        (_, None) => Some("cluster.name"),
        _ => None,
    }
}

/// Returns a warning for each setting of the routes that endangers the streams of a member.
fn route_warnings(cluster: &ClusterOptions) -> impl Iterator<Item = &'static str> {
    let is_open = cluster.user.is_empty() && cluster.tls.is_none();
    let mut addresses = cluster.routes.iter().map(|url| (&url.host, url.port));
    let has_one_address = addresses
        .next()
        .is_some_and(|first| addresses.all(|it| it == first));
    let blocks_api = cluster
        .permissions
        .clone()
        .map(Permissions::new)
        .is_some_and(|rules| {
            let passes = |it: &[u8]| rules.may_publish(it) && rules.may_receive(it);
            !API_SUBJECTS.map(str::as_bytes).into_iter().all(passes)
        });
    [
        is_open.then_some(
            "Whoever reaches the port for routes can read and destroy all streams: add \
             authorization or tls to the cluster block",
        ),
        has_one_address.then_some(
            "The routes have only one address, so members with empty stores could found a second \
             cluster while others are down: list each member in routes",
        ),
        blocks_api.then_some(
            "The permissions of the cluster keep requests from the streams of other members: \
             allow the import and export of $JS.> and _R_.>",
        ),
    ]
    .into_iter()
    .flatten()
}

#[cfg(test)]
mod tests {
    use crate::changes;
    use crate::test_support::{read_options, resolve};

    fn member(jetstream: &str, cluster: &str) -> String {
        format!(
            "server_name: 'a/b', jetstream {{ {jetstream} }}, cluster {{ name: C, port: 1\n{cluster} }}"
        )
    }

    #[test]
    fn member_is_warned_of_dangerous_routes() {
        let warnings = |text: &str| resolve(text).unwrap().warnings;
        assert!(warnings(&member("", ""))[0].contains("destroy all streams"));
        for (more, expected) in [
            ("routes: ['nats://a:1', 'nats://a:2']", ""),
            ("routes: ['nats://a:1']", "only one address"),
            (
                "permissions { import: ['$JS.>', '_R_.>'], export: '>' }",
                "",
            ),
            (
                "permissions { import: '$JS.>', export: '>' }",
                "keep requests",
            ),
            (
                "permissions { import: '>', export { deny: '$JS.>' } }",
                "keep requests",
            ),
        ] {
            let cluster = format!("authorization {{ user: u, password: p }}\n{more}");
            let found = warnings(&member("", &cluster)).concat();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{more}: {found}"
            );
        }
    }

    #[test]
    fn reload_in_a_cluster_leaves_the_switch_and_the_directory_to_the_next_start() {
        let all = ["enabled: false", "store_dir: a", "store_dir: b"]
            .map(|it| read_options(&(member(it, "") + "\nno_sys_acc: true")));
        for old in &all {
            for mut new in all.clone() {
                assert_eq!(new != *old, new.defer_stream_changes(old).is_some());
                assert!(changes(old, &new).is_ok());
                assert_eq!(new.accounts, old.accounts);
            }
        }
    }
}
