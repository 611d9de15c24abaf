//! Pages for operators that are generated from the definitions of the options, and tests of all
//! definitions.
//!
//! `UPDATE_PAGES=1 cargo test -p gnatsd-config pages` writes `configs/full.conf`, the pages
//! about options in `configs/manual/reference`, and files in `configs/package`.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::block::{Change, Effect, Opt};
use super::changes::changes;
use super::flag::Flag;
use super::flags;
use super::options::{
    accounts, callout, cluster, commands, gateway, jetstream, leaves, limits, listen, logging,
    logins, monitor, mqtt, operator, permissions, runtime, services, tls, websocket,
};
use super::settings::Options;
use super::test_support::{Expected, Test, errors, read_options, resolve, resolve_line, warnings};

mod command_files;
mod empty_values;
mod go_names;
mod mistakes;
mod option_pages;

/// Type-erased option definition, used to generate the reference documentation.
#[derive(Clone, Copy)]
struct Row {
    keys: &'static [&'static str],
    flag: Option<&'static Flag>,
    about: &'static str,
    default: &'static str,
    example: &'static str,
    support: Support,
    /// Whether the option is accepted with any value, because it changes nothing.
    ignores_value: bool,
    /// See [`Opt::needs_value`].
    needs_value: bool,
    change: Change,
    tests: &'static [Test],
}

/// Level of support that this server has for an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Support {
    /// The option is supported.
    Works,
    /// The option is ignored with a warning. The string explains the consequences.
    Warns(&'static str),
    /// The server refuses to start if the option is set.
    Refused,
}

/// Title of the options that exclude configured users and accounts.
const OPERATOR_MODE: &str = "Operator mode";

/// Options of one topic or block.
struct Table {
    title: &'static str,
    /// Dotted path of the block that contains these options, such as `authorization.users`.
    path: &'static str,
    rows: Vec<Row>,
}

fn table<T>(title: &'static str, path: &'static str, options: &'static [Opt<T>]) -> Table {
    let row = |option: &'static Opt<T>| Row {
        keys: option.keys,
        flag: option.flag.as_ref(),
        about: option.about,
        default: option.default,
        example: option.example,
        support: match option.effect {
            Effect::Set(_) | Effect::Read(_) | Effect::Granted => Support::Works,
            Effect::Missing(consequence) => Support::Warns(consequence),
            Effect::Unsupported => Support::Refused,
        },
        needs_value: option.needs_value,
        ignores_value: matches!(option.effect, Effect::Granted),
        change: option.change,
        tests: option.tests,
    };
    Table {
        title,
        path,
        rows: options.iter().map(row).collect(),
    }
}

/// Returns all option tables in documentation order.
fn tables() -> Vec<Table> {
    let mut tables = vec![
        table("Listening", "", listen::OPTIONS),
        table("Monitoring", "", monitor::OPTIONS),
        table("Monitoring", "http_authorization", monitor::LOGIN),
        table("Logins", "", logins::OPTIONS),
        table("Logins", "authorization", logins::BLOCK),
        table("Logins", "authorization.users", logins::USER),
        table("Logins", "authorization.auth_callout", callout::BLOCK),
        table("Permissions", "permissions", permissions::BLOCK),
        table("Permissions", "permissions.publish", permissions::SIDE),
        table(
            "Permissions",
            "permissions.allow_responses",
            permissions::RESPONSES,
        ),
        table("TLS", "", tls::OPTIONS),
        table("TLS", "tls", tls::BLOCK),
        table("Log", "", logging::OPTIONS),
        table("Limits", "", limits::OPTIONS),
        table("Process", "", runtime::OPTIONS),
        table("Clusters", "", cluster::OPTIONS),
        table("Clusters", "cluster", cluster::BLOCK),
        table("WebSocket", "", websocket::OPTIONS),
        table("WebSocket", "websocket", websocket::BLOCK),
        table("MQTT", "", mqtt::OPTIONS),
        table("MQTT", "mqtt", mqtt::BLOCK),
        table("Leaf nodes", "", leaves::OPTIONS),
        table("Leaf nodes", "leafnodes", leaves::BLOCK),
        table("Leaf nodes", "leafnodes.remotes", leaves::remotes::REMOTE),
        table(
            "Leaf nodes",
            "leafnodes.remotes.proxy",
            leaves::proxy::PROXY,
        ),
        table("Gateways", "", gateway::OPTIONS),
        table("Gateways", "gateway", gateway::BLOCK),
        table("Gateways", "gateway.gateways", gateway::ENTRY),
        table("Other services", "", services::OPTIONS),
        table("Commands", "", commands::OPTIONS),
    ];
    tables.extend(account_tables());
    tables.extend(stream_tables());
    tables
}

