//! Lexer of the configuration language. It reads keys, scalar values and include paths, and tracks
//! their positions.
//!
//! The grammar is in `parser.rs`. Numbers and dates are read in `number.rs`.
//!
//! The lexer works on bytes because all special characters of the language are ASCII. Other white
//! space, such as the no-break space, is read as one space outside of quotes. Only keys and values
//! must be valid UTF-8. Comments may have any encoding that needs no NUL bytes.

use std::sync::Arc;

use gnatsd_core::position::Position;

use super::error::{ConfError, Construct, FoundChar, Problem};
use super::value::Value;

/// UTF-8 byte order mark, skipped at the start of a file. gnatsd 1.2.0 instead treats it as part of
/// the first key and so fails to recognize that key.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Lexer for a single configuration file.
pub(super) struct Lexer<'a> {
    text: &'a [u8],
    file: Arc<str>,
    mark: Mark,
}

/// Saved input position that the lexer can rewind to.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    at: usize,
    line: u32,
    /// Current column. Tracked incrementally, because scanning back to the start of the line each
    /// time would take quadratic time.
    column: u32,
}

/// Key in a configuration file.
pub(super) struct Key {
    pub(super) text: String,
    pub(super) position: Position,
    /// Whether the key is unquoted. Only an unquoted `include` acts as a keyword.
    pub(super) is_bare: bool,
}

/// Configuration value that is neither a map nor an array.
pub(super) enum Scalar {
    Value(Value),
    /// A variable reference. Holds the name without the leading `$`.
    Variable(String),
}

pub(super) fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

pub(super) fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

fn is_space(byte: u8) -> bool {
    is_blank(byte) || is_line_end(byte) || matches!(byte, 0x0b | 0x0c)
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b'=' | b':')
}

/// Returns whether `byte` terminates an unquoted word. Single quotes also do, but are handled
/// separately because the lexer consumes them.
fn ends_bare_word(byte: u8) -> bool {
    is_blank(byte) || is_line_end(byte) || matches!(byte, b',' | b';' | b']' | b'}')
}

impl<'a> Lexer<'a> {
    pub(super) fn new(file: Arc<str>, text: &'a [u8]) -> Self {
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
        Lexer {
            text,
            file,
            mark: Mark {
                at: 0,
                line: 1,
                column: 1,
            },
        }
    }

    /// Rejects input that is UTF-16 or UTF-32, or that contains a NUL byte.
    ///
    /// Such a file is either corrupt or not a configuration file, and parsing it could drop
    /// settings.
    pub(super) fn check_encoding(&mut self) -> Result<(), ConfError> {
        let encoding = match self.text {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("UTF-32"),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("UTF-16"),
            [1..=255, 0, 0, 0, ..] | [0, 0, 0, 1..=255, ..] => Some("UTF-32"),
            [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..] => Some("UTF-16"),
            _ => None,
        };
        if let Some(encoding) = encoding {
            return Err(self.error(Problem::Encoding(encoding)));
        }
        if self.text.contains(&0) {
            while self.eat(|byte| byte != 0).is_some() {}
            return Err(self.error(Problem::ControlCharacter('\0')));
        }
        Ok(())
    }

    pub(super) fn position(&self) -> Position {
        Position {
            file: self.file.clone(),
            line: self.mark.line,
            column: self.mark.column,
        }
    }

    pub(super) fn error(&self, problem: Problem) -> ConfError {
        problem.at(self.position())
    }

    pub(super) fn mark(&self) -> Mark {
        self.mark
    }

    pub(super) fn go_back(&mut self, mark: Mark) {
        self.mark = mark;
    }

    /// Returns the next byte without consuming it. Multi-byte whitespace is reported as an ASCII
    /// space.
    pub(super) fn peek(&self) -> Option<u8> {
        match self.wide_space() {
            0 => self.peek_past(0),
            _ => Some(b' '),
        }
    }

