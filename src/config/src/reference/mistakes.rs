//! Gives every option a value of each wrong type and a misspelled name, and checks the answers.

use std::ffi::OsString;

use super::{Row, Support, tables};
use crate::cli::ValueKind;
use crate::flag::with_dashes;
use crate::spelling::edits;
use crate::test_support::resolve;
use crate::{Outcome, flags, load};

/// Maximum number of lines in the answer to one mistake.
const LINES_MAX: usize = 5;

/// Words of Go and Rust, which no answer may contain.
const JARGON: [&str; 11] = [
    "interface",
    "int64",
    "float64",
    "map[",
    "struct",
    " time:",
    "time.Time",
    "strconv",
    "parse error",
    "Some(",
    "None",
];

/// Value that no option takes. The answer to it says what the option does take.
const DATE: &str = "2018-01-31T12:00:00Z";

/// Value of one type of the configuration language.
struct Sample {
    text: &'static str,
    /// Words for this type in the answer's description of what was found.
    found: &'static str,
    /// The type is right for an option if the description of what it takes has one of these words.
    wanted: &'static [&'static str],
}

const SAMPLES: [Sample; 7] = [
    Sample {
        text: "\"some text\"",
        found: "string",
        wanted: &["a string", "a duration", "auto"],
    },
    Sample {
        text: "7",
        found: "number",
        wanted: &["number"],
    },
    Sample {
        text: "7.5",
        found: "number",
        wanted: &["a number of seconds"],
    },
    Sample {
        text: "true",
        found: "boolean",
        wanted: &["true or false", "on, off"],
    },
    Sample {
        text: DATE,
        found: "date",
        wanted: &[],
    },
    Sample {
        text: "[]",
        found: "list",
        wanted: &["a list"],
    },
    Sample {
        text: "{}",
        found: "block",
        wanted: &["a block"],
    },
];

/// Returns a file with `entry` in the block at `path`.
///
/// The other keys are in upper case, because an equal key would replace the entry.
pub(super) fn file(path: &str, entry: &str) -> String {
    let user =
        |entry: &str| format!("authorization {{ users: [{{\n{entry}\nUSER: a, PASS: b }}] }}");
    match path.split_once('.') {
        _ if path.is_empty() => entry.to_owned(),
        Some(("accounts", inner)) => account_file(inner, entry),
        Some(("mappings", _)) => format!("mappings {{ a: {{\n{entry}\nDEST: b, WEIGHT: 1 }} }}"),
        Some((_, "remotes")) => format!("leaf {{ remotes: [{{\n{entry}\nURL: 'nats://h' }}] }}"),
        Some((_, "remotes.proxy")) => file(
            "leafnodes.remotes",
            &format!("proxy {{\n{entry}\nURL: 'http://p:1' }}"),
        ),
        Some((_, "gateways")) => file(
            "gateway",
            &format!("gateways: [{{\n{entry}\nNAME: B, URL: 'nats://h:1' }}]"),
        ),
        Some((_, "users")) => user(entry),
        Some((_, "limits.batch")) => file("jetstream.limits", &format!("batch {{\n{entry}\n}}")),
        Some((outer, inner)) => file(outer, &format!("{inner} {{\n{entry}\n}}")),
        None if path == "permissions" => user(&format!("permissions {{\n{entry}\n}}")),
        None if ["cluster", "leafnodes"].contains(&path) => {
            format!("{path} {{\n{entry}\nPORT: 1 }}")
        }
        None if path == "gateway" => format!("gateway {{\n{entry}\nNAME: A, PORT: 1 }}"),
        None if path == "websocket" => format!("websocket {{\n{entry}\nPORT: 1, NO_TLS: true }}"),
        None => format!("{path} {{\n{entry}\n}}"),
    }
}

/// Returns a file with `entry` in the block at `path`, which begins with the name of an account.
fn account_file(path: &str, entry: &str) -> String {
    let (before, after) = match path.trim_start_matches("NAME") {
        "" => ("", ""),
        ".limits" => ("limits {", "}"),
        ".jetstream" => ("jetstream {", "}"),
        ".exports" => ("exports: [{", "SERVICE: x }]"),
        ".exports.latency" => ("exports: [{ service: x, latency {", "SUBJECT: t } }]"),
        ".imports" => ("imports: [{", "SERVICE { account: P, subject: x } }]"),
        _ => ("imports: [{ service {", "ACCOUNT: P, SUBJECT: x } }]"),
    };
    let exporter = "P { exports: [{ service: x }] }";
    format!("accounts {{ {exporter}\nA {{ {before}\n{entry}\n{after} }} }}")
}

/// Returns the errors about a file, or its warnings if it is valid.
fn file_answer(path: &str, entry: &str) -> String {
    let lines = resolve(file(path, entry)).map_or_else(|errors| errors, |read| read.warnings);
    checked(lines.join("\n"))
}

/// Returns the error about a command line.
fn flag_answer(argument: &str) -> String {
    let arguments = ["gnatsd", argument].into_iter().map(OsString::from);
    let Outcome::Fail { stderr } = load(arguments, |_| None) else {
        panic!("{argument} is accepted");
    };
    assert!(stderr.contains("gnatsd -h"), "{stderr}");
    checked(stderr)
}

/// Asserts that an answer is short and has no words of a programming language.
fn checked(answer: String) -> String {
    assert!(answer.lines().count() <= LINES_MAX, "{answer}");
    assert!(!JARGON.iter().any(|word| answer.contains(word)), "{answer}");
    answer
}

