//! Checks that the links of the Markdown pages lead somewhere, and that the code has the names and
//! log lines that they mention. `pages_name_only_existing_paths` checks their paths.

use std::collections::{HashMap, HashSet};
use std::path::{Component, Path};

use super::{TextFile, assert_no_findings, files_with_extension, has_word, paths_in, sources};

/// Folder that the package contains. The links of its pages must not leave it.
const PACKAGED_FOLDER: &str = "configs/";

/// Page with a table of log lines, each in the first cell of its row.
const LOG_PAGE: &str = "configs/manual/reference/log.md";

/// Names of other programs that the pages mention and that no code contains.
const FOREIGN_NAMES: [&str; 3] = ["CPUAffinity", "SystemCallErrorNumber", "runAsNonRoot"];

/// Returns the lines of a page that are outside of fenced blocks, with their numbers.
fn prose(page: &TextFile) -> impl Iterator<Item = (usize, &str)> {
    let mut is_block = false;
    page.lines().filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_block ^= is_fence;
        !is_block && !is_fence
    })
}

/// Returns the code spans that begin and end in `line`.
fn code_spans(line: &str) -> impl Iterator<Item = &str> {
    let is_balanced = line.matches('`').count().is_multiple_of(2);
    let spans = line.split('`').skip(1).step_by(2);
    spans.filter(move |_| is_balanced)
}

/// Returns the anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let is_kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
    let kept: String = text.chars().filter(is_kept).collect();
    kept.replace(' ', "-")
}

/// Link from a page to a file of the repository.
#[derive(Debug, PartialEq)]
struct Link {
    line: usize,
    /// Path of the target, relative to the root of the repository.
    path: String,
    /// Text after `#`, or an empty text.
    anchor: String,
}

fn links(page: &TextFile) -> Vec<Link> {
    let mut links = Vec::new();
    for (line, text) in prose(page) {
        let targets = text.split("](").skip(1);
        let targets = targets.filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains(':')) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let mut path = Path::new(&page.path).to_owned();
            if !file.is_empty() {
                path.pop();
            }
            for part in Path::new(file).components() {
                match part {
                    Component::ParentDir => drop(path.pop()),
                    part => path.push(part),
                }
            }
            let (path, anchor) = (path.display().to_string(), anchor.to_owned());
            links.push(Link { line, path, anchor });
        }
    }
    links
}