/// Returns the tables of the page about the options for accounts. `NAME` in a path stands for the
/// name of an account, and `SOURCE` for a subject.
fn account_tables() -> [Table; 10] {
    use accounts::{ACCOUNT, LIMITS, exports, imports, mappings};
    let (latency, source) = (
        "accounts.NAME.exports.latency",
        "accounts.NAME.imports.stream",
    );
    [
        table("Accounts", "", accounts::OPTIONS),
        table("An account", "accounts.NAME", ACCOUNT),
        table("An account", "accounts.NAME.limits", LIMITS),
        table(
            "Exports and imports",
            "accounts.NAME.exports",
            exports::EXPORT,
        ),
        table("Exports and imports", latency, exports::LATENCY),
        table(
            "Exports and imports",
            "accounts.NAME.imports",
            imports::IMPORT,
        ),
        table("Exports and imports", source, imports::SOURCE),
        table("Mappings", "mappings.SOURCE", mappings::DESTINATION),
        table(OPERATOR_MODE, "", operator::OPTIONS),
        table(OPERATOR_MODE, "resolver", operator::RESOLVER),
    ]
}

/// Returns the tables of the page about the options for streams.
fn stream_tables() -> [Table; 5] {
    [
        table("JetStream", "", jetstream::OPTIONS),
        table("JetStream", "jetstream", jetstream::BLOCK),
        table("JetStream", "jetstream.limits", jetstream::LIMITS),
        table("JetStream", "jetstream.limits.batch", jetstream::BATCH),
        table(
            "Limits of an account",
            "accounts.NAME.jetstream",
            accounts::jetstream::LIMITS,
        ),
    ]
}

/// Text at the top of `configs/full.conf`.
const FULL_CONF_HEAD: &str = "\
# The supported options, with their default values unless noted otherwise. Those
# for operators, auth callout and remotes are in jwt/ and leafnodes/.
# Options after a \"#\" without a space are alternative names, or are off by
# default. Remove the \"#\" to use them. The page \"Configuration\" of the manual
# explains the syntax.
";

/// Options that are commented out in the example configuration, because they conflict with other
/// options in their block or need a special value.
const ALTERNATIVES: [&str; 4] = ["user", "password", "token", "pinned_certs"];

/// Returns whether a block has an example file of its own, because it does not fit the others.
fn has_own_example(path: &str) -> bool {
    [
        "resolver",
        "authorization.auth_callout",
        "leafnodes.remotes",
    ]
    .iter()
    .any(|it| path.starts_with(it))
}

/// Returns the content of `configs/full.conf`.
fn full_conf() -> String {
    let tables = tables();
    let mut text = FULL_CONF_HEAD.to_owned();
    for table in tables.iter().filter(|table| table.path.is_empty()) {
        let mut options = String::new();
        for row in &table.rows {
            options += &conf_option(row, "", &tables);
        }
        if !options.is_empty() {
            let _ = write!(
                text,
                "\n# --- {} {:-<2$}\n{options}",
                table.title,
                "",
                72 - table.title.len()
            );
        }
    }
    text
}

