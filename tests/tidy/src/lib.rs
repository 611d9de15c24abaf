//! Rules for the source and the pages of this repository that no compiler checks.
#![cfg(test)]

mod engine;
mod loops;
mod pages;
mod streams;
mod structure;

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Folders in which builds and scripts put their files, relative to the root of the repository.
const GENERATED_FOLDERS: [&str; 5] = [
    "certs",
    "perf/runs/tmp",
    "target",
    "tests/clients/java/target",
    "tests/clients/rust/target",
];

/// Folders that contain the repository's scripts.
const SCRIPT_FOLDERS: [&str; 2] = [".ci", "scripts"];

/// Identifiers banned in the core crate, each paired with what to use instead.
const BANNED_IN_CORE: [(&str, &str); 12] = [
    ("Timestamp::now", "take `now` as an argument"),
    ("Zoned::now", "take `now` as an argument"),
    ("TcpStream", "sockets belong to `shard`, use `Edge`"),
    ("TcpListener", "sockets belong to `shard`, use `Edge`"),
    ("UdpSocket", "sockets belong to `shard`, use `Edge`"),
    ("ToSocketAddrs", "`config` resolves host names"),
    ("std::thread", "the core must not start threads"),
    ("Instant", "take `now` as an argument"),
    ("SystemTime", "take `now` as an argument"),
    ("std::fs", "the caller reads files"),
    ("std::env", "take options as arguments"),
    ("std::process", "the core must not start or end processes"),
];

/// `std::net` types that the core crate may use, because they are plain values that do no I/O.
const NET_TYPES_IN_CORE: [&str; 4] = ["IpAddr", "Ipv4Addr", "Ipv6Addr", "SocketAddr"];

/// Crates that the core must not depend on, directly or indirectly.
const BANNED_DEPENDENCIES: [&str; 12] = [
    "async-io",
    "crossbeam",
    "crossbeam-channel",
    "glommio",
    "glommio-ng",
    "mio",
    "polling",
    "rustix",
    "rustls",
    "signal-hook",
    "socket2",
    "tokio",
];

/// Maximum number of lines in a source file.
const SOURCE_LINES_MAX: usize = 1000;

/// Maximum number of columns in a comment line. `rustfmt` uses the same limit for code.
const COMMENT_COLUMNS_MAX: usize = 100;

/// Maximum number of lines in `ARCHITECTURE.md`.
const ARCHITECTURE_LINES_MAX: usize = 150;

/// Maximum number of lines in any other Markdown page.
const PAGE_LINES_MAX: usize = 250;

/// Markdown file that defines the IDs for guarantees, ordering rules and test cases.
const CODES_PAGE: &str = "tests/README.md";

/// Letters that can start a guarantee, ordering rule or test case ID.
const CODE_LETTERS: &str = "ACDEKLMPRSTX";

/// Text file in the repository.
struct TextFile {
    /// Path relative to the root of the repository.
    path: String,
    text: String,
}

impl TextFile {
    fn read(path: String) -> Self {
        let text = fs::read_to_string(root().join(&path));
        let text = text.unwrap_or_else(|e| panic!("{path}: {e}"));
        Self { path, text }
    }

    /// Iterates over the file's lines with their 1-based line numbers.
    fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..).zip(self.text.lines())
    }

    /// Returns whether this file is production code under `folder`, as opposed to a test, example
    /// or benchmark.
    fn is_product_code_in(&self, folder: &str) -> bool {
        let is_other = ["/tests/", "/examples/", "/benches/"]
            .iter()
            .any(|part| self.path.contains(part));
        let is_test = ["/tests.rs", "/test_support.rs"]
            .iter()
            .any(|name| self.path.ends_with(name));
        self.path.starts_with(folder) && !is_other && !is_test
    }

    /// Returns the lines before the test module, without their comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.lines().take(self.test_module_start());
        lines.map(|(number, line)| (number, without_comment(line)))
    }

    /// Returns the number of lines before the test module.
    fn test_module_start(&self) -> usize {
        let lines: Vec<&str> = self.text.lines().collect();
        let is_start = |pair: &[&str]| pair[0] == "#[cfg(test)]" && pair[1].ends_with('{');
        lines.windows(2).position(is_start).unwrap_or(lines.len())
    }
}

