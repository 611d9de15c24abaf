//! Tests of the configuration language. They cover the rules of gnatsd 1.2.0 and all deviations
//! from it.

mod includes;
mod limits;
mod properties;
mod values;
mod variables;

use std::collections::HashMap;
use std::fmt::Write as _;
use std::path::Path;

use super::*;

/// Files and environment variables that a test configuration can refer to.
#[derive(Default)]
struct Fixture {
    files: HashMap<&'static str, String>,
    variables: HashMap<&'static str, String>,
    warnings: Vec<String>,
}

impl Sources for Fixture {
    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        let name = path.to_str().unwrap();
        let text = self.files.get(name);
        let missing = || format!("open {name}: no such file or directory");
        text.map(|text| text.clone().into_bytes())
            .ok_or_else(missing)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    fn is_text(&self, key: &str) -> bool {
        key == "text"
    }

    fn warn(&mut self, warning: ConfError) {
        self.warnings.push(warning.to_string());
    }
}

fn fixture(files: &[(&'static str, &str)], variables: &[(&'static str, &str)]) -> Fixture {
    Fixture {
        files: files
            .iter()
            .map(|&(name, text)| (name, text.to_owned()))
            .collect(),
        variables: variables
            .iter()
            .map(|&(name, text)| (name, text.to_owned()))
            .collect(),
        warnings: Vec::new(),
    }
}

fn parse(text: impl AsRef<[u8]>) -> Result<Map, ConfError> {
    let result = parse_text(Path::new("t.conf"), text.as_ref(), &mut Fixture::default());
    result.map_err(first)
}

fn first(mut errors: ConfErrors) -> ConfError {
    errors.errors.swap_remove(0)
}

/// Formats a parsed configuration as JSON.
fn format_map(map: &Map) -> String {
    fn format_value(value: &Value, out: &mut String) {
        match value {
            Value::String(text) => write!(out, "{text:?}").unwrap(),
            Value::Integer(number) => write!(out, "{number}").unwrap(),
            Value::Float(number) => write!(out, "{number:?}").unwrap(),
            Value::Bool(value) => write!(out, "{value}").unwrap(),
            Value::Date(date) => write!(out, "{date}").unwrap(),
            Value::Array(values) => {
                out.push('[');
                for (index, item) in values.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    format_value(&item.value, out);
                }
                out.push(']');
            }
            Value::Map(map) => {
                out.push('{');
                for (index, entry) in map.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    write!(out, "{:?}:", entry.key).unwrap();
                    format_value(&entry.value.value, out);
                }
                out.push('}');
            }
        }
    }
    let mut out = String::new();
    format_value(&Value::Map(map.clone()), &mut out);
    out
}

fn check(table: &[(&str, &str)]) {
    for &(text, tree) in table {
        match parse(text) {
            Ok(map) => assert_eq!(format_map(&map), tree, "{text:?}"),
            Err(error) => panic!("{text:?}: {error}"),
        }
    }
}

fn check_errors(table: &[(&str, &str)]) {
    for &(text, error) in table {
        match parse(text) {
            Ok(map) => panic!("{text:?}: {}", format_map(&map)),
            Err(found) => assert_eq!(found.to_string(), format!("t.conf:{error}"), "{text:?}"),
        }
    }
}