/// Returns every key, with the path of its block and its option.
fn all_keys() -> Vec<(&'static str, &'static str, Row)> {
    let mut keys = Vec::new();
    for table in tables() {
        for row in table.rows {
            keys.extend(row.keys.iter().map(|key| (table.path, *key, row)));
        }
    }
    keys
}

/// Returns the keys of the options that read their value.
fn keys_with_a_value() -> impl Iterator<Item = (&'static str, &'static str, Row)> {
    let keys = all_keys().into_iter();
    keys.filter(|(_, _, row)| row.support == Support::Works && !row.ignores_value)
}

/// Returns what an option takes and what was found, if the answer says both about `key`.
fn wanted_and_found<'a>(answer: &'a str, key: &str) -> Option<(&'a str, &'a str)> {
    let (_, rest) = answer.split_once(&format!(": {key} must be "))?;
    rest.lines().next()?.split_once(", not ")
}

/// Returns a name with two letters swapped, with a letter doubled, and with a letter left out.
fn misspellings(name: &str) -> Vec<String> {
    let middle = name.len() / 2;
    let mut swapped = name.as_bytes().to_vec();
    swapped.swap(middle - 1, middle);
    let words = [
        String::from_utf8(swapped).expect("a name in ASCII"),
        format!("{}{}", &name[..=middle], &name[middle..]),
        format!("{}{}", &name[..middle], &name[middle + 1..]),
    ];
    words.into_iter().filter(|word| word != name).collect()
}

#[test]
fn a_wrong_type_names_the_key_what_it_takes_and_what_was_found() {
    for (path, key, _) in keys_with_a_value() {
        let answer = file_answer(path, &format!("{key}: {DATE}"));
        let (wanted, _) =
            wanted_and_found(&answer, key).unwrap_or_else(|| panic!("{path} {key}: {answer}"));
        let mut wrong = 0;
        for sample in &SAMPLES {
            let answer = file_answer(path, &format!("{key}: {}", sample.text));
            if !sample.wanted.iter().any(|words| wanted.contains(words)) {
                let said = wanted_and_found(&answer, key);
                let is_right = said.is_some_and(|(_, found)| found.contains(sample.found));
                assert!(is_right, "{path} {key}: {}: {answer}", sample.text);
                wrong += 1;
            }
        }
        assert!(wrong >= 4, "{path} {key} takes {wanted}");
    }
}

#[test]
fn numbers_and_booleans_have_the_same_effect_in_quotes() {
    let mut count = 0;
    for (path, key, _) in keys_with_a_value() {
        let options = |value: &str| {
            let read = resolve(file(path, &format!("{key}: {value}")));
            let is_ignored = |line: &String| line.ends_with("the value is ignored");
            let read = read.ok().filter(|it| !it.warnings.iter().any(is_ignored));
            read.map(|read| read.options)
        };
        let answer = file_answer(path, &format!("{key}: {DATE}"));
        if wanted_and_found(&answer, key).is_some_and(|(wanted, _)| wanted == "a string") {
            continue;
        }
        for value in ["7", "-1", "0", "2MB", "1.3", "true", "OFF"] {
            // Without quotes, a size is a number of seconds for a duration, with a warning.
            let is_size = value == "2MB" && !answer.contains("bytes");
            if let Some(plain) = options(value).filter(|_| !is_size) {
                assert_eq!(
                    options(&format!("{value:?}")),
                    Some(plain),
                    "{path} {key}: {value}"
                );
                count += 1;
            }
        }
    }
    assert!(count > 150, "{count}");
}

#[test]
fn a_misspelled_key_names_the_option() {
    let keys = all_keys();
    for (path, key, row) in &keys {
        let is_known = |word: &String| keys.iter().any(|(at, key, _)| at == path && key == word);
        for word in misspellings(key).iter().filter(|word| !is_known(word)) {
            let answer = file_answer(path, &format!("{word}: 1"));
            let is_named = |name: &&str| {
                answer.contains(&format!("did you mean {name:?}"))
                    || answer.contains(&format!("'{name}'"))
            };
            // One letter of a name of two letters is no hint.
            let is_right = row.keys.iter().any(is_named) || key.len() == 2;
            assert!(is_right && answer.contains(word), "{path} {key}: {answer}");
        }
    }
}

#[test]
fn a_wrong_value_of_a_flag_names_the_flag_and_what_it_takes() {
    for (flag, _) in flags::all() {
        let wanted = match flag.kind {
            ValueKind::Bool | ValueKind::BoolOrWord => "true or false",
            ValueKind::Int => "a whole number",
            ValueKind::Text => continue,
        };
        for name in flag.names {
            for value in ["some text", "7.5", ""] {
                let answer = flag_answer(&format!("--{name}={value}"));
                let expected = format!("-{name}: must be {wanted}\n");
                assert!(
                    answer.contains(&expected) && answer.contains(&format!("{value:?}")),
                    "{answer}"
                );
            }
        }
    }
}

#[test]
fn a_misspelled_flag_names_the_flag() {
    for (flag, _) in flags::all() {
        // `tlsccert` is as near to `tlscert` as to `tlscacert`.
        let is_clear = |word: &str| {
            let others = flags::all().filter(|(other, _)| other.names != flag.names);
            let mut names = others.flat_map(|(other, _)| other.names);
            flags::find(word).is_none() && names.all(|name| edits(word, name) > 1)
        };
        for name in flag.names.iter().filter(|name| name.len() > 3) {
            for word in misspellings(name).iter().filter(|word| is_clear(word)) {
                let answer = flag_answer(&format!("--{word}"));
                let is_named =
                    |name: &&str| answer.contains(&format!("mean {}?", with_dashes(name)));
                assert!(flag.names.iter().any(is_named), "{name}: {answer}");
            }
        }
    }
}