    /// Returns the byte length of the next character if it is non-ASCII whitespace (as defined by
    /// Go's `unicode.IsSpace`), or 0 otherwise.
    fn wide_space(&self) -> usize {
        match &self.text[self.mark.at..] {
            [0xc2, 0x85 | 0xa0, ..] => 2,
            [0xe1, 0x9a, 0x80, ..]
            | [0xe2, 0x80, 0x80..=0x8a | 0xa8 | 0xa9 | 0xaf, ..]
            | [0xe2, 0x81, 0x9f, ..]
            | [0xe3, 0x80, 0x80, ..] => 3,
            _ => 0,
        }
    }

    fn peek_past(&self, bytes: usize) -> Option<u8> {
        self.text.get(self.mark.at + bytes).copied()
    }

    /// Returns the next input character, for use in error messages.
    pub(super) fn found(&self) -> FoundChar {
        let rest = &self.text[self.mark.at..];
        let head = String::from_utf8_lossy(&rest[..rest.len().min(4)]);
        FoundChar(head.chars().next())
    }

    pub(super) fn bump(&mut self) -> Option<u8> {
        let byte = self.peek()?;
        self.mark.at += self.wide_space().max(1);
        if byte == b'\n' {
            self.mark.line = self.mark.line.saturating_add(1);
            self.mark.column = 1;
        } else if self.peek().is_none_or(|next| next & 0xc0 != 0x80) {
            // The column changes only when a character is complete, so it never points into a
            // character.
            self.mark.column = self.mark.column.saturating_add(1);
        }
        Some(byte)
    }

    pub(super) fn eat(&mut self, wanted: impl Fn(u8) -> bool) -> Option<u8> {
        if wanted(self.peek()?) {
            self.bump()
        } else {
            None
        }
    }

