//! Rules for the structure of the source: layers of modules, which modules may use external crates,
//! and the length of functions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{TextFile, assert_no_findings, sources};

/// For each workspace package, its source folder and the file that documents its module layers.
const PACKAGES: [(&str, &str); 13] = [
    ("src/", "src/lib.rs"),
    ("src/access/src/", "src/access/src/lib.rs"),
    ("src/config/src/", "src/config/src/lib.rs"),
    ("src/core/src/", "src/core/src/lib.rs"),
    ("src/edge/src/", "src/edge/src/lib.rs"),
    ("src/encryption/src/", "src/encryption/src/lib.rs"),
    ("src/host/src/", "src/host/src/lib.rs"),
    ("src/logins/src/", "src/logins/src/lib.rs"),
    ("src/streams/src/", "src/streams/src/lib.rs"),
    ("shards/src/", "shards/src/lib.rs"),
    ("perf/src/", "perf/src/main.rs"),
    ("tests/sim/src/", "tests/sim/src/lib.rs"),
    ("tests/streams-sim/src/", "tests/streams-sim/src/lib.rs"),
];

/// Maximum number of lines in a function, from its signature to its closing brace.
const FUNCTION_LINES_MAX: usize = 70;

/// Functions exempt from the length limit because they predate it. Remove entries as they are
/// shortened, and do not add new ones.
const LONG_FUNCTIONS: &[(&str, &str)] = &[
    ("perf/tests/compare.rs", "a_relay_is_compared_with_itself"),
    (
        "src/access/src/auth/timing.rs",
        "login_time_is_independent_of_matching_bytes",
    ),
    ("src/config/src/conf/error.rs", "fmt"),
    ("src/config/src/options/logins/tests.rs", "mistakes"),
    ("src/config/src/options/permissions/tests.rs", "mistakes"),
    ("src/config/src/options/tls/tests.rs", "mistakes"),
    ("tests/clients/rust/src/messaging.rs", "main_job"),
    ("tests/it/security/secrets.rs", "login_cases"),
    ("tests/it/shards/churn.rs", "run_s7"),
    ("tests/it/shards/ends.rs", "e3_suspended_under_load"),
    ("tests/it/shards/flood.rs", "x1_shards_flood_each_other"),
    ("tests/it/shards/probe.rs", "probe_under_mixed_load"),
    ("tests/it/shards/stalled.rs", "run_s5"),
    ("tests/it/shards/wide.rs", "run_x2"),
];

/// External crates, each paired with the only modules allowed to use it. Tests, examples and
/// ubiquitous crates (`log`, `serde`) are exempt.
const HOMES: &[(&str, &[&str])] = &[
    (
        "ahash",
        &[
            "src/streams/src/",
            "src/core/src/engine/imports/",
            "src/core/src/interest/",
            "src/core/src/permissions",
        ],
    ),
    (
        "aws_lc_rs",
        &[
            "src/access/src/auth/",
            "src/config/src/digest.rs",
            "src/encryption/src/",
            "src/access/src/tls/",
            "src/access/src/websocket/upgrade.rs",
            "perf/src/wire/tls/",
        ],
    ),
    ("bcrypt", &["src/access/src/auth/new_password.rs"]),
    ("blowfish", &["src/access/src/auth/"]),
    ("clap", &["perf/src/args", "src/config/src/reference/"]),
    ("crypto_box", &["src/access/src/auth/xkey.rs"]),
    ("corosensei", &["tests/sim/src/"]),
    (
        "crossbeam_channel",
        &[
            "shards/src/",
            "src/jetstream/",
            "src/host/src/logging/",
            "src/monitor/",
            "src/run/",
            "src/edge/src/shard/",
            "src/system/",
        ],
    ),
    (
        "data_encoding",
        &[
            "src/core/src/mqtt/headers.rs",
            "src/core/src/proto/gateway.rs",
            "src/encryption/src/go_files.rs",
            "src/streams/src/",
            "src/access/src/websocket/upgrade.rs",
            "src/access/src/auth/",
            "src/access/src/http/",
        ],
    ),
    ("env_logger", &["src/host/src/logging/"]),
    (
        "flate2",
        &[
            "src/streams/src/format/deflate.rs",
            "src/access/src/websocket/deflate.rs",
            "perf/src/wire/websocket.rs",
        ],
    ),
    ("getrandom", &["src/host/src/random.rs"]),
    ("glommio", &["shards/src/driver/executor.rs"]),
    (
        "hashbrown",
        &[
            "src/streams/src/",
            "src/core/src/interest/",
            "src/core/src/permissions",
        ],
    ),
    ("hdrhistogram", &["perf/src/loads/", "perf/src/report.rs"]),
    ("httparse", &["src/access/src/http/"]),
    ("indicatif", &["perf/src/progress.rs"]),
    (
        "io_uring",
        &["shards/src/driver/kernel_ring.rs", "shards/src/probe.rs"],
    ),
    ("libc", &["shards/src/"]),
    ("memchr", &["src/streams/src/", "src/core/src/"]),
    ("rustls", &["src/access/src/tls/", "perf/src/wire/tls/"]),
    ("rustls_native_certs", &["src/access/src/tls/"]),
    ("signal_hook", &["src/run/signals.rs"]),
    ("socket2", &["src/edge/src/listen/", "src/run/"]),
    ("tiny_http", &["src/access/src/http/"]),
    ("x509_parser", &["src/access/src/tls/"]),
];

