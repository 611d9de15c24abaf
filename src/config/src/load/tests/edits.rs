//! Property test: no small mistake in a configuration file opens the server.
//!
//! A file that requires a login is changed in one place, as by a typing error, a damaged disk or an
//! editor. Then either the file is refused, or the users, permissions and TLS settings are those
//! that it had before.
//!
//! `PROPTEST_CASES=100000 cargo test -p gnatsd-config no_edit` tries that number of changes.

use std::ops::Range;

use gnatsd_core::auth::Secret;
use gnatsd_core::permissions::Rules;
use proptest::prelude::*;
use proptest::sample::Index;

use crate::test_support::{is_security_option, resolve};
use crate::{Authorization, Options, TlsOptions};

/// Number of mutated configuration files to test in the second tier.
const CASES: u32 = 4000;

/// Sample configuration files, each split into security settings and other settings. `^` marks the
/// start of each key and is stripped before use.
const FILES: [(&str, &str); 23] = [
    (
        "^authorization {\n  ^user: derek #admin\n  ^password: T0pS3cr3t //x\n  ^timeout: 1\n}\n",
        "^max_payload: 2k\n^debug: false\n",
    ),
    (
        "# One token for all clients.\n^authorization {\n  ^token: S3Cr3T0k3n!\n}\n",
        "^port: 4222\n^http_port = 8222 # monitoring\n",
    ),
    (
        "^authorization {^token: $2a$11$UP3xizk94sWF9SHF/wkklOfBT9jphTGNrhZqz2OHoBdk9yO1kvErG}\n",
        "^host: localhost; ^port: 4222",
    ),
    (
        "^authorization {\n  ^ADMIN = {\n    ^publish = \">\"\n    ^subscribe = \">\"\n  }\n\
         ^READER = {\n ^subscribe = [\"req.foo\", \"req.bar\"]\n ^publish = \"_INBOX.>\"\n }\n\
         ^DEFAULT_PERMISSIONS = {\n ^publish = \"SANDBOX.*\"\n ^subscribe = \"_INBOX.>\"\n }\n\
         ^PASS: abcdefghijklmnopqrstuvwxwz0123456789\n  ^users = [\n\
         {^user: joe,     ^password: foo,   ^permissions: $ADMIN}\n\
         {^user: alice,   ^password: $PASS, ^permissions: $READER}\n\
         {^user: charlie, ^password: bar}\n  ]\n}\n",
        "^listen: localhost:4242\n",
    ),
    (
        "{\n  \"^authorization\": {\n    \"^users\": [\n      {\"^user\": \"a\", \"^password\": \"b\"},\n\
         {\"^username\": \"c\", \"^pass\": \"d\", \"^permissions\": {\"^publish\": \"x\", \"^subscribe\": [\"y\"]}}\n\
         ]\n  },\n",
        "  \"^port\": 4222,\n  \"^max_payload\": 1024\n}\n",
    ),
    (
        "^authorization {\n  ^users = [\n\
         { ^nkey: UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4 }\n\
         { ^user: derek, ^password: \"$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG\" }\n\
         ]\n}\n",
        "^pid_file: \"gnatsd.pid\"\n",
    ),
    (
        "^tls {\n  ^cert_file: \"certs/server-cert.pem\"\n  ^key_file: certs/server-key.pem\n\
         ^ca_file: \"certs/ca.pem\"\n  ^verify: true\n  ^timeout: 2\n}\n\
         ^authorization { ^token: secret }\n",
        "^max_connections: 100\n",
    ),
    (
        "^tls { ^cert_file: a.pem, ^key_file: b.pem, ^verify_and_map: true }\n\
         ^authorization { ^users = [ { ^user: \"alice@example.com\", ^permissions: { ^publish: \"req.>\", ^subscribe: \"_INBOX.>\" } } ] }\n",
        "^write_deadline: \"2s\"\n",
    ),
    (
        "^authorization:{^user:derek,^password:secret};^tls:{^cert_file:a,^key_file:b,^verify:true}\n",
        "^port:4222,^host:localhost\n",
    ),
    (
        "^no_auth_user: guest\n^authorization {\n  ^users = [\n    { ^user: joe, ^password: foo }\n\
         { ^user: guest, ^password: \"\", ^permissions: { ^publish: { ^deny: \">\" }, ^subscribe: \"PUBLIC.>\" } }\n\
         ]\n}\n",
        "^ping_interval: \"2m\"\n",
    ),
    (
        "^authorization { ^user: u, ^pass: p }\n^cluster {\n  ^listen: localhost:4248\n\
         ^authorization {\n    ^user: route_user\n    ^password: top_secret\n    ^timeout: 0.5\n  }\n\
         ^tls { ^cert_file: a.pem, ^key_file: b.pem, ^ca_file: c.pem }\n\
         ^permissions { ^import: [\"a.>\"], ^export: b }\n\
         ^routes = [\n    nats-route://user1:pass1@127.0.0.1:4245\n  ]\n}\n",
        "^trace: false\n",
    ),
    (
        "^authorization {\n  ^users = [\n    { ^user: bob, ^password: baz, ^permissions: {\n\
         ^publish: { ^allow: [\"a.>\", b], ^deny: \"a.secret\" }\n\
         ^subscribe: { ^deny: [\"audit.>\"] }\n\
         ^allow_responses: { ^max: 3, ^expires: \"1m\" }\n    } }\n  ]\n}\n",
        "^server_name: test\n",
    ),
    (
        "^authorization {\r\n  ^user: derek\r\n  ^password: 'T0p S3cr3t'\r\n}\r\n",
        "^logtime: true\r\n",
    ),
    (
        "{\"^authorization\":{\"^users\":[{\"^user\":\"a\",\"^password\":\"b\"}]},\"^tls\":{\"^cert_file\":\"a\",\"^key_file\":\"b\"}",
        ",\"^port\":4222}",
    ),
    ("^include login.conf\n", "^port: 4222\n"),
    (
        "^authorization { ^include \"token.conf\" }\n",
        "^port: 4222\n",
    ),
    (
        "^authorization {\n  # From the environment.\n  ^token: $FROM_ENV\n}\n",
        "^max_subs: 10\n",
    ),
    (
        "^authorization {\n  ^default_permissions {\n    ^pub: [a, b]\n    ^sub: \"c workers\"\n  }\n\
         ^users: [ {^user: a, ^pass: x} ]\n}\n",
        "^ping_max: 3\n",
    ),
    (
        "^AUTHORIZATION {\n  ^User: derek;\n  ^Password: 3#4\n}\n^Tls {^Cert_File: a\n^Key_File: b}\n",
        "^Port: 4222\n",
    ),
    (
        "^TOKEN: secret # used below\n^authorization { ^token: $TOKEN, ^timeout: \"3s\" }\n",
        "^max_pending: 64MiB\n",
    ),
    (
        "^LOGINS = [ {^user: a, ^password: b}, {^user: c, ^password: d} ]\n\
         ^authorization { ^users: $LOGINS }\n",
        "^lame_duck_duration: 30s\n",
    ),
    (
        "^tls {\n  ^cert_file: a\n  ^key_file: b\n  ^verify: yes\n  ^handshake_first: auto\n\
         ^pinned_certs: [9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08]\n\
         ^cipher_suites: [TLS_AES_128_GCM_SHA256]\n}\n",
        "^allow_non_tls: false\n",
    ),
    (
        "^authorization\n{\n  ^users\n  [\n    {\n      ^user joe\n      ^password secret\n\
         ^permissions { ^allow_responses true }\n    }\n  ]\n}\n",
        "^port 4222\n",
    ),
];