/// Renders an option of the block at `path` for the example configuration. Returns an empty string
/// if there is no value to show.
fn conf_option(row: &Row, path: &str, tables: &[Table]) -> String {
    let Some(&key) = row
        .keys
        .first()
        .filter(|_| row.support == Support::Works && !has_own_example(path))
    else {
        return String::new();
    };
    let inner = tables
        .iter()
        .find(|table| table.path == key && path.is_empty());
    let indent = if path.is_empty() { "" } else { "#  " };
    let mut text = format!("{}\n", indent.trim_end());
    for line in wrapped(row.about, 77 - indent.len()) {
        let _ = writeln!(text, "{indent}# {line}");
    }
    let value = format!("{}{}", row.default, row.example);
    match inner {
        Some(inner) => {
            let options = inner
                .rows
                .iter()
                .map(|row| conf_option(row, inner.path, tables));
            let options: String = options.collect();
            if options.is_empty() {
                return options;
            }
            let _ = writeln!(text, "#{key}: {{{}#}}", options.trim_start_matches('#'));
        }
        None if value.is_empty() => return String::new(),
        None => {
            let is_off = match path {
                "" => row.default.is_empty(),
                "http_authorization" => key == "token",
                _ => ALTERNATIVES.contains(&key),
            };
            let mark = if is_off { "#" } else { "" };
            let value = value.replace('\n', &format!("\n{indent}{mark}"));
            let _ = writeln!(text, "{indent}{mark}{key}: {value}");
            for alias in row.keys[1..].iter().filter(|_| path.is_empty()) {
                let _ = writeln!(text, "#{alias}: {value}");
            }
        }
    }
    text
}

/// Wraps text into lines of at most `width` characters.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("the list starts with a line");
        if line.is_empty() {
            *line = word.to_owned();
        } else if line.len() + 1 + word.len() <= width {
            *line += &format!(" {word}");
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

/// Asserts that a generated file is up to date, or rewrites it if `UPDATE_PAGES` is set.
fn check_page(path: &str, expected: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path);
    if std::env::var_os("UPDATE_PAGES").is_some() {
        fs::write(&file, expected).unwrap();
    }
    let actual = fs::read_to_string(&file).unwrap();
    let differing = actual.lines().zip(expected.lines()).find(|(a, b)| a != b);
    assert!(
        actual == expected,
        "{path} is out of date: {differing:?}\n\
         run: UPDATE_PAGES=1 cargo test -p gnatsd-config pages"
    );
}

/// Lists the reloadable options, so that the integration tests can generate values for them. Each
/// line holds one option's block path, keys and default value.
fn reloadable_options() -> String {
    let tables = tables();
    let mut text = String::new();
    // The tests generate these blocks as a whole.
    let whole = ["websocket", "mqtt", "accounts", "mappings", "jetstream"];
    let is_whole = |table: &Table| whole.iter().any(|block| table.path.starts_with(block));
    // Their servers have no operator, leaves or gateways. The tests of these reload their options.
    for table in tables.iter().filter(|table| {
        !is_whole(table) && ![OPERATOR_MODE, "Leaf nodes", "Gateways"].contains(&table.title)
    }) {
        let rows = table.rows.iter().filter(|row| !row.keys.is_empty());
        // A reload cannot switch JetStream on or off, but it applies the content of its block.
        let is_live = |row: &Row| row.change != Change::Restart || row.keys == ["jetstream"];
        for row in rows.filter(|row| row.support == Support::Works && is_live(row)) {
            let _ = write!(text, "{}: {}", table.path, row.keys.join(" "));
            text += &match row.default {
                "" => "\n".to_owned(),
                default => format!(" = {default}\n"),
            };
        }
    }
    text
}

#[test]
fn pages_are_up_to_date() {
    check_page("tests/it/reload/options.txt", &reloadable_options());
    check_page("configs/full.conf", &full_conf());
    for (path, text) in [option_pages::files(), command_files::files()].concat() {
        check_page(path, &text);
    }
}

