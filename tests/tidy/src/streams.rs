//! Rules for the crate of the streams, which imports alone cannot show.

use super::{TextFile, assert_no_findings, sources};

const FOLDER: &str = "src/streams/src/";

/// The file with the turn of a stream.
const TURN: &str = "src/streams/src/stream/mod.rs";

/// Most fields of `Stream`. Further state belongs into one of its parts.
const FIELDS_MAX: usize = 14;

fn files() -> impl Iterator<Item = TextFile> {
    sources()
        .into_iter()
        .filter(|it| it.path.starts_with(FOLDER))
}

#[test]
fn only_the_root_module_is_at_the_top() {
    let names = files().map(|file| file.path[FOLDER.len()..].to_owned());
    let top = Vec::from_iter(names.filter(|name| !name.contains('/')));
    assert_eq!(top, ["lib.rs"]);
}

#[test]
fn stream_has_one_file_and_few_fields() {
    let has_methods = |file: &TextFile| file.code().any(|(_, line)| line == "impl Stream {");
    let paths = Vec::from_iter(files().filter(has_methods).map(|file| file.path));
    assert_eq!(paths, [TURN]);
    let turn = TextFile::read(TURN.to_owned());
    let lines = turn.code().map(|(_, line)| line);
    let fields = lines
        .skip_while(|line| !line.ends_with("struct Stream {"))
        .take_while(|line| *line != "}")
        .filter(|line| line.ends_with(','));
    assert!((1..=FIELDS_MAX).contains(&fields.count()));
}

/// Returns whether a line binds or assigns the values of a tuple that it builds itself.
fn binds_several_values(line: &str) -> bool {
    let code = line.trim_start();
    let code = code.strip_prefix("let ").unwrap_or(code);
    let value = code.split_once(") =").map(|(_, value)| value.trim_start());
    code.starts_with(['(', ')'])
        && value.is_some_and(|it| it.starts_with('(') || it.starts_with("Default::default()"))
}

#[test]
fn each_statement_binds_one_value() {
    assert!(binds_several_values("let (a, mut b) = (1, 2);"));
    assert!(binds_several_values(
        "(self.a, self.b) = Default::default();"
    ));
    assert!(!binds_several_values(
        "let (head, tail) = text.split_at(1);"
    ));
    let mut findings = Vec::new();
    for file in files() {
        for (number, _) in file.lines().filter(|(_, line)| binds_several_values(line)) {
            findings.push(format!("{}:{number}: bind one value", file.path));
        }
    }
    assert_no_findings(&findings);
}