/// Sample configuration file to mutate.
struct File {
    text: String,
    /// Byte offset at which the file's leading security settings end.
    security_end: usize,
    /// Byte ranges of all configuration keys in `text`.
    keys: Vec<Range<usize>>,
}

impl File {
    fn new((security, rest): (&str, &str)) -> File {
        let mut text = String::new();
        let mut keys = Vec::new();
        let mut security_end = 0;
        for part in [security, rest] {
            for (index, piece) in part.split('^').enumerate() {
                let end = piece.find(|c: char| !c.is_alphanumeric() && c != '_');
                if index > 0 {
                    keys.push(text.len()..text.len() + end.unwrap_or(piece.len()));
                }
                text.push_str(piece);
            }
            security_end = if security_end == 0 {
                text.len()
            } else {
                security_end
            };
        }
        File {
            text,
            security_end,
            keys,
        }
    }

    /// Returns the byte offsets at which truncating the file would cut through a security block or
    /// a key.
    fn cuts(&self) -> Vec<usize> {
        let is_in_key = |at: usize| self.keys.iter().any(|key| key.start < at && at <= key.end);
        let mut depth = 0;
        let mut cuts = Vec::new();
        for (at, c) in self.text.char_indices() {
            if depth > 0 && at < self.security_end || is_in_key(at) {
                cuts.push(at);
            }
            match c {
                '{' | '[' => depth += 1,
                '}' | ']' => depth -= 1,
                _ => {}
            }
        }
        cuts
    }