fn without_comment(line: &str) -> &str {
    line.split_once("//").map_or(line, |(code, _)| code)
}

fn root() -> PathBuf {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.nth(2).expect("a package in `tests`").to_owned()
}

/// Returns whether a path, relative to the root, is in one of the [`GENERATED_FOLDERS`].
fn is_generated(path: &Path) -> bool {
    GENERATED_FOLDERS
        .iter()
        .any(|folder| path.starts_with(folder))
}

/// Returns the paths of all files and folders below `folder`, relative to the root of the
/// repository. Hidden and generated folders are left out.
fn paths_in(folder: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut folders = vec![root().join(folder)];
    while let Some(folder) = folders.pop() {
        let entries = fs::read_dir(&folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
        for path in entries.map(|entry| entry.expect("a directory entry").path()) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let relative = path.strip_prefix(root()).expect("a path below the root");
            if path.is_dir() {
                // Cargo and other tools mark the folders that they create with this file.
                let is_cache = name == "__pycache__" || path.join("CACHEDIR.TAG").exists();
                if name.starts_with('.') || is_cache || is_generated(relative) {
                    continue;
                }
                folders.push(path.clone());
            }
            paths.push(relative.to_string_lossy().into_owned());
        }
    }
    paths
}

/// Reads every file in the repository that has the given extension.
fn files_with_extension(extension: &str) -> Vec<TextFile> {
    let paths = paths_in("").into_iter();
    let paths = paths.filter(|path| Path::new(path).extension().is_some_and(|e| e == extension));
    paths.map(TextFile::read).collect()
}

/// Reads all source files.
fn sources() -> Vec<TextFile> {
    let sources = files_with_extension("rs");
    // With a wrong root there would be nothing to check, and all tests would pass.
    assert!(sources.len() > 100, "only {} source files", sources.len());
    sources
}

/// Checks each line of the source code. `problem` returns a message if the line breaks the rule.
///
/// This file is not checked, because it contains the text that the checks search for.
#[track_caller]
fn check_lines(problem: impl Fn(&TextFile, &str) -> Option<String>) {
    let mut findings = Vec::new();
    for source in sources() {
        if source.path.starts_with("tests/tidy") {
            continue;
        }
        for (number, line) in source.lines() {
            if let Some(problem) = problem(&source, line) {
                findings.push(format!("{}:{number}: {problem}", source.path));
            }
        }
    }
    assert_no_findings(&findings);
}

#[track_caller]
fn assert_no_findings(findings: &[String]) {
    assert!(findings.is_empty(), "\n{}", findings.join("\n"));
}

/// Returns whether `text` contains `word` as a whole word. Word characters are letters, digits and
/// `_`.
fn has_word(text: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(word).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = text[at + word.len()..].chars().next();
        !before.is_some_and(is_part) && !after.is_some_and(is_part)
    })
}

#[test]
fn core_does_not_use_sockets_clocks_threads_or_files() {
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| {
        ["src/core/src/", "src/logins/src/", "src/streams/src/"]
            .iter()
            .any(|folder| source.is_product_code_in(folder))
    }) {
        for (number, line) in source.code() {
            for (name, alternative) in BANNED_IN_CORE {
                if has_word(line, name) {
                    findings.push(format!("{}:{number}: {name}: {alternative}", source.path));
                }
            }
            if let Some((_, items)) = line.split_once("std::net::") {
                let mut items = items
                    .split(|c: char| !c.is_alphanumeric())
                    .filter(|item| !item.is_empty());
                // A list in braces consists of names only. After a single path, only the first
                // word belongs to it.
                let is_list = line.contains("std::net::{");
                let names: Vec<&str> = if is_list {
                    items.collect()
                } else {
                    items.next().into_iter().collect()
                };
                for name in names {
                    if !NET_TYPES_IN_CORE.contains(&name) && name != "self" {
                        findings.push(format!(
                            "{}:{number}: std::net::{name}: only address types are allowed",
                            source.path
                        ));
                    }
                }
            } else if has_word(line, "std::net") {
                findings.push(format!(
                    "{}:{number}: std::net: import the address type",
                    source.path
                ));
            }
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn core_depends_on_no_runtime_or_socket_crate() {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--offline",
            "--package",
            "gnatsd-core",
            "--edges",
            "normal",
            "--prefix",
            "none",
        ])
        .current_dir(root())
        .output()
        .expect("run cargo");
    let tree = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(tree.starts_with("gnatsd-core "), "{tree}");
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    let found: Vec<_> = names
        .filter(|name| BANNED_DEPENDENCIES.contains(name))
        .collect();
    assert!(found.is_empty(), "{found:?} in\n{tree}");
}

