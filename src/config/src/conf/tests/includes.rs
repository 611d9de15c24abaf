//! Tests of included files.

use super::*;

/// Paths and contents of the files used by the include tests.
const FILES: [(&str, &str); 15] = [
    (
        "etc/main.conf",
        "a = 1\nInclude ./sub/one.conf\nb = $one\nm { include 'two.conf' }",
    ),
    (
        "etc/./sub/one.conf",
        "a = 2; one = 1\ninclude \"two.conf\"; c = 3",
    ),
    ("etc/./sub/two.conf", "deep = true"),
    ("etc/two.conf", "t = 2 "),
    ("abs.conf", "include /etc/x,y.conf;"),
    ("/etc/x,y.conf", "x = 1"),
    ("scope.conf", "v = 1\ninclude needs.conf"),
    ("needs.conf", "w = $v"),
    ("bad.conf", "\n include inner.conf"),
    ("inner.conf", "x = 1 y"),
    ("self.conf", "include ./self.conf"),
    ("ping.conf", "include pong.conf"),
    ("pong.conf", "m { include ping.conf }"),
    ("gone.conf", "include nowhere.conf"),
    ("link.conf", "include d/link.conf"),
];

fn parse_included(name: &str) -> Result<Map, ConfError> {
    parse_file(Path::new(name), &mut fixture(&FILES, &[])).map_err(first)
}

#[test]
fn includes() {
    assert_eq!(
        format_map(&parse_included("etc/main.conf").unwrap()),
        r#"{"a":2,"one":1,"deep":true,"c":3,"b":1,"m":{"t":2}}"#
    );
    let map = parse_included("etc/main.conf").unwrap();
    assert_eq!(
        map.entry("deep").unwrap().value.position.to_string(),
        "etc/./sub/two.conf:1:8"
    );
    assert_eq!(
        format_map(&parse_included("abs.conf").unwrap()),
        r#"{"x":1}"#
    );
}

#[test]
fn an_included_file_without_keys_causes_a_warning() {
    let files = [
        ("a.conf", "a = 1\ninclude b.conf\nm { include 'c.conf' }"),
        ("b.conf", " # a = 2\n"),
        ("c.conf", ""),
    ];
    let mut fixture = fixture(&files, &[]);
    assert!(parse_file(Path::new("a.conf"), &mut fixture).is_ok());
    assert_eq!(
        fixture.warnings,
        [
            "a.conf:2:1: The included file 'b.conf' sets nothing.",
            "a.conf:3:5: The included file 'c.conf' sets nothing."
        ]
    );
}

#[test]
fn failed_includes() {
    for (name, error) in [
        (
            "nowhere.conf",
            "error opening config file: open nowhere.conf: no such file or directory",
        ),
        (
            "gone.conf",
            "gone.conf:1:1: Error parsing include file 'nowhere.conf', error opening config file: \
             open nowhere.conf: no such file or directory.",
        ),
        (
            "bad.conf",
            "bad.conf:2:2: Error parsing include file 'inner.conf', inner.conf:1:7: Expected a \
             top-level value to end with a new line, comment or EOF, but got 'y' instead..",
        ),
        (
            "scope.conf",
            "scope.conf:2:1: Error parsing include file 'needs.conf', needs.conf:1:5: Variable \
             reference for 'v' on line 1 can not be found..",
        ),
        (
            "self.conf",
            "self.conf:1:1: Error parsing include file './self.conf', the file includes itself.",
        ),
        (
            "ping.conf",
            "ping.conf:1:1: Error parsing include file 'pong.conf', pong.conf:1:5: Error parsing \
             include file 'ping.conf', the file includes itself..",
        ),
    ] {
        assert_eq!(parse_included(name).unwrap_err().to_string(), error);
    }
}

#[test]
fn include_without_a_name() {
    check_errors(&[
        (
            "include [",
            "1:9: Expected include value but found start of an array",
        ),
        (
            "include {",
            "1:9: Expected include value but found start of a map",
        ),
        (
            "include (",
            "1:9: Expected include value but found start of a block",
        ),
        (
            "include 5",
            "1:9: Expected include value but found start of a number",
        ),
        (
            "include \\",
            "1:9: Expected include value but found escape sequence",
        ),
        (
            "include \n",
            "1:9: Expected include value but found new line",
        ),
    ]);
}
