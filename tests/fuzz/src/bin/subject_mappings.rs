//! Fuzz target for subject mappings, and for imports that rename subjects.
//!
//! The first line of the input is a source pattern and its destinations, divided by `|`. A
//! destination may begin with its weight, as in `30%a.b`. The first destination also serves as the
//! local subject of an import. Each further line is a published subject.
#![no_main]

use std::sync::Arc;

use gnatsd_core::accounts::{
    Account, AccountSpec, Accounts, AccountsSpec, DEFAULT_ACCOUNT, DestinationSpec, ExportSpec,
    ImportSpec, MappingSpec, StreamImport,
};
use gnatsd_core::engine::EngineConfig;
use gnatsd_fuzz::server::Server;
use libfuzzer_sys::fuzz_target;

/// Maximum number of subjects of one input, which keeps each run short.
const SUBJECTS_MAX: usize = 8;

fn tokens(subject: &[u8]) -> impl Iterator<Item = &[u8]> {
    subject.split(|&byte| byte == b'.')
}

/// Returns whether a subject has no empty token, no blank and no control character.
fn is_clean(subject: &[u8]) -> bool {
    let is_visible = |byte: &u8| *byte != b' ' && !byte.is_ascii_control();
    subject.iter().all(is_visible) && tokens(subject).all(|token| !token.is_empty())
}

fn is_literal(subject: &[u8]) -> bool {
    is_clean(subject) && tokens(subject).all(|token| token != b"*" && token != b">")
}

/// Returns whether a pattern matches a literal subject. It shares no code with the server.
fn matches(pattern: &[u8], subject: &[u8]) -> bool {
    let mut rest = tokens(subject);
    for wanted in tokens(pattern) {
        match rest.next() {
            Some(_) if wanted == b">" => return true,
            Some(token) if wanted == b"*" || wanted == token => {}
            _ => return false,
        }
    }
    rest.next().is_none()
}

fn destination(text: &str) -> DestinationSpec {
    let weighted = text.split_once('%');
    let weighted = weighted.and_then(|(weight, subject)| Some((subject, weight.parse().ok()?)));
    let (subject, weight) = weighted.unwrap_or((text, 100));
    DestinationSpec::new(subject, weight)
}

fn compile(accounts: impl IntoIterator<Item = AccountSpec>) -> Option<Accounts> {
    Accounts::compile(AccountsSpec::of(accounts), &Accounts::with_seed(1)).ok()
}

/// Checks the result of the account's mapping for the lowest and the highest random numbers.
/// Returns the new subject if both are the same.
fn check_mapping(account: &Account, spec: &MappingSpec, subject: &[u8]) -> Option<Vec<u8>> {
    let draws: [fn(usize) -> usize; 2] = [|_| 0, |count| count - 1];
    let [low, high] = draws.map(|draw| {
        let mut out = b"kept".to_vec();
        let is_mapped = account.map(subject, draw, &mut out);
        let new = out.strip_prefix(b"kept").expect("earlier text stays");
        if is_literal(subject) {
            assert_eq!(is_mapped, matches(spec.source.as_bytes(), subject));
        }
        let may_drop = spec.destinations.iter().any(|d| d.subject == spec.source);
        match (is_mapped, new) {
            (false, _) => assert!(new.is_empty(), "a subject without a mapping"),
            (true, []) => assert!(may_drop || subject.is_empty(), "a message is dropped"),
            (true, _) => assert!(new == subject || is_clean(new), "{}", new.escape_ascii()),
        }
        if is_mapped { new } else { subject }.to_vec()
    });
    (low == high).then_some(low)
}

/// Checks that a subscription to the local name of a subject gets exactly this subject.
fn check_import(import: &StreamImport, exported: &str, subject: &[u8]) {
    import.shadow(subject);
    let mut local = Vec::new();
    let is_imported = import.translate(subject, &mut local);
    assert_eq!(is_imported, is_clean(&local), "{}", local.escape_ascii());
    if is_literal(subject) && matches(exported.as_bytes(), subject) {
        assert!(is_imported && matches(import.local_pattern(), &local));
        assert_eq!(import.shadow(&local).as_deref(), Some(subject));
    }
}

/// Publishes each subject in an engine. A subscriber must get at most one well-formed message.
fn check_delivery(accounts: Accounts, spec: &MappingSpec, subjects: &[&[u8]]) {
    let account = Arc::clone(accounts.named(DEFAULT_ACCOUNT.as_bytes()).expect("$G"));
    let config = EngineConfig {
        accounts: Arc::new(accounts),
        ..EngineConfig::default()
    };
    let mut server = Server::new(config, usize::MAX);
    let (subscriber, publisher) = (server.open(0), server.open(0));
    server.send(subscriber, b"CONNECT {\"verbose\":false}\r\nSUB > 1\r\n");
    server.send(publisher, b"CONNECT {\"verbose\":false}\r\n");
    server.take_output(subscriber);
    let is_fixed = matches!(&spec.destinations[..], [one] if one.weight == 100);
    for &subject in subjects {
        let expected = check_mapping(&account, spec, subject).filter(|_| is_fixed);
        if !is_clean(subject) {
            continue;
        }
        server.send(publisher, &[b"PUB ", subject, b" 2\r\nhi\r\n"].concat());
        let output = server.take_output(subscriber);
        if output.is_empty() {
            // The server refuses some subjects, for example reserved and very long ones.
            let is_plain = |text: &[u8]| {
                let is_letter = |byte: &u8| byte.is_ascii_lowercase() || *byte == b'.';
                text.len() < 200 && text.iter().all(is_letter)
            };
            let is_due = is_plain(subject) && expected.is_some_and(|new| is_plain(&new));
            assert!(!is_due || server.ended(publisher).is_some(), "lost");
            continue;
        }
        let delivered = output.strip_prefix(b"MSG ");
        let delivered = delivered.and_then(|rest| rest.strip_suffix(b" 1 2\r\nhi\r\n"));
        assert!(delivered.is_some_and(is_clean), "{}", output.escape_ascii());
        assert!(expected.is_none() || expected.as_deref() == delivered);
    }
    server.finish();
}

fuzz_target!(|input: &[u8]| {
    let mut lines = input.split(|&byte| byte == b'\n');
    let rule = String::from_utf8_lossy(lines.next().unwrap_or_default());
    let subjects: Vec<&[u8]> = lines.take(SUBJECTS_MAX).collect();
    let Some((source, destinations)) = rule.split_once('|') else {
        return;
    };
    let spec = MappingSpec {
        source: source.into(),
        destinations: destinations.split('|').map(destination).collect(),
    };
    let mut global = AccountSpec::named(DEFAULT_ACCOUNT);
    global.mappings.push(spec.clone());
    if let Some(accounts) = compile([global]) {
        check_delivery(accounts, &spec, &subjects);
    }
    let import = ImportSpec::stream("A", source).to(&spec.destinations[0].subject);
    let exporter = AccountSpec::named("A").exporting(ExportSpec::stream(">"));
    if let Some(accounts) = compile([exporter, AccountSpec::named("B").importing(import)]) {
        let import = &accounts.named(b"B").expect("the importer").streams()[0];
        for subject in subjects {
            check_import(import, source, subject);
        }
    }
});