/// Returns the folder of the package that a source file belongs to.
fn package_of(path: &str) -> Option<&'static str> {
    let folders = PACKAGES.iter().map(|(folder, _)| *folder);
    folders
        .filter(|folder| path.starts_with(folder))
        .max_by_key(|folder| folder.len())
}

/// Returns a source file's module path, outermost module first. The path is empty for `lib.rs` and
/// `main.rs`.
pub(super) fn module_path(path: &str, folder: &str) -> Vec<String> {
    let inside = Path::new(path.strip_prefix(folder).unwrap_or(path)).with_extension("");
    let names = inside
        .iter()
        .map(|name| name.to_string_lossy().into_owned());
    let roots = ["lib", "main", "mod"];
    names
        .filter(|name| !roots.contains(&name.as_str()))
        .collect()
}

/// Expands a use tree such as `a::{b, c::d}` into `found`, prefixing each path with `start`.
/// Returns the remaining input.
fn read_path<'a>(code: &'a str, start: &[&'a str], found: &mut Vec<Vec<&'a str>>) -> &'a str {
    let code = code.trim_start();
    if let Some(mut rest) = code.strip_prefix('{') {
        loop {
            rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
            match rest.strip_prefix('}') {
                Some(rest) => return rest,
                None if rest.is_empty() => return rest,
                None => rest = read_path(rest, start, found),
            }
        }
    }
    let is_part = |c: char| c.is_alphanumeric() || c == '_' || c == '*';
    let end = code.find(|c| !is_part(c)).unwrap_or(code.len());
    let (name, rest) = code.split_at(end);
    let path = [start, &[name]].concat();
    if let Some(rest) = rest.strip_prefix("::") {
        return read_path(rest, &path, found);
    }
    found.push(path);
    // In a list, `a as b` stands for one path. Anything else that is not a name ends the path.
    rest.trim_start_matches(|c: char| c != ',' && c != '}' && c != ';' && c != '{')
}

/// Returns all paths in `code` whose first segment is `root`, such as `crate`.
fn paths_from<'a>(code: &'a str, root: &'a str) -> Vec<Vec<&'a str>> {
    let mut paths = Vec::new();
    for (at, _) in code.match_indices(&format!("{root}::")) {
        let before = code[..at].chars().next_back();
        let is_inside = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
        if !before.is_some_and(is_inside) {
            read_path(&code[at..], &[], &mut paths);
        }
    }
    paths
}

/// Returns everything that a module uses from its own crate, as paths from the crate root.
pub(super) fn imports(code: &str, module: &[String]) -> Vec<Vec<String>> {
    let mut imports = Vec::new();
    for path in [paths_from(code, "crate"), paths_from(code, "super")].concat() {
        let parents = path.iter().take_while(|name| **name == "super").count();
        let start = if parents == 0 {
            &[]
        } else {
            &module[..module.len().saturating_sub(parents)]
        };
        let names = path
            .iter()
            .filter(|name| !["crate", "super"].contains(name));
        let names = names.map(|name| (*name).to_owned());
        imports.push(start.iter().cloned().chain(names).collect());
    }
    imports
}

/// Returns a file's source code with comments and the test module removed.
pub(super) fn code_of(source: &TextFile) -> String {
    let lines: Vec<&str> = source.code().map(|(_, line)| line).collect();
    lines.join("\n")
}

