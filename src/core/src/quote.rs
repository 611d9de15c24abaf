//! Formatting of text from clients for error messages and log lines.

use std::fmt::{self, Write};

/// Displays bytes as a quoted string in Go syntax (`%q`). Quotes, backslashes, control characters
/// and invalid UTF-8 are escaped.
pub struct Quoted<'a>(
    /// The bytes to display.
    pub &'a [u8],
);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for chunk in self.0.utf8_chunks() {
            for c in chunk.valid().chars() {
                match c {
                    '"' => f.write_str("\\\"")?,
                    '\\' => f.write_str("\\\\")?,
                    '\u{7}' => f.write_str("\\a")?,
                    '\u{8}' => f.write_str("\\b")?,
                    '\u{c}' => f.write_str("\\f")?,
                    '\n' => f.write_str("\\n")?,
                    '\r' => f.write_str("\\r")?,
                    '\t' => f.write_str("\\t")?,
                    '\u{b}' => f.write_str("\\v")?,
                    c if (c as u32) < 0x20 || c == '\u{7f}' => write!(f, "\\x{:02x}", c as u32)?,
                    c if !is_printable(c) => write_unicode_escape(f, c)?,
                    c => f.write_char(c)?,
                }
            }
            for b in chunk.invalid() {
                write!(f, "\\x{b:02x}")?;
            }
        }
        f.write_char('"')
    }
}

/// Displays bytes as text, escaping unprintable characters and invalid UTF-8 to prevent log and
/// terminal injection.
pub struct Printable<'a>(
    /// The bytes to display.
    pub &'a [u8],
);

impl fmt::Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            for c in chunk.valid().chars() {
                if is_printable(c) {
                    f.write_char(c)?
                } else {
                    write!(f, "{}", c.escape_default())?
                }
            }
            for b in chunk.invalid() {
                write!(f, "\\x{b:02x}")?;
            }
        }
        Ok(())
    }
}

/// Returns whether `c` is printable as defined by Go: a letter, mark, number, punctuation
/// character, symbol or ASCII space.
///
/// Anything else could hide or reorder text. This includes control, invisible and private-use
/// characters and all other whitespace.
fn is_printable(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    // The standard library escapes the same characters in debug output. It also escapes a mark at
    // the start of a text, so another character comes before it.
    let mut text = [b'a'; 5];
    let length = c.encode_utf8(&mut text[1..]).len();
    let text = str::from_utf8(&text[..=length]).unwrap_or_default();
    text.escape_debug().count() == 2
}

fn write_unicode_escape(f: &mut fmt::Formatter<'_>, c: char) -> fmt::Result {
    let code = c as u32;
    if code <= 0xffff {
        write!(f, "\\u{code:04x}")
    } else {
        write!(f, "\\U{code:08x}")
    }
}

/// Writer that escapes control characters, so that an error message stays on one line and cannot
/// inject terminal escape sequences.
pub struct OneLine<'a, 'f>(
    /// The formatter that gets the escaped text.
    pub &'a mut fmt::Formatter<'f>,
);

impl Write for OneLine<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            if c.is_control() {
                write!(self.0, "{}", c.escape_default())?;
            } else {
                self.0.write_char(c)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_escaped() {
        // Go prints these characters with `%q`.
        for shown in "aé \u{3b1}\u{4e2d}\u{1f600}e\u{301}\u{fe0f}\u{ac00}€½¿\u{fffd}".chars() {
            assert!(is_printable(shown), "{shown:?}");
        }
        // Spaces, soft hyphen, zero width, direction of the text, tags, private use, not assigned.
        for (hidden, quoted) in [
            ('\u{a0}', "\\u00a0"),
            ('\u{2003}', "\\u2003"),
            ('\u{3000}', "\\u3000"),
            ('\u{ad}', "\\u00ad"),
            ('\u{200b}', "\\u200b"),
            ('\u{feff}', "\\ufeff"),
            ('\u{202e}', "\\u202e"),
            ('\u{2066}', "\\u2066"),
            ('\u{2028}', "\\u2028"),
            ('\u{e000}', "\\ue000"),
            ('\u{378}', "\\u0378"),
            ('\u{e0041}', "\\U000e0041"),
            ('\u{10fffd}', "\\U0010fffd"),
        ] {
            let text = format!("a{hidden}");
            assert_eq!(
                Quoted(text.as_bytes()).to_string(),
                format!("\"a{quoted}\"")
            );
            let escaped = format!("a{}", hidden.escape_unicode());
            assert_eq!(Printable(text.as_bytes()).to_string(), escaped);
        }
    }

    #[test]
    fn quotes_like_go() {
        let cases: &[(&[u8], &str)] = &[
            (b"foo", r#""foo""#),
            (b"a\"b\\c", r#""a\"b\\c""#),
            (b"\x01\r\n\t", r#""\x01\r\n\t""#),
            (b"\xff\xc3", r#""\xff\xc3""#),
            ("é\u{85}\u{a0}".as_bytes(), r#""é\u0085\u00a0""#),
            (b"", r#""""#),
        ];
        for (input, want) in cases {
            assert_eq!(Quoted(input).to_string(), *want);
        }
    }
}