#[test]
fn the_full_example_is_valid() {
    let text = full_conf();
    assert_eq!(read_options(&text), Options::default());
    assert_eq!(warnings(&text), [""; 0]);
    // Check the examples in comments, too. They follow a `#` without a space or with several.
    // HTTPS excludes HTTP, `maps` excludes `mappings`, and `certs` excludes `cert_file`.
    let shown = |line: &str| match line.strip_prefix('#') {
        Some(rest) if !rest.starts_with(' ') || rest.starts_with("  ") => format!("{rest}\n"),
        _ => format!("{line}\n"),
    };
    for left_out in [
        &["#https", "#maps", "#  certs:"][..],
        &["#https", "#mappings", "#  cert_file:", "#  key_file:"],
    ] {
        let lines = text
            .lines()
            .filter(|line| !left_out.iter().any(|it| line.starts_with(it)));
        let uncommented: String = lines.map(shown).collect();
        assert_eq!(errors(&uncommented), [""; 0]);
        assert_eq!(warnings(&uncommented), [""; 0]);
    }
    for row in tables()
        .iter()
        .filter(|it| !has_own_example(it.path))
        .flat_map(|table| &table.rows)
    {
        if row.support == Support::Works && !(row.default.is_empty() && row.example.is_empty()) {
            let mut words = text.split(|c: char| c != '_' && !c.is_alphanumeric());
            assert!(words.any(|word| word == row.keys[0]), "{:?}", row.keys);
        }
    }
}

