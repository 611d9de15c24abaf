//! Tests of variables, which refer to other keys or to the environment.

use super::*;

#[test]
fn variables() {
    check(&[
        (
            "index = 22\nnest { index = 11\n foo = $index }\nbar = $index",
            r#"{"index":22,"nest":{"index":11,"foo":11},"bar":22}"#,
        ),
        (
            "A = {x:1}\nb = [$A, $A]",
            r#"{"A":{"x":1},"b":[{"x":1},{"x":1}]}"#,
        ),
        (
            "x = 1\nm { a = [ { b = $x } ] }",
            r#"{"x":1,"m":{"a":[{"b":1}]}}"#,
        ),
        ("p: $2a$11$ooo", r#"{"p":"$2a$11$ooo"}"#),
        ("p: $2b$11$ooo", r#"{"p":"$2b$11$ooo"}"#),
        ("p: $2x$11$ooo", r#"{"p":"$2x$11$ooo"}"#),
        ("p: $2y$11$ooo", r#"{"p":"$2y$11$ooo"}"#),
        ("foo = 1\nfoo = $foo", r#"{"foo":1}"#),
    ]);
    check_errors(&[
        (
            "nest { index = 11 }\nbar = $index",
            "2:7: Variable reference for 'index' on line 2 can not be found.",
        ),
        (
            "INDEX = 22\nfoo = $index",
            "2:7: Variable reference for 'index' on line 2 can not be found.",
        ),
        (
            "p: $2c$11$ooo",
            "1:4: Variable reference for '2c$11$ooo' on line 1 can not be found.",
        ),
        (
            "foo = ${X}",
            "1:7: Variable reference for '{X' on line 1 can not be found.",
        ),
        (
            "foo = $",
            "1:7: Variable reference for '' on line 1 can not be found.",
        ),
        (
            "foo = $foo",
            "1:7: Variable reference for 'foo' on line 1 can not be found.",
        ),
        (
            "foo = $bar\nbar = 1",
            "1:7: Variable reference for 'bar' on line 1 can not be found.",
        ),
    ]);
    let map = parse("A = 1\nB = 2\nc = $A\nA = 3").unwrap();
    let used: Vec<_> = map
        .iter()
        .filter(|e| e.is_variable)
        .map(|e| &*e.key)
        .collect();
    assert_eq!(used, ["A"]);
    assert_eq!(
        map.entry("c").unwrap().value.position.to_string(),
        "t.conf:3:5"
    );
}

#[test]
fn variables_from_the_environment() {
    let variables = [
        ("INT", "22"),
        ("SUFFIX", "3k"),
        ("ARRAY", "[1,2]"),
        ("MAP", "{a:1}"),
        ("QUOTED", "\"a b\""),
        ("EMPTY", ""),
        ("CHAIN", "$INT"),
        ("TWO", "foo bar"),
        ("OPEN", "[1"),
        ("BROKEN", "$OPEN"),
        ("REST", "'a' b"),
        ("LINE", "22\n"),
        ("COMMA", "k7,Qz"),
        ("MARKS", "k7;}] #'\"\\q//"),
        ("DIGITS", "12;3"),
        ("YES", "yes"),
        ("SELF", "$SELF"),
        ("PING", "[$PONG]"),
        ("PONG", "$PING"),
        ("FILE", "{include x.conf\n}"),
    ];
    let parse = |text: &str| {
        parse_text(
            Path::new("t.conf"),
            text.as_bytes(),
            &mut fixture(&[("x.conf", "")], &variables),
        )
    };
    for (name, tree) in [
        ("INT", "22"),
        ("SUFFIX", "3000"),
        ("ARRAY", "[1,2]"),
        ("MAP", r#"{"a":1}"#),
        ("QUOTED", r#""a b""#),
        ("EMPTY", r#""""#),
        ("CHAIN", "22"),
        ("TWO", r#""foo bar""#),
        ("LINE", "22"),
        ("COMMA", r#""k7,Qz""#),
        ("MARKS", r#""k7;}] #'\"\\q//""#),
        ("DIGITS", r#""12;3""#),
        ("YES", "true"),
    ] {
        let map = parse(&format!("v = ${name}")).unwrap();
        assert_eq!(format_map(&map), format!(r#"{{"v":{tree}}}"#));
    }
    for name in ["OPEN", "BROKEN", "REST", "FILE"] {
        let expected = format!(
            "t.conf:1:5: The value of the environment variable '{name}' is not valid. Put text in quotes."
        );
        assert_eq!(
            parse(&format!("v = ${name}")).unwrap_err().to_string(),
            expected
        );
    }
    for name in ["SELF", "PING"] {
        let expected = format!("t.conf:1:5: variable reference cycle for '{name}'");
        assert_eq!(
            parse(&format!("v = ${name}")).unwrap_err().to_string(),
            expected
        );
    }
    assert_eq!(
        format_map(&parse("INT = 1\nv = $INT").unwrap()),
        r#"{"INT":1,"v":1}"#
    );
}
