//! JSON output in the format of Go's encoder.
//!
//! The text is indented by two spaces. `<`, `>` and `&` are escaped, and whole floating-point
//! numbers have no fraction.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, PrettyFormatter};

/// Encodes `value` as indented JSON without a newline at the end.
///
/// # Errors
///
/// Returns an error if `value` cannot be represented in JSON. No monitoring page contains such a
/// value.
pub(super) fn pretty(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(1024);
    let formatter = GoFormatter(PrettyFormatter::with_indent(b"  "));
    value.serialize(&mut Serializer::with_formatter(&mut out, formatter))?;
    Ok(out)
}

/// Like [`pretty`], on one line and without blanks.
pub(super) fn compact(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let (mut out, formatter) = (Vec::with_capacity(1024), GoFormatter(CompactFormatter));
    value.serialize(&mut Serializer::with_formatter(&mut out, formatter))?;
    Ok(out)
}

/// Writes numbers and strings as Go does, and leaves the layout to `F`.
struct GoFormatter<F>(F);

impl<F: Formatter> Formatter for GoFormatter<F> {
    fn write_f64<W: ?Sized + Write>(&mut self, out: &mut W, value: f64) -> io::Result<()> {
        let size = value.abs();
        if size != 0.0 && !(1e-6..1e21).contains(&size) {
            let text = format!("{value:e}");
            let text = if size < 1.0 {
                text
            } else {
                text.replacen('e', "e+", 1)
            };
            return out.write_all(text.as_bytes());
        }
        write!(out, "{value}")
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        let mut rest = fragment;
        while let Some(at) = rest.find(is_escaped_for_html) {
            let (plain, tail) = rest.split_at(at);
            out.write_all(plain.as_bytes())?;
            let mut chars = tail.chars();
            if let Some(c) = chars.next() {
                write!(out, "\\u{:04x}", u32::from(c))?;
            }
            rest = chars.as_str();
        }
        out.write_all(rest.as_bytes())
    }

    fn write_char_escape<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        match escape {
            CharEscape::Backspace => out.write_all(b"\\u0008"),
            CharEscape::FormFeed => out.write_all(b"\\u000c"),
            other => self.0.write_char_escape(out, other),
        }
    }

    fn begin_array<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0.begin_array(out)
    }

    fn end_array<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0.end_array(out)
    }

    fn begin_array_value<W: ?Sized + Write>(&mut self, out: &mut W, first: bool) -> io::Result<()> {
        self.0.begin_array_value(out, first)
    }

    fn end_array_value<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0.end_array_value(out)
    }

    fn begin_object<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0.begin_object(out)
    }

    fn end_object<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0.end_object(out)
    }

    fn begin_object_key<W: ?Sized + Write>(&mut self, out: &mut W, first: bool) -> io::Result<()> {
        self.0.begin_object_key(out, first)
    }

    fn begin_object_value<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0.begin_object_value(out)
    }

    fn end_object_value<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0.end_object_value(out)
    }
}

/// Returns whether Go's encoder escapes this character. The escapes make the output safe inside
/// HTML and JavaScript.
fn is_escaped_for_html(c: char) -> bool {
    matches!(c, '<' | '>' | '&' | '\u{2028}' | '\u{2029}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: &impl Serialize) -> String {
        String::from_utf8(pretty(value).unwrap()).unwrap()
    }

    #[test]
    fn floats_are_written_as_in_go() {
        let cases = [
            (0.0, "0"),
            (1.0, "1"),
            (100.0, "100"),
            (0.5, "0.5"),
            (-2.25, "-2.25"),
            (1.0 / 3.0, "0.3333333333333333"),
            (12.3, "12.3"),
            (1e-6, "0.000001"),
            (1e-7, "1e-7"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
        ];
        for (value, want) in cases {
            assert_eq!(text(&value), want);
        }
    }

    #[test]
    fn strings_are_escaped_for_html_and_no_more() {
        assert_eq!(
            text(&"my <client> & é µ"),
            r#""my \u003cclient\u003e \u0026 é µ""#
        );
        assert_eq!(
            text(&"\u{8}\u{c}\r\n\t\u{1}\"\\\u{2028}/"),
            r#""\u0008\u000c\r\n\t\u0001\"\\\u2028/""#
        );
    }

    #[test]
    fn layout() {
        #[derive(Serialize)]
        struct Empty {}
        #[derive(Serialize)]
        struct Page {
            a: Empty,
            b: Vec<u8>,
            c: Vec<u8>,
        }
        let page = Page {
            a: Empty {},
            b: Vec::new(),
            c: vec![1, 2],
        };
        assert_eq!(
            text(&page),
            "{\n  \"a\": {},\n  \"b\": [],\n  \"c\": [\n    1,\n    2\n  ]\n}"
        );
    }
}
