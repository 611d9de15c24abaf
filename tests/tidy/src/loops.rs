//! Checks that every loop in the engine and the interest table accounts for its work.
//!
//! Clients control the size of most collections there, so an uncharged loop lets one client block a
//! shard. A function with a loop must use a meter or the work budget. Otherwise its documentation
//! must state what limits the loop, in a section named `Cost`.

use super::{TextFile, assert_no_findings, has_word, sources, without_comment};

/// Folders whose code handles client data inside a shard's event loop.
const FOLDERS: [&str; 2] = ["src/core/src/engine/", "src/core/src/interest/"];

/// Files that are only compiled for the simulator.
const SIMULATOR_FILES: [&str; 1] = ["engine/report/held.rs"];

/// Methods that visit all items of a collection.
const LOOP_METHODS: [&str; 14] = [
    ".all(|",
    ".any(",
    ".collect",
    ".find(|",
    ".fold(",
    ".for_each(",
    ".max_by",
    ".min_by",
    ".nth(",
    ".position(",
    ".retain(",
    ".sort",
    ".sum(",
    ".sum:",
];

/// Code snippets that identify a short loop: one over shards, cross-shard queues or a fixed number
/// of items.
const SHORT_LOOPS: [&str; 7] = [
    "|&shard|",
    "for shard in",
    "for lane in",
    " in [",
    " in 0..2 ",
    "others.",
    "(0..shards)",
];

/// Identifiers indicating that a function charges its work to a budget.
const METER_WORDS: [&str; 4] = ["meter", "quota", "charge_interest", "work_max"];

/// Functions exempt from the loop check because a running shard never calls them: constructors and
/// test-only statistics.
const UNCHECKED_FUNCTIONS: [&str; 4] = ["new", "check_entry", "bytes", "check_invariants"];

fn is_loop(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    // A label can precede the keyword.
    let first = words.iter().find(|word| !word.starts_with('\''));
    let has_keyword = matches!(first, Some(&("for" | "while"))) || words.ends_with(&["loop", "{"]);
    let is_loop = has_keyword || LOOP_METHODS.iter().any(|method| line.contains(method));
    is_loop && !SHORT_LOOPS.iter().any(|part| line.contains(part))
}

/// Returns the names of functions that loop without charging the work to a budget.
fn unmetered_functions(source: &TextFile) -> Vec<&str> {
    let lines: Vec<&str> = source
        .text
        .lines()
        .take(source.test_module_start())
        .collect();
    let mut found = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let Some((_, signature)) = without_comment(line).split_once("fn ") else {
            continue;
        };
        let name = signature.split(['(', '<']).next().unwrap_or_default();
        if line.ends_with([';', '}']) || UNCHECKED_FUNCTIONS.contains(&name) {
            continue;
        }
        let end = format!("{}}}", &line[..line.len() - line.trim_start().len()]);
        let body = lines[start..].iter().take_while(|line| **line != end);
        let mut body = body.map(|line| without_comment(line));
        let above = lines[..start].iter().rev().map(|line| line.trim_start());
        let mut docs = above.take_while(|line| line.starts_with(['/', '#']));
        if body.clone().any(is_loop)
            && !body.any(|line| METER_WORDS.iter().any(|word| has_word(line, word)))
            && !docs.any(|line| line == "/// # Cost")
        {
            found.push(name);
        }
    }
    found
}

#[test]
fn loops_are_charged_or_state_their_limit() {
    let mut findings = Vec::new();
    for source in sources() {
        let path = &source.path;
        if FOLDERS
            .iter()
            .any(|folder| source.is_product_code_in(folder))
            && !SIMULATOR_FILES.iter().any(|name| path.ends_with(name))
        {
            for name in unmetered_functions(&source) {
                findings.push(format!(
                    "{path}: charge the loop in `{name}`, or state its `# Cost`"
                ));
            }
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn loops_without_a_meter_are_found() {
    let functions = [
        "fn free() {\n for sub in subs {} // no meter\n}",
        "fn hidden() {\n subs.iter().any(is_it)\n}",
        "fn charged() {\n for sub in subs { meter.charge(1) }\n}",
        "/// # Cost\n#[inline]\nfn limited() {\n while more() {}\n}",
        "fn short() {\n for shard in shards {}\n}",
    ];
    let (path, text) = (String::new(), functions.join("\n"));
    assert_eq!(
        unmetered_functions(&TextFile { path, text }),
        ["free", "hidden"]
    );
}