/// Parses the module layers from a package's documentation, top layer first. The expected format is
/// `main > server > parser, log > text`.
fn layers(documentation: &TextFile) -> Vec<Vec<String>> {
    let lines = documentation.text.lines();
    let lines = lines.map_while(|line| line.strip_prefix("//!"));
    let is_layer_line = |line: &&str| line.contains(" > ") || line.ends_with(" >");
    let lines: Vec<&str> = lines
        .skip_while(|line| !is_layer_line(line))
        .take_while(|line| *line != " ```")
        .collect();
    assert!(!lines.is_empty(), "{}: no layers", documentation.path);
    let names = |layer: &str| {
        layer
            .split(',')
            .map(|name| name.trim().to_owned())
            .collect()
    };
    lines.concat().split('>').map(names).collect()
}

#[test]
fn modules_import_only_from_lower_layers() {
    let sources = sources();
    let mut findings = Vec::new();
    for (folder, documentation) in PACKAGES {
        let layers = layers(&TextFile::read(documentation.to_owned()));
        let level = |module: &str| {
            let is_in = |layer: &Vec<String>| layer.iter().any(|name| name == module);
            layers.iter().position(is_in)
        };
        for source in &sources {
            let path = source.path.as_str();
            let module = module_path(path, folder);
            let Some(top) = module.first() else { continue };
            let is_other = package_of(path) != Some(folder)
                || !source.is_product_code_in(folder)
                || ["bin", "models"].contains(&top.as_str());
            if is_other {
                continue;
            }
            let Some(own_level) = level(top) else {
                findings.push(format!(
                    "{documentation}: the layers do not contain `{top}`"
                ));
                continue;
            };
            for import in imports(&code_of(source), &module) {
                let Some(name) = import.first() else { continue };
                let is_upward = level(name).is_some_and(|other| other <= own_level);
                if is_upward && name != top {
                    findings.push(format!("{path}: `{name}` is not in a layer below `{top}`"));
                }
            }
        }
    }
    findings.sort();
    findings.dedup();
    assert_no_findings(&findings);
}

/// Finds import cycles by repeatedly removing folders that import none of the remaining ones. The
/// returned graph is empty if there is no cycle.
fn circle(mut arrows: BTreeMap<String, BTreeSet<String>>) -> BTreeMap<String, BTreeSet<String>> {
    loop {
        let folders: BTreeSet<String> = arrows.keys().cloned().collect();
        for targets in arrows.values_mut() {
            targets.retain(|target| folders.contains(target));
        }
        arrows.retain(|_, targets| !targets.is_empty());
        if arrows.len() == folders.len() {
            return arrows;
        }
    }
}

/// Folders in which the ban on import cycles also applies to individual files.
const FOLDERS_WITHOUT_CIRCLES: [&str; 11] = [
    "shards/src/",
    "src/config/src/",
    "src/core/src/client/",
    "src/core/src/engine/",
    "src/core/src/permissions/",
    "src/core/src/route/",
    "src/edge/src/listen/",
    "src/run/",
    "src/edge/src/shard/",
    "src/streams/src/",
    "src/access/src/websocket/",
];

#[test]
fn folders_do_not_import_each_other_in_a_circle() {
    let sources = sources();
    let mut findings = Vec::new();
    for (package, _) in PACKAGES {
        let own = |source: &&TextFile| {
            package_of(&source.path) == Some(package) && source.is_product_code_in(package)
        };
        let modules = |source: &TextFile| module_path(&source.path, package);
        let mut nodes: BTreeSet<Vec<String>> = sources
            .iter()
            .filter(own)
            .flat_map(|source| {
                let module = modules(source);
                (1..module.len()).map(move |length| module[..length].to_vec())
            })
            .collect();
        let without_circles = |source: &&TextFile| {
            let mut folders = FOLDERS_WITHOUT_CIRCLES.iter();
            folders.any(|folder| source.path.starts_with(folder))
        };
        nodes.extend(
            sources
                .iter()
                .filter(own)
                .filter(without_circles)
                .map(modules),
        );
        // Arrows between the folders and files of one parent folder.
        let mut arrows: BTreeMap<Vec<String>, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
        for source in sources.iter().filter(own) {
            let module = modules(source);
            for import in imports(&code_of(source), &module) {
                let common = module
                    .iter()
                    .zip(&import)
                    .take_while(|(a, b)| a == b)
                    .count();
                let (Some(from), Some(to)) = (module.get(..=common), import.get(..=common)) else {
                    continue;
                };
                if nodes.contains(from) && nodes.contains(to) {
                    let parent = arrows.entry(from[..common].to_vec()).or_default();
                    let targets = parent.entry(from[common].clone()).or_default();
                    targets.insert(to[common].clone());
                }
            }
        }
        for (parent, arrows) in arrows {
            for (folder, targets) in circle(arrows) {
                let parent = parent.join("/");
                findings.push(format!("{package}{parent}: {folder} imports {targets:?}"));
            }
        }
    }
    assert_no_findings(&findings);
}