#[test]
fn links_lead_to_existing_headings() {
    let pages = files_with_extension("md");
    let mut findings = Vec::new();
    for page in &pages {
        for link in links(page).iter().filter(|link| !link.anchor.is_empty()) {
            let target = pages.iter().filter(|page| page.path == link.path);
            let mut lines = target.flat_map(prose);
            if !lines.any(|(_, line)| line.starts_with('#') && anchor(line) == link.anchor) {
                findings.push(format!("{}: no heading for {link:?}", page.path));
            }
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn every_page_is_reached_from_the_readme() {
    let pages = files_with_extension("md").into_iter();
    let mut unseen: HashMap<_, _> = pages.map(|page| (page.path.clone(), page)).collect();
    let mut next = vec!["README.md".to_owned()];
    while let Some(path) = next.pop() {
        let found = unseen.remove(&path);
        next.extend(found.iter().flat_map(links).map(|link| link.path));
    }
    assert_no_findings(&unseen.into_keys().collect::<Vec<_>>());
}

#[test]
fn architecture_names_each_crate() {
    let page = TextFile::read("ARCHITECTURE.md".to_owned());
    let mut findings = Vec::new();
    for manifest in files_with_extension("toml") {
        let package = manifest.text.split_once("[package]\nname = \"");
        let name = package.and_then(|(_, rest)| rest.split('"').next());
        let missing = name.filter(|name| !page.text.contains(&format!("`{name}`")));
        findings.extend(missing.map(str::to_owned));
    }
    assert_no_findings(&findings);
}

#[test]
fn links_of_the_manual_work_in_the_package() {
    let mut findings = Vec::new();
    for page in files_with_extension("md") {
        let is_outside = |link: &Link| !link.path.starts_with(PACKAGED_FOLDER);
        if page.path.starts_with(PACKAGED_FOLDER) {
            let outside = links(&page).into_iter().filter(is_outside);
            findings.extend(outside.map(|link| format!("{}: {link:?}", page.path)));
        }
    }
    assert_no_findings(&findings);
}

/// Splits a text into identifiers.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

/// Returns whether a word has the form `snake_case`, `UPPER_CASE` or `CamelCase`.
fn is_name(word: &str) -> bool {
    let capitals = word.matches(char::is_uppercase).count();
    let is_camel_case = capitals > 1 && word.contains(char::is_lowercase);
    let is_whole = word.starts_with(char::is_alphabetic) && !word.ends_with('_');
    is_whole && (word.contains('_') || is_camel_case)
}

/// Returns whether the definition of the type `owner`, or an `impl` block for it, has `member`.
fn has_member(source: &str, owner: &str, member: &str) -> bool {
    let mut is_inside = false;
    source.lines().any(|line| {
        if line.starts_with(['i', 'p', 's', 'e', 't', 'f', '}']) {
            let is_type = ["impl", "struct", "enum", "trait"].map(|word| has_word(line, word));
            is_inside = is_type.contains(&true) && has_word(line, owner) && !line.ends_with(';');
        }
        let is_item = line.starts_with("    ") && !line.starts_with("     ");
        let head = line.split(['/', '{', '=', '<']).next().unwrap_or(line);
        is_inside && is_item && has_word(head, member)
    })
}

#[test]
fn pages_mention_only_existing_names() {
    let is_code = |path: &String| {
        let extension = Path::new(path).extension().and_then(|e| e.to_str());
        let known = ["rs", "py", "js", "toml", "json", "yml", "conf", "service"];
        extension.is_some_and(|e| known.contains(&e))
            || path.starts_with("scripts/") && extension.is_none()
    };
    let paths = paths_in("")
        .into_iter()
        .filter(is_code)
        .filter(|path| crate::root().join(path).is_file());
    let code: Vec<TextFile> = paths.map(TextFile::read).collect();
    let texts = code.iter().flat_map(|file| [&file.path, &file.text]);
    let known: HashSet<&str> = texts.flat_map(|text| words(text)).collect();
    // `/metrics` composes its names from parts.
    let is_known = |word: &str| {
        let series = word.trim_end_matches("_total");
        let forms = [word, series, series.trim_start_matches("shard_")];
        forms.iter().any(|form| known.contains(form)) || FOREIGN_NAMES.contains(&word)
    };
    let mut findings = Vec::new();
    for page in files_with_extension("md") {
        for (number, line) in prose(&page) {
            let mut add = |name| findings.push(format!("{}:{number}: {name}", page.path));
            for span in code_spans(line) {
                let names = words(span).filter(|word| is_name(word) && !is_known(word));
                names.for_each(|name| add(name.to_owned()));
                for (at, _) in span.match_indices("::") {
                    let owner = words(&span[..at]).last().unwrap_or_default();
                    let member = words(&span[at + 2..]).next().unwrap_or_default();
                    let mut files = code.iter().filter(|file| file.text.contains(owner));
                    if owner.starts_with(char::is_uppercase)
                        && !files.any(|file| has_member(&file.text, owner, member))
                    {
                        add(format!("{owner}::{member}"));
                    }
                }
            }
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn the_server_has_the_log_lines_of_the_manual() {
    let mut code = sources();
    code.retain(|file| file.is_product_code_in("src/") || file.is_product_code_in("shards/src/"));
    let page = TextFile::read(LOG_PAGE.to_owned());
    let cells = prose(&page).filter_map(|(_, line)| line.strip_prefix("| ")?.split(" | ").next());
    let texts: Vec<&str> = cells.flat_map(code_spans).collect();
    assert!(texts.len() > 20, "{texts:?}");
    let lines: Vec<_> = code.iter().flat_map(TextFile::code).collect();
    let is_missing = |text: &&str| !lines.iter().any(|(_, line)| line.contains(text));
    let missing = texts.into_iter().filter(is_missing).map(str::to_owned);
    assert_no_findings(&missing.collect::<Vec<_>>());
}

#[test]
fn links_are_resolved_from_their_page() {
    let page = TextFile {
        path: "a/b/c.md".to_owned(),
        text: "[x](../d.md#e) [y](#f) [z](https://example.com)\n```\n[no](g.md)\n```\n".to_owned(),
    };
    let found = links(&page);
    let found: Vec<_> = found.iter().map(|l| (&*l.path, &*l.anchor)).collect();
    assert_eq!(found, [("a/d.md", "e"), ("a/b/c.md", "f")]);
    assert_eq!(anchor("## Is `/varz` up-to-date?"), "is-varz-up-to-date");
}

#[test]
fn a_member_of_another_type_is_not_found() {
    let source = "impl Engine {\n    fn turn() {\n        read();\n    }\n}\n\
                  impl Connections {\n    fn read() {}\n}\n";
    assert!(has_member(source, "Engine", "turn"));
    assert!(has_member(source, "Connections", "read"));
    assert!(!has_member(source, "Engine", "read"));
}