    /// Returns all byte offsets that lie outside quoted strings.
    fn unquoted(&self) -> Vec<usize> {
        let mut places = Vec::new();
        let mut quote = None;
        for (at, c) in self.text.char_indices() {
            if quote.is_none() {
                places.push(at);
            }
            quote = match quote {
                None if matches!(c, '\'' | '"') => Some(c),
                Some(end) if c == end => None,
                _ => quote,
            };
        }
        places.push(self.text.len());
        places
    }

    /// Returns the file with a typo in one key, or `None` if the typo happens to spell a valid
    /// option.
    fn misspell(&self, key: Index, letter: Index, change: Index) -> Option<String> {
        let keys: Vec<_> = self
            .keys
            .iter()
            .filter(|key| key.start < self.security_end)
            .collect();
        let range = (*key.get(&keys)).clone();
        let mut name: Vec<char> = self.text[range.clone()].chars().collect();
        let at = letter.index(name.len());
        match change.index(29) {
            26 => drop(name.remove(at)),
            27 => name.insert(at, name[at]),
            28 if at > 0 => name.swap(at - 1, at),
            28 => {}
            number => name[at] = char::from(b"abcdefghijklmnopqrstuvwxyz"[number]),
        }
        let name: String = name.into_iter().collect();
        let mut text = self.text.clone();
        text.replace_range(range, &name);
        (!is_security_option(&name)).then_some(text)
    }

    /// Returns the file with a control, space-like or zero-width character inserted.
    fn insert(&self, place: Index, character: Index) -> String {
        let others = "\u{7f}\u{85}\u{9b}\u{a0}\u{ad}\u{1680}\u{2003}\u{2028}\u{202f}\u{3000}\u{200b}\u{2060}\u{feff}";
        let characters: Vec<char> = ('\0'..' ').chain(others.chars()).collect();
        let mut text = self.text.clone();
        text.insert(*place.get(&self.unquoted()), *character.get(&characters));
        text
    }

    /// Encodes the file as UTF-16 or UTF-32, with or without a byte order mark.
    fn encode(&self, encoding: Index) -> Vec<u8> {
        let encoding = encoding.index(8);
        let (is_wide, is_big, has_mark) = (encoding & 1 > 0, encoding & 2 > 0, encoding & 4 > 0);
        let mark = if has_mark { "\u{feff}" } else { "" };
        let mut bytes = Vec::new();
        for c in mark.chars().chain(self.text.chars()) {
            let unit = u32::from(c).to_be_bytes();
            let unit = if is_wide { &unit[..] } else { &unit[2..] };
            if is_big {
                bytes.extend(unit);
            } else {
                bytes.extend(unit.iter().rev());
            }
        }
        bytes
    }
}

/// Authentication, permission and TLS settings of a configuration.
#[derive(Debug, PartialEq)]
struct Security {
    logins: Authorization,
    tls: Option<TlsOptions>,
    allow_non_tls: bool,
    routes: Option<(String, Secret, Option<Rules>, Option<TlsOptions>)>,
}

fn security(text: impl AsRef<[u8]>) -> Result<Security, Vec<String>> {
    let options: Options = resolve(text)?.options;
    let routes = options.cluster;
    Ok(Security {
        logins: options.authorization,
        tls: options.tls,
        allow_non_tls: options.allow_non_tls,
        routes: routes.map(|routes| (routes.user, routes.password, routes.permissions, routes.tls)),
    })
}

#[test]
fn the_files_require_a_login() {
    for parts in FILES {
        let File { text, .. } = File::new(parts);
        let Security { logins, tls, .. } =
            security(&text).unwrap_or_else(|e| panic!("{text}{e:?}"));
        let is_open = logins == Authorization::default();
        assert!(!is_open || tls.is_some_and(|tls| tls.verify), "{text}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(gnatsd_tiers::cases(CASES)))]

    #[test]
    fn no_edit_opens_the_server(
        file: Index,
        kind in 0..16,
        a: Index,
        b: Index,
        c: Index,
    ) {
        let file = File::new(*file.get(&FILES));
        let text = match kind {
            0..5 => file.text.as_bytes()[..*a.get(&file.cuts())].to_vec(),
            5..10 => file.misspell(a, b, c).unwrap_or(file.text.clone()).into_bytes(),
            10..15 => file.insert(a, b).into_bytes(),
            _ => file.encode(a),
        };
        if let Ok(found) = security(&text) {
            let expected = security(&file.text).expect("a valid file");
            prop_assert_eq!(found, expected, "{}", String::from_utf8_lossy(&text));
        }
    }
}