    /// Returns the input between `from` and the current position.
    pub(super) fn since(&self, from: Mark) -> &'a [u8] {
        &self.text[from.at..self.mark.at]
    }

    /// Returns the source text of the value that begins at `start`. If a comment directly follows
    /// it, as in `3#4`, the rest of that word is included.
    pub(super) fn word_from(&mut self, start: Mark) -> String {
        let end = self.mark;
        if self.at_comment() {
            while self.eat(|byte| !ends_bare_word(byte)).is_some() {}
        }
        let text = String::from_utf8_lossy(self.since(start)).into_owned();
        self.go_back(end);
        text
    }

    pub(super) fn skip_blanks(&mut self) {
        while self.eat(is_blank).is_some() {}
    }

    pub(super) fn skip_space(&mut self) {
        while self.eat(is_space).is_some() {}
    }

    /// Consumes the next character if it is a key-value separator (`=` or `:`).
    pub(super) fn eat_separator(&mut self) -> Option<u8> {
        self.eat(is_separator)
    }

    /// Returns whether a comment starts at the current position.
    pub(super) fn at_comment(&self) -> bool {
        match self.peek() {
            Some(b'#') => true,
            Some(b'/') => self.peek_past(1) == Some(b'/'),
            _ => false,
        }
    }

    /// Skips a comment up to the end of the line. Returns whether there was one.
    pub(super) fn skip_comment(&mut self) -> bool {
        let is_comment = self.at_comment();
        if is_comment {
            while !self.at_unicode_line_end() && self.eat(|byte| !is_line_end(byte)).is_some() {}
        }
        is_comment
    }

    /// Returns whether the next character is a Unicode line break (U+0085, U+2028 or U+2029).
    /// Editors display these as newlines, so they must end a comment.
    fn at_unicode_line_end(&self) -> bool {
        matches!(
            self.text[self.mark.at..],
            [0xc2, 0x85, ..] | [0xe2, 0x80, 0xa8 | 0xa9, ..]
        )
    }

    /// Returns whether a number can end at the current position.
    ///
    /// A single quote also ends a number; the parser then reports the quote as unexpected.
    pub(super) fn at_number_end(&self) -> bool {
        self.peek()
            .is_none_or(|byte| ends_bare_word(byte) || byte == b'\'')
            || self.at_comment()
    }

    fn utf8(bytes: Vec<u8>, position: &Position) -> Result<String, ConfError> {
        String::from_utf8(bytes).map_err(|_| Problem::NotUtf8.at(position.clone()))
    }

    /// Reads a configuration key. The next character must not be whitespace or a separator.
    pub(super) fn key(&mut self, in_map: bool) -> Result<Key, ConfError> {
        let position = self.position();
        let within = |within| if in_map { within } else { Construct::Text };
        let quote = self.eat(|byte| matches!(byte, b'\'' | b'"'));
        let bytes = match quote {
            Some(b'\'') => self.raw(b'\'', within(Construct::QuotedMapKey))?,
            Some(_) => self.raw(b'"', within(Construct::DoubleQuotedMapKey))?,
            None => {
                let start = self.mark;
                let ends = |byte: u8| is_separator(byte) || is_space(byte);
                let mut has_brace = false;
                // A map can follow directly, as in `tls{`. gnatsd 1.2.0 reads the brace as a part
                // of the key, which is then unknown.
                while !has_brace
                    && self
                        .eat(|byte| !ends(byte) && !byte.is_ascii_control())
                        .is_some()
                {
                    has_brace = self.peek() == Some(b'{');
                }
                self.refuse_control(ends)?;
                if in_map && self.peek().is_none() {
                    return Err(self.error(Problem::UnexpectedEof(Construct::MapKey)));
                }
                self.since(start).to_vec()
            }
        };
        let text = Self::utf8(bytes, &position)?;
        // A key with an invisible character looks like a known key, but would be ignored. A quoted
        // key can also be the rest of the file behind a missing quote.
        if let Some(found) = invisible(&text) {
            return Err(Problem::ControlCharacter(found).at(position));
        }
        Ok(Key {
            text,
            position,
            is_bare: quote.is_none(),
        })
    }

    /// Returns an error if the next byte is a control character that `ends` does not accept as a
    /// word terminator.
    fn refuse_control(&self, ends: impl Fn(u8) -> bool) -> Result<(), ConfError> {
        match self.peek() {
            Some(byte) if byte.is_ascii_control() && !ends(byte) => {
                Err(self.error(Problem::ControlCharacter(char::from(byte))))
            }
            _ => Ok(()),
        }
    }

    /// Reads a quoted string and consumes the closing `quote`. Backslashes have no special meaning.
    fn raw(&mut self, quote: u8, within: Construct) -> Result<Vec<u8>, ConfError> {
        let start = self.mark;
        while self.eat(|byte| byte != quote).is_some() {}
        let text = self.since(start).to_vec();
        match self.bump() {
            Some(_) => Ok(text),
            None => Err(self.error(Problem::UnexpectedEof(within))),
        }
    }

    /// Reads a scalar configuration value. A missing value yields an empty string.
    ///
    /// If `is_text` is set, a word that merely starts like a number, such as `3#4` or `5.x`, is
    /// read as a string.
    pub(super) fn scalar(&mut self, is_text: bool) -> Result<Scalar, ConfError> {
        let position = self.position();
        let text = match self.peek() {
            Some(b'-' | b'.' | b'0'..=b'9') if is_text => {
                let start = self.mark;
                let number = self.number().ok().filter(|_| !self.at_comment());
                return Ok(Scalar::Value(match number {
                    Some(number) => number,
                    None => {
                        self.go_back(start);
                        self.bare_string()?
                    }
                }));
            }
            Some(b'\'') => {
                self.bump();
                self.raw(b'\'', Construct::Text)?
            }
            Some(b'"') => {
                self.bump();
                self.double_quoted()?
            }
            Some(b'(') => self.block()?,
            Some(b'-' | b'0'..=b'9') => return self.number().map(Scalar::Value),
            Some(b'.') => return Err(self.error(Problem::FloatStart)),
            // The value ends after `=`, so that `a==b` is an error as in gnatsd 1.2.0.
            Some(b'=') => vec![self.bump().unwrap_or_default()],
            _ => return self.bare(),
        };
        Ok(Scalar::Value(Value::String(Self::utf8(text, &position)?)))
    }

    /// Allocates a buffer large enough for the input up to the next byte that satisfies `ends`.
    ///
    /// This avoids reallocating, which could leave part of a password in freed memory.
    fn buffer_up_to(&self, ends: impl Fn(u8) -> bool) -> Vec<u8> {
        let mut rest = self.text[self.mark.at..].iter();
        let mut len = 0;
        while let Some(&byte) = rest.next()
            && !ends(byte)
        {
            if byte == b'\\' {
                // The next byte belongs to the escape sequence.
                rest.next();
            }
            len += 1;
        }
        Vec::with_capacity(len)
    }

    fn double_quoted(&mut self) -> Result<Vec<u8>, ConfError> {
        let mut text = self.buffer_up_to(|byte| byte == b'"');
        loop {
            match self.peek() {
                None => return Err(self.error(Problem::UnexpectedEof(Construct::Text))),
                Some(b'\\') => text.push(self.escape()?),
                Some(b'"') => {
                    self.bump();
                    return Ok(text);
                }
                Some(_) => {
                    let start = self.mark;
                    self.bump();
                    text.extend_from_slice(self.since(start));
                }
            }
        }
    }

    /// Reads an escape sequence in a double-quoted string and returns the byte that it stands for.
    fn escape(&mut self) -> Result<u8, ConfError> {
        self.bump();
        let byte = match self.peek() {
            None => return Err(self.error(Problem::UnexpectedEof(Construct::Text))),
            Some(b't') => b'\t',
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(byte @ (b'"' | b'\\')) => byte,
            Some(b'x') => return self.hexadecimal(),
            Some(_) => return Err(self.error(Problem::Escape(self.found()))),
        };
        self.bump();
        Ok(byte)
    }

    fn hexadecimal(&mut self) -> Result<u8, ConfError> {
        self.bump();
        let start = self.mark;
        for _ in 0..2 {
            if self.eat(|byte| !is_line_end(byte)).is_none() {
                return Err(self.error(Problem::HexEnd));
            }
        }
        let digits = self.since(start);
        let value = |byte: u8| {
            char::from(byte)
                .to_digit(16)
                .and_then(|d| u8::try_from(d).ok())
        };
        match (value(digits[0]), value(digits[1])) {
            (Some(high), Some(low)) => Ok(high << 4 | low),
            _ => {
                let found = String::from_utf8_lossy(digits).escape_debug().to_string();
                self.go_back(start);
                Err(self.error(Problem::HexDigits(found)))
            }
        }
    }

    /// Reads a text block in parentheses. The closing parenthesis must be alone on its line.
    fn block(&mut self) -> Result<Vec<u8>, ConfError> {
        self.bump();
        let start = self.mark;
        loop {
            let end = self.mark;
            match self.bump() {
                None => return Err(self.error(Problem::UnexpectedEof(Construct::Block))),
                Some(b')') if end.column == 1 && self.at_line_end() => {
                    return Ok(self.text[start.at..end.at].to_vec());
                }
                Some(_) => {}
            }
        }
    }

    fn at_line_end(&self) -> bool {
        match self.peek() {
            None | Some(b'\n') => true,
            Some(b'\r') => self.peek_past(1) == Some(b'\n'),
            Some(_) => false,
        }
    }

    fn bare(&mut self) -> Result<Scalar, ConfError> {
        let position = self.position();
        let (text, is_plain) = self.bare_text()?;
        let text = Self::utf8(text, &position)?;
        if is_plain {
            if let Some(value) = bool_word(&text) {
                return Ok(Scalar::Value(Value::Bool(value)));
            }
            // A bcrypt hash needs no quotes. The original server accepts only hashes that start
            // with `$2a$`. It reports all others as unknown variables, and the message contains the
            // hash.
            let is_hash = |name: &&str| {
                matches!(name.as_bytes(), [b'2', b'a' | b'b' | b'x' | b'y', b'$', ..])
            };
            if let Some(name) = text.strip_prefix('$').filter(|name| !is_hash(name)) {
                return Ok(Scalar::Variable(name.to_owned()));
            }
        }
        Ok(Scalar::Value(Value::String(text)))
    }

    /// Reads an unquoted word as a string. Used for words that start like a number and so cannot be
    /// booleans or variables.
    pub(super) fn bare_string(&mut self) -> Result<Value, ConfError> {
        let position = self.position();
        let (text, _) = self.bare_text()?;
        Ok(Value::String(Self::utf8(text, &position)?))
    }

    /// Reads an unquoted word. The returned flag is `false` if the word contains an escape sequence
    /// or ends in a quote.
    fn bare_text(&mut self) -> Result<(Vec<u8>, bool), ConfError> {
        let start = self.mark;
        let position = self.position();
        let mut text = self.buffer_up_to(|byte| byte == b'\'' || ends_bare_word(byte));
        let mut is_plain = true;
        loop {
            match self.peek() {
                Some(b'\\') => {
                    text.push(self.escape()?);
                    is_plain = false;
                }
                Some(byte) if byte != b'\'' && !ends_bare_word(byte) => {
                    self.refuse_control(ends_bare_word)?;
                    self.bump();
                    text.push(byte);
                }
                _ => break,
            }
        }
        // Such a character comes with a text that was copied from a page, and is not a part of it.
        if let Some(found) = invisible(&String::from_utf8_lossy(self.since(start))) {
            return Err(Problem::ControlCharacter(found).at(position));
        }
        let has_quote = self.eat(|byte| byte == b'\'').is_some();
        Ok((text, is_plain && !has_quote))
    }

    /// Reads the file path after the word `include`.
    pub(super) fn include_path(&mut self) -> Result<String, ConfError> {
        self.skip_blanks();
        let position = self.position();
        let refuse = |found| Err(Problem::IncludeStart(found).at(position.clone()));
        let bytes = match self.peek() {
            None => return Err(self.error(Problem::UnexpectedEof(Construct::Text))),
            Some(byte) if is_line_end(byte) => return refuse("new line"),
            Some(b'[') => return refuse("start of an array"),
            Some(b'{') => return refuse("start of a map"),
            Some(b'(') => return refuse("start of a block"),
            Some(b'-' | b'0'..=b'9') => return refuse("start of a number"),
            Some(b'\\') => return refuse("escape sequence"),
            Some(quote @ (b'\'' | b'"')) => {
                self.bump();
                let is_single = quote == b'\'';
                let single = Construct::QuotedInclude;
                self.raw(
                    quote,
                    if is_single {
                        single
                    } else {
                        Construct::DoubleQuotedInclude
                    },
                )?
            }
            Some(_) => {
                let start = self.mark;
                let ends = |byte| is_space(byte) || matches!(byte, b';' | b'}' | b'\'');
                while self.eat(|byte| !ends(byte)).is_some() {}
                let path = self.since(start).to_vec();
                self.eat(|byte| byte == b'\'');
                path
            }
        };
        Self::utf8(bytes, &position)
    }
}

/// Returns the first control or invisible character in `word`.
///
/// U+200C and U+200D are allowed between non-ASCII characters, since emoji and some languages
/// require them.
fn invisible(word: &str) -> Option<char> {
    let is_invisible = |c: char| {
        c.is_control()
            || matches!(
                c,
                '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}'
            )
            || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
            || matches!(c, '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
    };
    let is_foreign = |c: Option<char>| c.is_some_and(|c| !c.is_ascii());
    let found = word.char_indices().find(|&(at, c)| {
        let is_joiner = matches!(c, '\u{200c}' | '\u{200d}')
            && is_foreign(word[..at].chars().next_back())
            && is_foreign(word[at + c.len_utf8()..].chars().next());
        is_invisible(c) && !is_joiner
    });
    found.map(|(_, c)| c)
}

fn bool_word(text: &str) -> Option<bool> {
    let is = |words: [&str; 3]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is(["true", "yes", "on"]) {
        Some(true)
    } else if is(["false", "no", "off"]) {
        Some(false)
    } else {
        None
    }
}
