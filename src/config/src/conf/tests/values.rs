//! Tests of strings, numbers, dates and addresses.

use super::*;

#[test]
fn strings() {
    check(&[
        ("foo = 'a\\nb'", r#"{"foo":"a\\nb"}"#),
        ("foo = 'a\nb'", r#"{"foo":"a\nb"}"#),
        (
            r#"foo = "a\nb\t\"q\" \\ \x41""#,
            r#"{"foo":"a\nb\t\"q\" \\ A"}"#,
        ),
        (r#"foo = "\xc3\xa9\r""#, r#"{"foo":"é\r"}"#),
        (r"foo = a\tb", r#"{"foo":"a\tb"}"#),
        ("a = b'", r#"{"a":"b"}"#),
        ("a (\nx\n)\n", r#"{"a":"\nx\n"}"#),
        ("a = (\n l1 ) x\n)\nb=1", r#"{"a":"\n l1 ) x\n","b":1}"#),
        ("a = (\nx\n)", r#"{"a":"\nx\n"}"#),
        ("a = (\r\nx\r\n)\r\nb=1", r#"{"a":"\r\nx\r\n","b":1}"#),
        ("m { a (\nx\n)\n}", r#"{"m":{"a":"\nx\n"}}"#),
        (
            "b = Yes\nc = OFF\nd = 'true'\ne = truee",
            r#"{"b":true,"c":false,"d":"true","e":"truee"}"#,
        ),
        (
            "a = on;b = no,c = true'\nd = tru\\x65",
            r#"{"a":true,"b":false,"c":"true","d":"true"}"#,
        ),
        (
            "a = x$X\nb = '$X'\nc = \"$X\"",
            r#"{"a":"x$X","b":"$X","c":"$X"}"#,
        ),
        ("ü = ß", r#"{"ü":"ß"}"#),
    ]);
    check_errors(&[
        (
            "foo = 'it''s'",
            "1:11: Expected a top-level value to end with a new line, comment or EOF, but got ''' instead.",
        ),
        (
            r#"foo = "a\qb""#,
            "1:10: Invalid escape character 'q'. Only the following escape characters are allowed: \
             \\xXX, \\t, \\n, \\r, \\\", \\\\.",
        ),
        (
            r#"foo = "\xZZ""#,
            "1:10: Expected two hexadecimal digits after '\\x', but got 'ZZ'",
        ),
        (
            "foo = a\\x4\n",
            "1:11: Expected two hexadecimal digits after '\\x', but hit end of line",
        ),
        (
            "üü = \"\\q\"",
            "1:8: Invalid escape character 'q'. Only the following escape characters are allowed: \\xXX, \\t, \\n, \\r, \\\", \\\\.",
        ),
        (r#"a = "\xff""#, "1:5: Text is not valid UTF-8."),
    ]);
}

#[test]
fn numbers_dates_and_addresses() {
    check(&[
        (
            "n = 1k\nm=1kb\no=1m\np=1MB\nq=1g\nr=1GB",
            r#"{"n":1000,"m":1024,"o":1000000,"p":1048576,"q":1000000000,"r":1073741824}"#,
        ),
        (
            "n = -1k\no = -5.5\na = 00012",
            r#"{"n":-1000,"o":-5.5,"a":12}"#,
        ),
        ("n = -9223372036854775808", r#"{"n":-9223372036854775808}"#),
        ("a = +5", r#"{"a":"+5"}"#),
        // These values are strings as in nats-server 2.x. gnatsd 1.2.0 rejects them.
        (
            "n = 1t\no = 2s\np = 0x10\nq = 1.5k\nr = 1e5\ns = 1kbb\nt = 1.5h\nu=-5s",
            r#"{"n":"1t","o":"2s","p":"0x10","q":"1.5k","r":"1e5","s":"1kbb","t":"1.5h","u":"-5s"}"#,
        ),
        (
            "ip = 127.0.0.1:abc\nn = 5:6",
            r#"{"ip":"127.0.0.1:abc","n":"5:6"}"#,
        ),
        (
            "a = 127.0.0.1:4222\nb = 1.2.3\nc = localhost:4222\nd = :4222\ne = 10.1\nf = 0.0.0.0:-1",
            r#"{"a":"127.0.0.1:4222","b":"1.2.3","c":"localhost:4222","d":":4222","e":10.1,"f":"0.0.0.0:-1"}"#,
        ),
        ("d = 2016-05-04T18:53:41Z", r#"{"d":2016-05-04T18:53:41Z}"#),
        (
            "d = 2000-02-29T00:00:00Z#c",
            r#"{"d":2000-02-29T00:00:00Z}"#,
        ),
        ("m {a=1}\nn {a=1.5}", r#"{"m":{"a":1},"n":{"a":1.5}}"#),
    ]);
}

/// Unquoted values such as `3#4` are parsed as strings only for keys that expect a string.
#[test]
fn texts_that_start_like_numbers() {
    for word in [
        "3#4", "77#Kq", "3//4", "1.2#x", "1.2.3//x", "5.x", "-x", ".5", "2016-05",
    ] {
        let text = format!("m {{ text: {word} }}\ntext = [{word}, {word}] # x");
        let tree = format!(r#"{{"m":{{"text":"{word}"}},"text":["{word}","{word}"]}}"#);
        check(&[(&text, &tree)]);
    }
    check(&[
        ("text = 3 #4", r#"{"text":3}"#),
        ("text = 42, a = 4222#client port", r#"{"text":42,"a":4222}"#),
    ]);
    // Other keys remember the word, because a variable can be a password.
    for (text, written) in [
        ("a = 77#Kq # x", "77#Kq"),
        ("a = 3//4;5", "3//4"),
        ("a = 5k # x", "5k"),
        ("a = 007", "007"),
        ("v = 1.50#2\na = $v", "1.50#2"),
    ] {
        let map = parse(text).unwrap();
        let value = &map.entry("a").unwrap().value;
        assert_eq!(value.written.as_deref(), Some(written), "{text}");
        assert_eq!(value.is_variable, text.contains('$'), "{text}");
    }
}

#[test]
fn invalid_numbers() {
    check_errors(&[
        ("n = .5", "1:5: Floats must start with a digit"),
        ("n = -.5", "1:6: Floats must start with a digit, not '.'."),
        (
            "n = 5.x",
            "1:7: Floats must have a digit after the '.', but got 'x' instead.",
        ),
        (
            "n = 5.",
            "1:7: Floats must have a digit after the '.', but got 'EOF' instead.",
        ),
        ("n = -x", "1:6: Expected a digit but got 'x'."),
        (
            "n = 9223372036854775808",
            "1:5: Integer '9223372036854775808' is out of the range.",
        ),
        (
            "n = 9223372036854775807k",
            "1:5: Integer '9223372036854775807k' is out of the range.",
        ),
        (
            "n = 1'",
            "1:6: Expected a top-level value to end with a new line, comment or EOF, but got ''' instead.",
        ),
    ]);
    let digits = format!("n = {}.5", "9".repeat(400));
    assert!(matches!(
        parse(digits).unwrap_err().problem,
        Problem::FloatRange(_)
    ));
}

#[test]
fn invalid_dates() {
    check_errors(&[
        (
            "d = 2016-05-04",
            "1:15: Expected 'T' in ISO8601 datetime, but found 'EOF' instead.",
        ),
        (
            "d = 2016-05-04\n",
            "1:15: Expected 'T' in ISO8601 datetime, but found '\\n' instead.",
        ),
        (
            "d = 2016-0x",
            "1:11: Expected digit in ISO8601 datetime, but found 'x' instead.",
        ),
        (
            "d = 16-05-04",
            "1:5: All ISO8601 dates must be in full Zulu form.",
        ),
        (
            "d = 2016-13-04T18:53:41Z",
            "1:5: Expected Zulu formatted DateTime, but got '2016-13-04T18:53:41Z'.",
        ),
        (
            "d = 2015-02-29T00:00:00Z",
            "1:5: Expected Zulu formatted DateTime, but got '2015-02-29T00:00:00Z'.",
        ),
        (
            "d = 1900-02-29T00:00:00Z",
            "1:5: Expected Zulu formatted DateTime, but got '1900-02-29T00:00:00Z'.",
        ),
        (
            "d = 2016-05-04T24:00:00Z",
            "1:5: Expected Zulu formatted DateTime, but got '2016-05-04T24:00:00Z'.",
        ),
    ]);
}