#[test]
fn options_have_the_effects_in_their_tests() {
    let tables = tables();
    let tests = tables.iter().flat_map(|table| &table.rows);
    let failures: Vec<String> = tests
        .flat_map(|row| row.tests)
        .filter_map(|test| failure(test).map(|why| format!("{:?}: {why}", test.text)))
        .collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Runs an option test case and returns a description of the failure, if any.
fn failure(test: &Test) -> Option<String> {
    let is_command_line = test.text.starts_with('-');
    let result = if is_command_line {
        resolve_line(test.text)
    } else {
        resolve(test.text)
    };
    match (test.expected, result) {
        (Expected::Options(check), Ok(resolved)) => {
            (!check(&resolved.options)).then(|| format!("{:#?}", resolved.options))
        }
        (Expected::Warning(warning), Ok(resolved)) => {
            let mut warnings = resolved.warnings.iter();
            let is_found = warnings.any(|line| line.contains(warning));
            (!is_found).then(|| format!("{:?}", resolved.warnings))
        }
        (Expected::Nothing, Ok(resolved)) => {
            let is_silent = resolved.warnings.is_empty();
            let has_no_effect = is_silent && resolved.options == Options::default();
            (!has_no_effect).then(|| format!("{resolved:?}"))
        }
        (Expected::Error(error), Err(errors)) => {
            let file = if is_command_line { "" } else { "t.conf:" };
            (errors != [format!("{file}{error}")]).then(|| format!("{errors:?}"))
        }
        (_, Ok(resolved)) => Some(format!("valid, {:?}", resolved.warnings)),
        (_, Err(errors)) => Some(format!("refused, {errors:?}")),
    }
}

#[test]
fn definitions_are_complete() {
    for table in tables() {
        let mut seen = HashSet::new();
        for row in &table.rows {
            for key in row.keys {
                assert!(seen.insert(*key), "{key} is defined twice");
                assert_eq!(*key, key.to_lowercase());
            }
            let names = (row.keys, row.flag.map(|flag| flag.names));
            assert!(!row.keys.is_empty() || row.flag.is_some(), "{}", row.about);
            assert_eq!(
                row.about.is_empty(),
                row.support != Support::Works,
                "{names:?}"
            );
            assert!(
                row.about.is_empty() || row.about.ends_with('.'),
                "{names:?}"
            );
            let is_tested = row.tests.iter().any(|test| match row.support {
                Support::Works => true,
                Support::Warns(_) => matches!(test.expected, Expected::Warning(_)),
                Support::Refused => matches!(test.expected, Expected::Error(_)),
            });
            assert!(
                is_tested || table.title == "Commands",
                "{names:?} has no test"
            );
        }
    }
    let mut seen = HashSet::new();
    for name in flags::all().flat_map(|(flag, _)| flag.names) {
        assert!(seen.insert(*name), "-{name} is defined twice");
    }
}

#[test]
fn options_of_the_go_servers_are_defined() {
    let tables = tables();
    for (path, names) in go_names::KEYS {
        let rows = tables.iter().filter(|table| table.path == path);
        let keys: HashSet<&str> = rows
            .flat_map(|table| &table.rows)
            .flat_map(|row| row.keys)
            .copied()
            .collect();
        let missing: Vec<&str> = names
            .split(' ')
            .filter(|name| !keys.contains(name))
            .collect();
        assert!(missing.is_empty(), "{path}: {missing:?}");
    }
    let mut names = go_names::FLAGS.split(' ');
    assert_eq!(names.find(|name| flags::find(name).is_none()), None);
}

#[test]
fn options_that_a_reload_of_gnatsd_applies_need_no_restart() {
    let tables = tables();
    for (path, keys) in go_names::RELOADABLE {
        let rows = tables.iter().filter(|table| table.path == path);
        let rows: Vec<&Row> = rows.flat_map(|table| &table.rows).collect();
        for key in keys.split(' ') {
            let row = rows.iter().find(|row| row.keys.contains(&key));
            let change = row.map(|row| row.change);
            assert!(
                matches!(change, Some(Change::Live | Change::NewConnections)),
                "{path} {key}: {change:?}"
            );
        }
    }
}

#[test]
fn a_reload_is_refused_only_for_options_that_need_a_restart() {
    for table in tables() {
        let default = match table.path {
            "leafnodes" => read_options("leaf { port: 1 }"),
            "leafnodes.remotes" => read_options("leaf { remotes: [] }"),
            path if path.starts_with("gateway") => read_options("gateway { name: A, port: 1 }"),
            "cluster" => read_options("cluster { port: 1 }"),
            path if path.starts_with("jetstream") => read_options("jetstream {}"),
            _ => Options::default(),
        };
        let rows = table
            .rows
            .iter()
            .filter(|row| row.support == Support::Works && !row.keys.is_empty());
        for (row, test) in rows.flat_map(|row| row.tests.iter().map(move |test| (row, test))) {
            // A test with several options says nothing about this one.
            let is_single = !test.text.contains([';', '\n']) && !test.text.contains(" -");
            if !matches!(test.expected, Expected::Options(_)) || !is_single {
                continue;
            }
            let new = match test.text.starts_with('-') {
                true => resolve_line(test.text).unwrap().options,
                false => read_options(test.text),
            };
            let result = changes(&default, &new);
            // The reason for which no streams are served is no option, and a reload takes it over.
            let new = Options {
                unserved_streams: default.unserved_streams,
                ..new
            };
            let needs_restart = row.change == Change::Restart && new != default;
            assert_eq!(
                result.is_err(),
                needs_restart,
                "{:?}: {result:?}",
                test.text
            );
        }
    }
}

#[test]
fn defaults_are_those_of_the_options() {
    for table in tables() {
        let wrap = |text: &str| match table.path {
            "tls" | "authorization" | "jetstream" => format!("{} {{ {text} }}", table.path),
            "jetstream.limits.batch" => format!("jetstream {{ limits {{ batch {{ {text} }} }} }}"),
            "leafnodes" => mistakes::file(table.path, text),
            "websocket" => format!("websocket {{ port: 1, no_tls: true, {text} }}"),
            "mqtt" => format!("mqtt {{ port: 1, {text} }}"),
            path if path.starts_with("accounts") => mistakes::file(path, text),
            path if has_own_example(path) => empty_values::file_around(path).replace('@', text),
            _ => text.to_owned(),
        };
        let rows = table.rows.iter().filter(|row| !row.default.is_empty());
        for row in rows.filter(|_| !table.path.contains("permissions")) {
            for key in row.keys {
                let text = wrap(&format!("{key}: {}", row.default));
                assert_eq!(read_options(&text), read_options(&wrap("")), "{text}");
            }
        }
    }
}
