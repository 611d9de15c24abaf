//! Applies the entries of a configuration block to the options of its tables.

use super::block::{Effect, Key, Opt, find_key, find_option};
use super::error::Reason;
use super::findings::{Findings, Positions};
use super::values;
use crate::conf::{Entry, Located, Map, Value};
pub(super) use repeated::is_same_value;
use unknown::split_name;
pub(super) use unknown::{STRICT, Unknown, lost_login, named_account};

mod protections;
mod repeated;
mod unknown;

/// Applies a block's entries in file order and returns the source positions of their values. If an
/// option is set more than once, the last value wins.
pub(super) fn apply<T>(
    tables: &[&'static [Opt<T>]],
    unknown: Unknown,
    map: &Map,
    into: &mut T,
    findings: &mut Findings,
) -> Positions {
    let keys = Vec::from_iter(tables.iter().copied().flatten().map(Opt::key));
    apply_keys(&keys, unknown, map, findings, &mut |entry, findings| {
        if let Some(option) = find_option(tables, &entry.key) {
            apply_option(option, entry, into, findings);
        }
    })
}

/// Works like [`apply`], and calls `set` for each entry that sets an option.
fn apply_keys(
    keys: &[Key],
    unknown: Unknown,
    map: &Map,
    findings: &mut Findings,
    set: &mut dyn FnMut(&Entry, &mut Findings),
) -> Positions {
    repeated::report(keys, map, findings);
    let mut entries = Vec::from_iter(map.iter());
    entries.retain(|entry| !is_unset(keys, entry, findings));
    let mut positions = Positions::new();
    for entry in entries.iter().filter(|entry| !entry.is_variable) {
        if let Some(option) = find_key(keys, &entry.key) {
            positions.insert(option.names[0], entry.value.position.clone());
        }
    }
    for entry in entries {
        if let Some(reason) = split_name(keys, entry) {
            findings.refuse(&entry.key_position, reason);
            continue;
        }
        match find_key(keys, &entry.key) {
            Some(option) if entry.is_variable && is_only_variable(option, entry, &positions) => {}
            Some(_) => {
                let first = findings.errors.len();
                set(entry, findings);
                findings.name_key(first, &entry.key);
            }
            None if entry.is_variable => {}
            None => unknown.report(entry, keys, findings),
        }
    }
    positions
}

/// Returns whether an entry leaves its option unset. Templates write an empty string for that.
fn is_unset(keys: &[Key], entry: &Entry, findings: &mut Findings) -> bool {
    let option = find_key(keys, &entry.key);
    let unset = option.filter(|it| !it.needs_value && values::is_empty(&entry.value.value));
    if let Some(warning) = unset.and_then(|it| it.if_unset_by_variable)
        && entry.value.is_variable
    {
        findings.warn(&entry.value.position, warning);
    }
    unset.is_some()
}

/// Returns whether a variable that shares its name with an option should leave that option
/// untouched.
///
/// The clash is treated as accidental if another key sets the option, or if the option cannot take
/// the value. gnatsd 1.2.0 always sets the option.
fn is_only_variable(option: &Key, entry: &Entry, positions: &Positions) -> bool {
    let is_block = matches!(entry.value.value, Value::Map(_) | Value::Array(_));
    positions.contains_key(option.names[0]) || option.is_unsupported || option.is_simple && is_block
}

fn apply_option<T>(option: &'static Opt<T>, entry: &Entry, into: &mut T, findings: &mut Findings) {
    if option.is_secret && entry.value.is_variable && values::is_empty(&entry.value.value) {
        findings.refuse(&entry.value.position, Reason::EmptySecret);
        return;
    }
    let minutes = option
        .is_duration
        .then(|| unquoted_minutes(entry, findings))
        .flatten();
    let entry = minutes.as_ref().unwrap_or(entry);
    match &option.effect {
        Effect::Set(set) => {
            let result = set_value(*set, into, &entry.value);
            let is_wrong_type = matches!(result, Err(Reason::WrongType { .. }));
            // In `PORT: "localhost:4222"; listen: $PORT`, the variable is not meant as the port.
            if !(entry.is_variable && is_wrong_type && !option.is_secret) {
                findings.take(&entry.value.position, result);
            }
        }
        Effect::Read(read) => read(into, entry, findings),
        Effect::Granted => {}
        // A value such as `false` asks for nothing that is missing.
        Effect::Unsupported | Effect::Missing(_) if values::is_zero_value(&entry.value.value) => {}
        Effect::Missing(_) if values::is_disabled(&entry.value.value) => {}
        Effect::Unsupported => {
            findings.refuse(&entry.key_position, Reason::Unsupported(entry.key.clone()));
        }
        Effect::Missing(consequence) => {
            let name = format!("{}: {:?}", entry.key_position, entry.key);
            findings.missing(&name, consequence);
        }
    }
}

/// Warns about a duration written as an unquoted number with a suffix, such as `2m`. For the suffix
/// `m`, returns a corrected entry that is read as minutes.
///
/// Unquoted, `2m` means two million seconds (23 days), which is never intended. It is not an error,
/// because existing configurations must keep working.
fn unquoted_minutes(entry: &Entry, findings: &mut Findings) -> Option<Entry> {
    let Value::Integer(seconds) = entry.value.value else {
        return None;
    };
    let text = entry.value.written.as_ref()?.split(['#', '/']).next()?;
    let (key, position) = (&entry.key, &entry.value.position);
    if text.ends_with('m') {
        let warning = format!("{key}: {text} is read as minutes, not as millions; write {text:?}");
        findings.warn(position, &warning);
        let mut quoted = entry.clone();
        quoted.value.value = Value::String(text.to_owned());
        return Some(quoted);
    }
    if text.ends_with(|c: char| c.is_ascii_alphabetic()) {
        let warning = format!("{key}: {text} is {seconds} seconds; write a duration as in \"2m\"");
        findings.warn(position, &warning);
    }
    None
}

/// Sets an option from a parsed value. String options receive the original source text of
/// number-like values, such as `12345` from a variable or an unquoted `3#4` or `5k`.
fn set_value<T>(
    set: fn(&mut T, &Value) -> Result<(), Reason>,
    into: &mut T,
    found: &Located,
) -> Result<(), Reason> {
    let is_number = |c: char| c.is_ascii_digit() || matches!(c, '-' | '.');
    let is_text = |text: &&String| {
        let is_word = matches!(found.value, Value::Integer(_) | Value::Float(_));
        found.is_variable || is_word && !text.chars().all(is_number)
    };
    let result = set(into, &found.value);
    match (&result, found.written.as_ref().filter(is_text)) {
        (
            Err(Reason::WrongType {
                wanted: values::TEXT,
                ..
            }),
            Some(text),
        ) => set(into, &Value::String(text.clone())),
        _ => result,
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_support::{errors, read_options, warnings};

    #[test]
    fn duplicate_options_are_reported() {
        let lost = |at: &str, key: &str, again: &str| {
            format!("t.conf:{at}: {key:?} counts for nothing, it is given again at t.conf:{again}")
        };
        assert_eq!(
            warnings("port: 1\nhost: h\n PORT: 2\nport: 3\nnet: i"),
            [lost("1:1", "port", "3:2"), lost("3:2", "PORT", "4:1")]
        );
        let users = "authorization { users: [ { user: a, user: b, pass: c, permissions: { \
                     publish: x, subscribe: x, publish: y } } ] }";
        assert_eq!(
            warnings(users),
            [
                lost("1:28", "user", "1:37"),
                lost("1:70", "publish", "1:96"),
            ]
        );
        assert_eq!(warnings("tls { verify: false, verify: true }").len(), 1);
        // Variables may be set again, and so may options that are used as variables.
        assert_eq!(warnings("V: 1\nport: $V\nV: 2\nping_max: $V"), [""; 0]);
        assert_eq!(warnings("port: 1\nping_max: $port\nport: 2"), [""; 0]);
    }

    #[test]
    fn secrets_from_the_environment() {
        use super::super::file::read;

        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.conf");
        std::fs::write(&path, "T: $X\nauthorization { token: $T }").unwrap();
        for secret in [
            "k7,Qz", "k7 #Qz", "12345", "007", "5k", "1.50", "true", "-x",
        ] {
            let read = read(&path, &|_| Some(secret.to_owned()));
            let (draft, _) = read.unwrap_or_else(|errors| panic!("{secret}: {}", errors[0]));
            assert_eq!(draft.logins.authorization.token.reveal(), secret);
        }
        for empty in ["", " ", "''"] {
            let errors = read(&path, &|_| Some(empty.to_owned())).err().unwrap();
            let text = "the variable for this secret is empty";
            assert!(errors[0].to_string().ends_with(text), "{}", errors[0]);
        }
        let errors = errors("T: ''\nauthorization { token: $T }");
        let text = "t.conf:2:24: the variable for this secret is empty";
        assert_eq!(errors, [text]);
    }

    #[test]
    fn a_file_may_override_simple_options_of_another() {
        use super::super::file::read;

        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.conf");
        std::fs::write(folder.path().join("b.conf"), "port: 1; port: 2").unwrap();
        std::fs::write(&path, "include b.conf\nport: 3").unwrap();
        let read = read(&path, &|_| None).unwrap_or_else(|errors| panic!("{}", errors[0]));
        let (draft, findings) = read;
        assert_eq!(draft.options.port, 3);
        let shown = folder.path().display();
        let lost = format!(
            "{shown}/b.conf:1:1: \"port\" counts for nothing, it is given again at {shown}/b.conf:1:10"
        );
        assert_eq!(findings.warnings, [lost]);
    }

    #[test]
    fn variables_need_not_be_options() {
        let logins =
            |text: &str| read_options(&format!("authorization {{ {text} }}")).authorization;
        let names = |text: &str| -> Vec<String> {
            let users = logins(text).users.unwrap();
            users.into_iter().map(|user| user.name).collect()
        };
        // Roles and credentials in the manner of the README of gnatsd.
        let role = "{publish: a, subscribe: b}";
        for name in ["ADMIN", "USER", "USERS", "TOKEN", "PASSWRD", "Permission"] {
            let text =
                format!("{name} = {role}; users: [{{user: a, password: b, permissions: ${name}}}]");
            assert_eq!(names(&text), ["a"], "{name}");
            let text = format!(
                "{name} = {role}\nauthorization {{ users: [{{user: a, password: b, permissions: ${name}}}] }}"
            );
            assert_eq!(errors(&text), [""; 0], "{name}");
        }
        for name in ["OPERATOR", "SYSTEM", "ROOT"] {
            let text =
                format!("{name} = {role}\nauthorization {{ users: [], permissions: ${name} }}");
            assert_eq!(errors(&text), [""; 0], "{name}");
        }
        assert_eq!(
            names("USER: joe, PASS: x, TOKEN: y, users: [{user: $USER, password: $TOKEN}]"),
            ["joe"]
        );
        let single = logins("TOKEN: secret, user: a, password: $TOKEN");
        assert_eq!((single.user.as_str(), single.token.reveal()), ("a", ""));
        let token = logins("USER: secret, token: $USER");
        assert_eq!((token.user.as_str(), token.token.reveal()), ("", "secret"));
        assert_eq!(
            read_options("PORT: \"localhost:5222\"\nlisten: $PORT").port,
            5222
        );
    }

    #[test]
    fn words_that_start_like_numbers_are_texts_where_an_option_needs_one() {
        for word in ["3#4", "77#Kq", "3//4", "5k", "5.x", "-x", "2Mabc"] {
            for text in [
                format!("authorization {{ token: {word} }}"),
                format!("authorization {{\n token: {word} # comment\n}}"),
                format!("T: {word}\nauthorization {{ token: $T }}"),
            ] {
                let is_bare_number = text.starts_with("T: 5.x") || text.starts_with("T: -x");
                if !is_bare_number {
                    let token = read_options(&text).authorization.token;
                    assert_eq!(token.reveal(), word, "{text}");
                }
            }
        }
        let options = read_options("port: 4222#client port\nserver_name: 3#4\nmax_subs: 5//x");
        assert_eq!((options.port, options.limits.subscriptions_max), (4222, 5));
        assert_eq!(options.server_name.as_deref(), Some("3#4"));
        // A number must be in quotes if it is a text.
        assert_eq!(errors("authorization { token: 34 }").len(), 1);
    }
}