/// A file imports its submodules, so a submodule that uses an item of that file closes a circle.
/// Such an item can also be a re-export, which hides from the test above where it comes from.
#[test]
fn configuration_files_use_no_item_of_a_parent_module() {
    let sources = sources();
    let files = sources
        .iter()
        .filter(|source| source.path.starts_with("src/config/src/"));
    let modules: BTreeSet<Vec<String>> = files
        .clone()
        .map(|source| module_path(&source.path, "src/config/src/"))
        .collect();
    let mut findings = Vec::new();
    // The reference is only compiled for tests.
    let files = files.filter(|source| !source.path.starts_with("src/config/src/reference"));
    for source in files.filter(|source| source.is_product_code_in("src/")) {
        let module = module_path(&source.path, "src/config/src/");
        for import in imports(&code_of(source), &module) {
            let mut prefixes = (0..=import.len()).rev().map(|length| &import[..length]);
            let owner = prefixes.find(|prefix| modules.contains(*prefix));
            if owner.is_some_and(|owner| owner != module && module.starts_with(owner)) {
                findings.push(format!("{}: uses {}", source.path, import.join("::")));
            }
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn packages_are_used_only_in_their_home() {
    let mut findings = Vec::new();
    for source in sources() {
        let Some(folder) = package_of(&source.path) else {
            continue;
        };
        if !source.is_product_code_in(folder) {
            continue;
        }
        let code = code_of(&source);
        for (package, homes) in HOMES {
            let is_used = !paths_from(&code, package).is_empty();
            if is_used && !homes.iter().any(|home| source.path.starts_with(home)) {
                let homes = homes.join(", ");
                findings.push(format!("{}: use `{package}` only in {homes}", source.path));
            }
        }
    }
    assert_no_findings(&findings);
}

/// Returns the line count of each function in a file, keyed by name. Assumes `rustfmt` formatting.
fn functions(source: &TextFile) -> BTreeMap<String, usize> {
    let lines: Vec<&str> = source.text.lines().collect();
    let mut functions = BTreeMap::new();
    for (start, line) in lines.iter().enumerate() {
        let code = line.trim_start();
        let modifiers = [
            "pub ",
            "pub(crate) ",
            "pub(super) ",
            "const ",
            "async ",
            "unsafe ",
        ];
        let signature = modifiers
            .iter()
            .fold(code, |rest, word| rest.trim_start_matches(word));
        let Some(signature) = signature.strip_prefix("fn ") else {
            continue;
        };
        let name = signature
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next();
        let end = format!("{}}}", &line[..line.len() - code.len()]);
        let length = lines[start..].iter().position(|line| *line == end);
        if let (Some(name), Some(length), false) = (name, length, line.ends_with([';', '}'])) {
            let longest: &mut usize = functions.entry(name.to_owned()).or_default();
            *longest = (length + 1).max(*longest);
        }
    }
    functions
}

#[test]
fn functions_have_at_most_70_lines() {
    let listed: BTreeSet<(String, String)> = LONG_FUNCTIONS
        .iter()
        .map(|(path, name)| ((*path).to_owned(), (*name).to_owned()))
        .collect();
    let mut long = BTreeSet::new();
    let mut findings = Vec::new();
    for source in sources() {
        for (name, lines) in functions(&source) {
            if lines <= FUNCTION_LINES_MAX {
                continue;
            }
            let function = (source.path.clone(), name);
            if !listed.contains(&function) {
                let (path, name) = &function;
                findings.push(format!("{path}: `{name}` has {lines} lines, divide it"));
            }
            long.insert(function);
        }
    }
    for (path, name) in listed.difference(&long) {
        findings.push(format!(
            "{path}: `{name}` is short now, remove it from the list"
        ));
    }
    assert_no_findings(&findings);
}

#[test]
fn imported_paths_are_found() {
    let code =
        "use crate::{a::{x as z, y}, b};\nsuper::super::f(super::g); mycrate::e; a::super::h";
    let module = ["m", "n", "o"].map(str::to_owned);
    let imports = imports(code, &module);
    let imports: Vec<String> = imports.iter().map(|path| path.join("::")).collect();
    assert_eq!(imports, ["a::x", "a::y", "b", "m::f", "m::n::g"]);
}

#[test]
fn paths_of_files_name_modules() {
    assert_eq!(module_path("src/a/b.rs", "src/"), ["a", "b"]);
    assert_eq!(module_path("src/a/mod.rs", "src/"), ["a"]);
    assert!(module_path("src/lib.rs", "src/").is_empty());
}