#[test]
fn unsafe_code_is_only_in_shards() {
    for path in [
        "src/lib.rs",
        "src/main.rs",
        "src/access/src/lib.rs",
        "src/config/src/lib.rs",
        "src/core/src/lib.rs",
        "src/edge/src/lib.rs",
        "src/encryption/src/lib.rs",
        "src/host/src/lib.rs",
        "src/logins/src/lib.rs",
        "src/streams/src/lib.rs",
        "perf/src/main.rs",
    ] {
        let file = TextFile::read(path.to_owned());
        assert!(file.text.contains("#![forbid(unsafe_code)]"), "{path}");
    }
    check_lines(|source, line| {
        let is_unsafe = has_word(without_comment(line), "unsafe");
        let is_forbidden = is_unsafe && !source.path.starts_with("shards/");
        is_forbidden.then(|| "unsafe code is only allowed in shards/".to_owned())
    });
}

#[test]
fn every_source_file_starts_with_module_docs() {
    let findings: Vec<_> = sources()
        .iter()
        .filter(|source| !source.text.starts_with("//! "))
        .map(|source| format!("{}: the first line must be a `//!` comment", source.path))
        .collect();
    assert_no_findings(&findings);
}

#[test]
fn source_files_have_at_most_1000_lines() {
    let findings: Vec<_> = sources()
        .iter()
        .map(|source| (&source.path, source.text.lines().count()))
        .filter(|(_, lines)| *lines > SOURCE_LINES_MAX)
        .map(|(path, lines)| format!("{path}: {lines} lines, the limit is {SOURCE_LINES_MAX}"))
        .collect();
    assert_no_findings(&findings);
}

#[test]
fn comment_lines_have_at_most_100_columns() {
    check_lines(|_, line| {
        let columns = line.chars().count();
        let is_too_long = line.trim_start().starts_with("//") && columns > COMMENT_COLUMNS_MAX;
        is_too_long.then(|| format!("{columns} columns, the limit is {COMMENT_COLUMNS_MAX}"))
    });
}

#[test]
fn no_placeholders_or_todo_notes() {
    check_lines(|_, line| {
        let code = without_comment(line);
        let placeholder = ["todo!", "unimplemented!", "dbg!"]
            .into_iter()
            .find(|name| code.contains(name));
        let note = ["TODO", "FIXME", "XXX"]
            .into_iter()
            .find(|word| has_word(line, word));
        let found = placeholder.or(note)?;
        Some(format!("{found}: finish it or remove it"))
    });
}

#[test]
fn ignored_tests_give_a_reason() {
    check_lines(|_, line| {
        let has_no_reason = line.trim_start().starts_with("#[ignore]");
        has_no_reason.then(|| "write #[ignore = \"reason\"]".to_owned())
    });
}

#[test]
fn no_paths_of_a_developer_machine() {
    check_lines(|_, line| {
        let mut folders = ["/work/", "/home/", "/root/"].into_iter();
        let folder = folders.find(|folder| line.contains(folder))?;
        Some(format!("{folder} does not exist on other machines"))
    });
}

/// Test modules must come last in a file, because [`TextFile::code`] ignores everything from there
/// on.
#[test]
fn test_modules_are_at_the_end_of_the_file() {
    let mut findings = Vec::new();
    for source in &sources() {
        let tests = source.lines().skip(source.test_module_start() + 2);
        for (number, line) in tests.skip_while(|(_, line)| *line != "}").skip(1) {
            findings.push(format!(
                "{}:{number}: code after the test module: {line}",
                source.path
            ));
        }
    }
    assert_no_findings(&findings);
}