#[test]
fn keys_separators_and_terminators() {
    check(&[
        ("", "{}"),
        (
            "foo='1'; bar=2.2; baz=true; boo=22",
            r#"{"foo":"1","bar":2.2,"baz":true,"boo":22}"#,
        ),
        ("foo = 2\nbar : 3\nbaz 4", r#"{"foo":2,"bar":3,"baz":4}"#),
        ("foo:bar,baz:qux", r#"{"foo":"bar","baz":"qux"}"#),
        (
            r#"{"a": 1, "b": [1,2,3], "c": {"d": null}}"#,
            r#"{"a":1,"b":[1,2,3],"c":{"d":"null"}}"#,
        ),
        ("{\n  \"a\": {\n \"b\": 1\n  }\n}\n", r#"{"a":{"b":1}}"#),
        (
            "foo = {bar=1, baz 2; q:3\n r 4}",
            r#"{"foo":{"bar":1,"baz":2,"q":3,"r":4}}"#,
        ),
        ("a\n\n{ b: 1 }", r#"{"a":{"b":1}}"#),
        ("foo\nbar", r#"{"foo":"bar"}"#),
        ("m { a =\n 1 }", r#"{"m":{"a":1}}"#),
        ("{ a = 1 } # end", r#"{"a":1}"#),
        ("a\t=\t1\r\nb = 2\r\n", r#"{"a":1,"b":2}"#),
        ("a=b=c", r#"{"a":"b=c"}"#),
        ("a = 1;; = 2", r#"{"a":1,";":2}"#),
        ("$x.y-z = 1", r#"{"$x.y-z":1}"#),
        ("'a b' = 1\n\"c:\\d\" = 2", r#"{"a b":1,"c:\\d":2}"#),
        ("m { 'a b' = 1; \"c\": 2 }", r#"{"m":{"a b":1,"c":2}}"#),
        // gnatsd 1.2.0 reads the brace as a part of the key.
        ("m{a=1}\nn{\n b{c 2}}", r#"{"m":{"a":1},"n":{"b":{"c":2}}}"#),
        ("\u{feff}a = 1", r#"{"a":1}"#),
    ]);
    check_errors(&[
        (
            "a = 5 b = 6",
            "1:7: Expected a top-level value to end with a new line, comment or EOF, but got 'b' instead.",
        ),
        (
            "a==b",
            "1:4: Expected a top-level value to end with a new line, comment or EOF, but got 'b' instead.",
        ),
        (
            "a : b : c",
            "1:7: Expected a top-level value to end with a new line, comment or EOF, but got ':' instead.",
        ),
        ("foo =\nbar=1", "1:6: Expected value but found new line"),
        ("a = 1\n\n  = 1", "3:3: Unexpected key separator '='"),
        (": 1", "1:1: Unexpected key separator ':'"),
        ("m { = 1 }", "1:5: Unexpected key separator '='."),
        ("a { b = , }", "1:9: Unexpected map value terminator \",\"."),
        (
            "a { b = }",
            "1:9: Expected a value but found the map terminator \"}\".",
        ),
        (
            "m { a = 1 b = 2 }",
            "1:11: Expected a map value terminator \",\" or a map terminator \"}\", but got 'b' instead.",
        ),
        ("/", "1:1: Unexpected EOF."),
    ]);
}

/// Truncated or corrupt files are rejected, since they may be missing security settings.
#[test]
fn incomplete_and_damaged_texts_are_refused() {
    let no_value = "The key has no value.";
    let include = "Expected include and a file name, as in: include \"file.conf\"";
    let control = "Unexpected control character";
    let damaged = "The file may be damaged.";
    check_errors(&[
        ("foo", &format!("1:1: {no_value}")),
        (
            "a = 1\nfoo # x\n",
            "2:7: Expected a top-level value to end with a new line, comment or EOF, but got 'x' instead.",
        ),
        ("foo =", &format!("1:1: {no_value}")),
        ("debug;", &format!("1:1: {no_value}")),
        ("<html>\n", &format!("1:1: {no_value}")),
        ("\"hello\"", &format!("1:1: {no_value}")),
        ("{\"a\": 1,", "1:9: Unexpected EOF processing map."),
        ("m{a=1}}", "1:7: Unexpected map terminator '}'."),
        ("a = 1 }", "1:7: Unexpected map terminator '}'."),
        ("}", "1:1: Unexpected map terminator '}'."),
        ("include", &format!("1:1: {include}")),
        ("include\n", &format!("1:1: {include}")),
        ("include: x", &format!("1:1: {include}")),
        ("{\"include\": \"x\"}", &format!("1:2: {include}")),
        ("a = 1\0b = 2", &format!("1:6: {control} U+0000. {damaged}")),
        ("a = 1\n# \0", &format!("2:3: {control} U+0000. {damaged}")),
        ("a = '\0'", &format!("1:6: {control} U+0000. {damaged}")),
        ("\0\0\0\0", &format!("1:1: {control} U+0000. {damaged}")),
        (
            "to\x01ken = 1",
            &format!("1:3: {control} U+0001. {damaged}"),
        ),
        ("a = x\x7fy", &format!("1:6: {control} U+007F. {damaged}")),
        ("a = 12\x0c3", &format!("1:7: {control} U+000C. {damaged}")),
    ]);
}

#[test]
fn invisible_characters_are_refused_outside_of_quotes() {
    for found in [
        '\u{ad}', '\u{200b}', '\u{200d}', '\u{202e}', '\u{2060}', '\u{feff}',
    ] {
        let error = format!("Unexpected invisible character U+{:04X}.", u32::from(found));
        check_errors(&[
            (&format!("to{found}ken = 1"), &format!("1:1: {error}")),
            (&format!("'to{found}ken' = 1"), &format!("1:1: {error}")),
            (
                &format!("a = 1\nb = sec{found}ret"),
                &format!("2:5: {error}"),
            ),
            (&format!("a = {found}x"), &format!("1:5: {error}")),
            (&format!("a = 42{found}"), &format!("1:5: {error}")),
            (&format!("m {{ a: [x{found}] }}"), &format!("1:9: {error}")),
        ]);
        let quoted = format!("a = 'x{found}' # {found}");
        assert!(parse(quoted).is_ok(), "{found:?}");
    }
    // Joiners belong to some words and emoji.
    for word in ["\u{646}\u{200c}\u{647}", "\u{1f468}\u{200d}\u{1f4bb}"] {
        assert!(parse(format!("a = {word}")).is_ok(), "{word:?}");
    }
}

#[test]
fn an_empty_value_at_top_level_causes_a_warning() {
    let mut fixture = Fixture::default();
    let text = b"a = ,b = 2\n{\"c\": }";
    let map = parse_text(Path::new("t.conf"), text, &mut fixture).unwrap();
    assert_eq!(format_map(&map), r#"{"a":"","b":2,"c":""}"#);
    let warning = |at: &str| format!("t.conf:{at}: The key has no value.");
    assert_eq!(fixture.warnings, [warning("1:1"), warning("2:2")]);
}

#[test]
fn the_parser_continues_after_some_errors() {
    let errors = |text: &str| {
        let errors = parse_text(
            Path::new("t.conf"),
            text.as_bytes(),
            &mut Fixture::default(),
        );
        errors.unwrap_err()
    };
    let found = errors("a = $x\n}\ndebug ;\nm { b: $a, c: [$y] }\nfoo");
    let expected = "t.conf:1:5: Variable reference for 'x' on line 1 can not be found.\n\
                    t.conf:2:1: Unexpected map terminator '}'.\n\
                    t.conf:3:1: The key has no value.\n\
                    t.conf:4:16: Variable reference for 'y' on line 4 can not be found.\n\
                    t.conf:5:1: The key has no value.";
    assert_eq!(found.to_string(), expected);
    assert!(found.map.is_none());
    let map = errors("a = $x\nb = [$y, 1]").map.unwrap();
    assert_eq!(format_map(&map), r#"{"a":"x","b":["y",1]}"#);
    assert!(errors(&"}".repeat(10_000)).errors.len() < 200);
}

#[test]
fn other_encodings_are_named() {
    let text = "\u{feff}a = 1";
    let wide = |size: usize, is_big: bool| -> Vec<u8> {
        let bytes = |c: char| {
            let bytes = u32::from(c).to_be_bytes();
            let mut unit = bytes[4 - size..].to_vec();
            if !is_big {
                unit.reverse();
            }
            unit
        };
        text.chars().flat_map(bytes).collect()
    };
    for (size, name) in [(2, "UTF-16"), (4, "UTF-32")] {
        for is_big in [false, true] {
            let text = wide(size, is_big);
            for text in [&text[..], &text[size..]] {
                assert_eq!(
                    parse(text).unwrap_err().to_string(),
                    format!("t.conf:1:1: The text is encoded in {name}. Save it as UTF-8."),
                    "{text:?}"
                );
            }
        }
    }
}

#[test]
fn all_white_space_separates() {
    let spaces = (0x80..=0xffff).filter_map(char::from_u32);
    let spaces: Vec<char> = spaces.filter(|c| c.is_whitespace()).collect();
    assert_eq!(spaces.len(), 19);
    for space in spaces {
        let text = "_a_:_1_\n_m_{_b_x_;_c_:_[_1_,_y_]_}_\n_\nq = '_'\nr = \"_\""
            .replace('_', &space.to_string());
        let tree = r#"{"a":1,"m":{"b":"x","c":[1,"y"]},"q":"_","r":"_"}"#;
        let map = parse(&text).unwrap_or_else(|error| panic!("{space:?}: {error}"));
        let expected = tree.replace("\"_\"", &format!("{:?}", space.to_string()));
        assert_eq!(format_map(&map), expected, "{space:?}");
    }
}

#[test]
fn comments() {
    check(&[
        (
            "# x\na = 1#c\n// y\nb = \"x\"#c\nc = x#c",
            r#"{"a":1,"b":"x","c":"x#c"}"#,
        ),
        ("a = //x", r#"{"a":"//x"}"#),
        ("foo = bar //baz", r#"{"foo":"bar"}"#),
        ("a = http://h", r#"{"a":"http://h"}"#),
        ("a = 1//c", r#"{"a":1}"#),
        ("a=#x", r##"{"a":"#x"}"##),
        (
            "a = [ # one\n 1 # two\n 2 // ]\n # end\n]",
            r#"{"a":[1,2]}"#,
        ),
        (
            "m { # one\n a = 1 # }\n // two\n b = 2 }",
            r#"{"m":{"a":1,"b":2}}"#,
        ),
    ]);
    // Comments are not decoded, so a file with Latin-1 comments can be loaded.
    assert_eq!(
        format_map(&parse(b"# \xfcber\na = 1").unwrap()),
        r#"{"a":1}"#
    );
    assert_eq!(
        parse(b"a = \xfc").unwrap_err().to_string(),
        "t.conf:1:5: Text is not valid UTF-8."
    );
}

#[test]
fn arrays() {
    check(&[
        ("a = [1\n2\n3]", r#"{"a":[1,2,3]}"#),
        ("a = [1,2,]", r#"{"a":[1,2]}"#),
        ("a = [1,2]", r#"{"a":[1,2]}"#),
        ("a = [2s,5abc]", r#"{"a":["2s","5abc"]}"#),
        ("a = []", r#"{"a":[]}"#),
        ("a = [[1,2],['x']]", r#"{"a":[[1,2],["x"]]}"#),
        (
            "a = [nats://h:1, nats://i:2]",
            r#"{"a":["nats://h:1","nats://i:2"]}"#,
        ),
        (
            "users = [ {u: a}\n {u: b}, {u: c} ]",
            r#"{"users":[{"u":"a"},{"u":"b"},{"u":"c"}]}"#,
        ),
    ]);
    let expected = "Expected an array value terminator \",\" or an array terminator \"]\", but got";
    check_errors(&[
        ("a = [1 2]", &format!("1:8: {expected} '2' instead.")),
        ("a = [5;6]", &format!("1:7: {expected} ';' instead.")),
        (
            "u = [ {u: a} {u: b} ]",
            &format!("1:14: {expected} '{{' instead."),
        ),
        ("a = [a b]", &format!("1:8: {expected} 'b' instead.")),
        ("a = [1,,2]", "1:8: Unexpected array value terminator ','."),
    ]);
}

#[test]
fn unterminated_input() {
    check_errors(&[
        ("a = 'x", "1:7: Unexpected EOF."),
        ("a = \"x", "1:7: Unexpected EOF."),
        ("a = \"x\\", "1:8: Unexpected EOF."),
        ("'a", "1:3: Unexpected EOF."),
        ("\"a", "1:3: Unexpected EOF."),
        ("m {", "1:4: Unexpected EOF processing map."),
        ("m { a = 1", "1:10: Unexpected EOF processing map."),
        ("m { a = ", "1:9: Unexpected EOF processing map."),
        ("m { a", "1:6: Unexpected EOF processing map key."),
        ("m { 'a", "1:7: Unexpected EOF processing quoted map key."),
        (
            "m { \"a",
            "1:7: Unexpected EOF processing double quoted map key.",
        ),
        ("a = (x)", "1:8: Unexpected EOF processing block."),
        ("a = (\nx\n ", "3:2: Unexpected EOF processing block."),
        ("a = [", "1:6: Unexpected EOF processing array."),
        ("a = [1,", "1:8: Unexpected EOF processing array."),
        ("a = [1", "1:7: Unexpected EOF processing array."),
        ("include 'x", "1:11: Unexpected EOF in quoted include"),
        (
            "include \"x",
            "1:11: Unexpected EOF in double quoted include",
        ),
        ("include ", "1:9: Unexpected EOF."),
    ]);
}

#[test]
fn last_duplicate_key_wins() {
    let map = parse("port = 1\nlisten = 2\nport = 3\nPort = 4").unwrap();
    assert_eq!(format_map(&map), r#"{"listen":2,"port":3,"Port":4}"#);
    assert_eq!(map.value("PORT").unwrap().value, Value::Integer(4));
    assert_eq!((map.len(), map.is_empty()), (3, false));
}

#[test]
fn replaced_entries_are_kept() {
    let iter_all = |map: &Map| -> Vec<String> {
        map.iter_all()
            .map(|entry| format!("{} {}", entry.key, entry.key_position))
            .collect()
    };
    let map = parse("a = 1\nb = 2\na = 3").unwrap();
    assert_eq!(
        iter_all(&map),
        ["a t.conf:1:1", "b t.conf:2:1", "a t.conf:3:1"]
    );
    let mut outer = parse("b = 4\nx = $b").unwrap();
    outer.merge(map);
    assert_eq!(iter_all(&outer).len(), 5);
    assert_eq!(format_map(&outer), r#"{"x":4,"b":2,"a":3}"#);
    assert!(outer.entry("b").unwrap().is_variable && !outer.entry("a").unwrap().is_variable);
}

#[test]
fn keys_and_values_have_positions() {
    let map = parse("a = 1\n  ßß { \"b\" : [1,\n x] }").unwrap();
    let entry = map.entry("ßß").unwrap();
    assert_eq!(entry.key_position.to_string(), "t.conf:2:3");
    assert_eq!(entry.value.position.to_string(), "t.conf:2:6");
    let Value::Map(inner) = &entry.value.value else {
        panic!()
    };
    let entry = inner.entry("b").unwrap();
    assert_eq!(entry.key_position.to_string(), "t.conf:2:8");
    let Value::Array(values) = &entry.value.value else {
        panic!()
    };
    assert_eq!(values[1].position.to_string(), "t.conf:3:2");
}

#[test]
fn errors_are_single_line() {
    check_errors(&[
        (
            "include \"a\n\x1bb\"",
            "1:1: Error parsing include file 'a\\n\\u{1b}b', error opening config file: open a\\n\\u{1b}b: no \
             such file or directory.",
        ),
        (
            "a = $\u{9b}[31m",
            "1:5: Unexpected control character U+009B. The file may be damaged.",
        ),
    ]);
    let error = parse_text(Path::new("a\nb"), b"=", &mut Fixture::default()).unwrap_err();
    assert_eq!(error.to_string(), "a\\nb:1:1: Unexpected key separator '='");
}