/// Returns whether `word` looks like a path within this repository.
///
/// This covers paths under one of the top-level `folders`, folders with a trailing `/`, and Rust
/// files. Absolute paths and patterns such as `<name>.rs` do not count.
fn is_repository_path(word: &str, folders: &[String]) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    if !word.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '.')
        || !word.chars().all(is_plain)
    {
        return false;
    }
    let mut parts = word.split('/');
    if is_generated(Path::new(word)) {
        return false;
    }
    let is_in_folder = word.contains('/')
        && parts
            .next()
            .is_some_and(|first| folders.iter().any(|f| f == first));
    is_in_folder || word.ends_with('/') || word.ends_with(".rs")
}

/// File path mentioned in a Markdown page.
struct NamedPath {
    /// Line on which the path appears, starting at 1.
    line: usize,
    path: String,
    /// `true` if the path is a link target, `false` if it is formatted as code.
    is_link: bool,
}

/// Returns all paths that a Markdown page links to or mentions in code.
fn named_paths(page: &TextFile, folders: &[String]) -> Vec<NamedPath> {
    let mut found = Vec::new();
    let mut add = |line, path: &str, is_link| {
        let path = path.to_owned();
        found.push(NamedPath {
            line,
            path,
            is_link,
        });
    };
    let (mut is_block, mut is_span) = (false, false);
    for (number, line) in page.lines() {
        if line.trim_start().starts_with("```") {
            (is_block, is_span) = (!is_block, false);
            continue;
        }
        // A code span may continue on the next line, but not in the next paragraph.
        is_span &= !line.is_empty();
        for (at, part) in line.split('`').enumerate() {
            is_span ^= at > 0;
            if is_block || is_span {
                let words = part.split(|c: char| c.is_whitespace() || c == '=');
                words
                    .filter(|word| is_repository_path(word, folders))
                    .for_each(|path| add(number, path, false));
            }
        }
        if !is_block {
            let targets = line.split("](").skip(1);
            targets
                .filter_map(|rest| rest.split([')', '#']).next())
                .filter(|target| !target.is_empty() && !target.contains(':'))
                .for_each(|path| add(number, path, true));
        }
    }
    found
}

#[test]
fn pages_name_only_existing_paths() {
    let paths = paths_in("");
    let mut folders: Vec<String> = paths
        .iter()
        .filter(|path| !path.contains('/'))
        .cloned()
        .collect();
    folders.extend(SCRIPT_FOLDERS.map(str::to_owned));
    let mut findings = Vec::new();
    for page in files_with_extension("md") {
        let folder = root().join(&page.path).with_file_name("");
        for NamedPath {
            line,
            path,
            is_link,
        } in named_paths(&page, &folders)
        {
            // Code may leave out the first folders of a path, for example in `engine/turn.rs`.
            let end = format!("/{}", path.trim_end_matches('/'));
            let is_known = || paths.iter().any(|path| path.ends_with(&end));
            let is_found = folder.join(&path).exists()
                || !is_link && (root().join(&path).exists() || is_known());
            if !is_found {
                findings.push(format!("{}:{line}: {path} does not exist", page.path));
            }
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn architecture_has_at_most_150_lines_and_other_pages_250() {
    let mut findings = Vec::new();
    for page in files_with_extension("md") {
        let limit = match page.path.as_str() {
            "ARCHITECTURE.md" => ARCHITECTURE_LINES_MAX,
            _ => PAGE_LINES_MAX,
        };
        let lines = page.text.lines().count();
        if lines > limit {
            findings.push(format!(
                "{}: {lines} lines, the limit is {limit}",
                page.path
            ));
        }
    }
    assert_no_findings(&findings);
}

/// Returns whether `word` is a rule or test case ID, such as `S3`, `K2` or `X10`.
fn is_code(word: &str) -> bool {
    let Some((letter, number)) = word.split_at_checked(1) else {
        return false;
    };
    // The limit excludes percentiles such as P99.
    CODE_LETTERS.contains(letter)
        && !number.starts_with('0')
        && number.parse().is_ok_and(|n: u8| n < 50)
}

/// Returns all rule and test case IDs in `text`.
fn codes_in(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| is_code(word))
}

/// Extracts the test case ID that prefixes a function name, such as `S3` from `fn s3_max_pending`.
fn code_in_function_name(line: &str) -> Option<String> {
    let name = line.trim_start().strip_prefix("fn ")?;
    let code = name.split_once('_')?.0.to_uppercase();
    is_code(&code).then_some(code)
}

#[test]
fn codes_are_defined_in_the_tests_readme() {
    let page = TextFile::read(CODES_PAGE.to_owned());
    let rows = page.lines().filter_map(|(_, line)| line.strip_prefix("| "));
    let defined: HashSet<&str> = rows.filter_map(|row| row.split(" |").next()).collect();
    let mut findings = Vec::new();
    let mut check = |path: &str, number: usize, code: &str| {
        if !defined.contains(code) {
            findings.push(format!(
                "{path}:{number}: {code} is not defined in {CODES_PAGE}"
            ));
        }
    };
    for source in sources() {
        for (number, line) in source.lines() {
            let comment = line.split_once("//").map_or("", |(_, comment)| comment);
            for code in codes_in(comment) {
                check(&source.path, number, code);
            }
            if let Some(code) = code_in_function_name(line) {
                check(&source.path, number, &code);
            }
        }
    }
    let scripts = SCRIPT_FOLDERS
        .into_iter()
        .flat_map(paths_in)
        .filter(|path| root().join(path).is_file());
    let python_tests = paths_in("tests/clients").into_iter();
    for path in scripts.chain(python_tests.filter(|path| path.ends_with(".py"))) {
        let script = TextFile::read(path);
        for (number, line) in script.lines() {
            for code in codes_in(line) {
                check(&script.path, number, code);
            }
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn source_folders_may_have_the_names_of_generated_ones() {
    assert!(is_generated(Path::new("target/debug")));
    assert!(!is_generated(Path::new(
        "src/host/src/logging/target/mod.rs"
    )));
    assert!(!is_generated(Path::new("src/access/src/tls/certs")));
}

#[test]
fn has_word_matches_whole_words() {
    assert!(has_word("use std::time::Instant;", "Instant"));
    assert!(has_word("Instant", "Instant"));
    assert!(!has_word("let instants = Instants;", "Instant"));
    assert!(!has_word("forbid(unsafe_code)", "unsafe"));
    assert!(has_word("unsafe { x }", "unsafe"));
}

#[test]
fn code_excludes_comments_and_the_test_module() {
    let source = TextFile {
        path: "src/core/src/x.rs".to_owned(),
        text: "//! x\nuse a; // b\n#[cfg(test)]\nmod tests {\n}\n".to_owned(),
    };
    assert!(source.is_product_code_in("src/core/src/"));
    assert_eq!(source.code().collect::<Vec<_>>(), [(1, ""), (2, "use a; ")]);
}

#[test]
fn paths_are_found_in_links_and_code() {
    let text = "[a](docs/a.md#b) [c](https://example.com/c.md) [d](#d)\n\
        `scripts/soak --list`, `turn.rs`, `engine/`, `/varz`, `1/2`, `<name>.rs`, `target/debug/`\n\
        ```\nscripts/check x/y\n```\n`two\nlines.rs` no.md\n";
    let page = TextFile {
        path: "README.md".to_owned(),
        text: text.to_owned(),
    };
    let found = named_paths(&page, &["scripts".to_owned()]);
    let found: Vec<_> = found
        .iter()
        .map(|found| (found.line, found.path.as_str(), found.is_link))
        .collect();
    let expected = [
        (1, "docs/a.md", true),
        (2, "scripts/soak", false),
        (2, "turn.rs", false),
        (2, "engine/", false),
        (4, "scripts/check", false),
        (7, "lines.rs", false),
    ];
    assert_eq!(found, expected);
}

#[test]
fn codes_are_a_letter_and_a_number() {
    let text = "S3 and X10 (K1, D1-D8), but not P99, P05, B1, S, 3, S3x or SS3";
    assert_eq!(
        codes_in(text).collect::<Vec<_>>(),
        ["S3", "X10", "K1", "D1", "D8"]
    );
    assert_eq!(
        code_in_function_name("fn s3_max_pending() {").as_deref(),
        Some("S3")
    );
    assert_eq!(code_in_function_name("fn start_server() {"), None);
}
