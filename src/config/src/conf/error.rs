//! Errors of the configuration parser.
//!
//! The messages are those of gnatsd 1.2.0. If that version hangs or crashes on an input, the
//! message is that of nats-server 2.x. Each message starts with the position in the form
//! `file:line:column: `, which gnatsd 1.2.0 does not print.

use std::fmt::{self, Write as _};

use gnatsd_core::position::Position;
use gnatsd_core::quote::OneLine;

/// Error in a configuration file, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfError {
    /// Position of the error. `None` if a file cannot be read or includes itself.
    pub position: Option<Position>,
    /// Description of what is wrong.
    pub problem: Problem,
}

/// Unexpected character in a configuration file. `None` means the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundChar(pub Option<char>);

/// The syntax element that was being parsed when a configuration file ended unexpectedly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Construct {
    /// A string or a top-level key.
    Text,
    /// Map that has no closing brace.
    Map,
    /// An unquoted map key.
    MapKey,
    /// A single-quoted map key.
    QuotedMapKey,
    /// A double-quoted map key.
    DoubleQuotedMapKey,
    /// Array that has no closing bracket.
    Array,
    /// Text block in parentheses.
    Block,
    /// A single-quoted include path.
    QuotedInclude,
    /// A double-quoted include path.
    DoubleQuotedInclude,
}

/// Kind of error in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The file ended in the middle of the given syntax element.
    UnexpectedEof(Construct),
    /// An unexpected character follows a top-level value.
    AfterTopValue(FoundChar),
    /// An unexpected character follows a value in a map.
    AfterMapValue(FoundChar),
    /// An unexpected character follows a value in an array.
    AfterArrayValue(FoundChar),
    /// An array contains a comma without a value before it.
    EmptyArrayValue,
    /// A key in a map is followed by a comma or semicolon instead of a value.
    EmptyMapValue(char),
    /// A key in a map is followed by a closing brace instead of a value.
    MissingMapValue,
    /// A top-level separator (`=` or `:`) is not preceded by a key.
    TopSeparator(char),
    /// A separator (`=` or `:`) in a map is not preceded by a key.
    MapSeparator(char),
    /// A top-level key has no value.
    KeyWithoutValue,
    /// The named include file contains no keys.
    EmptyInclude(String),
    /// A top-level closing brace has no matching opening brace.
    UnmatchedBrace,
    /// The input contains a control character or an unquoted invisible character.
    ControlCharacter(char),
    /// The file uses the named encoding instead of UTF-8.
    Encoding(&'static str),
    /// A newline was found where a value was expected.
    NewLineForValue,
    /// A value starts with a decimal point.
    FloatStart,
    /// A minus sign is followed by a decimal point.
    NegativeFloatStart,
    /// A decimal point is not followed by a digit.
    FloatDigit(FoundChar),
    /// A minus sign is not followed by a digit.
    Digit(FoundChar),
    /// A date does not start with a four-digit year.
    DateForm,
    /// A date has a non-digit character where a digit was expected.
    DateDigit(FoundChar),
    /// A date is missing an expected `-`, `T`, `:` or `Z`.
    DateMark {
        /// Character that the date format requires here.
        expected: char,
        /// The character found in place of the expected one.
        found: FoundChar,
    },
    /// The date or time does not exist, for example February 30.
    DateValue(String),
    /// The character after a backslash is not a valid escape.
    Escape(FoundChar),
    /// The escape `\x` is not followed by two hexadecimal digits.
    HexDigits(String),
    /// The line ends before the two hexadecimal digits after `\x`.
    HexEnd,
    /// An integer overflows 64 bits once its unit suffix is applied.
    IntegerRange(String),
    /// A number is too large for a 64-bit float.
    FloatRange(String),
    /// A string is not valid UTF-8, possibly as a result of `\x` escapes.
    NotUtf8,
    /// A variable reference matches neither an earlier key nor a valid environment variable.
    VariableNotFound {
        /// Name of the missing variable, without `$`.
        name: String,
        /// Line number of the variable reference.
        line: u32,
    },
    /// The named environment variable is set, but its value cannot be parsed.
    VariableValue(String),
    /// An environment variable refers to itself.
    VariableCycle(String),
    /// The keyword `include` is not followed by a path.
    IncludeStart(&'static str),
    /// The `include` keyword is quoted or has no path on the same line.
    IncludeForm,
    /// The value of an environment variable contains `include`.
    IncludeInVariable,
    /// A file includes itself, directly or through other files.
    IncludeCycle,
    /// An included file cannot be loaded.
    Include {
        /// Path of the included file, as written in the configuration.
        path: String,
        /// Error in the included file.
        inner: Box<ConfError>,
    },
    /// A file could not be read. Contains the error message from
    /// [`Sources::read_file`](super::Sources::read_file).
    File(String),
    /// Maps, arrays, includes and variables are nested deeper than
    /// [`NESTING_MAX`](super::NESTING_MAX).
    TooDeep,
    /// The total size of the input files or of the variable expansions exceeds
    /// [`INPUT_BYTES_MAX`](super::INPUT_BYTES_MAX).
    TooLarge,
}

impl Problem {
    /// Returns whether this error was caused by a missing or invalid variable.
    pub(super) fn is_variable(&self) -> bool {
        match self {
            Problem::VariableNotFound { .. }
            | Problem::VariableValue(_)
            | Problem::VariableCycle(_) => true,
            Problem::Include { inner, .. } => inner.problem.is_variable(),
            _ => false,
        }
    }

    pub(super) fn at(self, position: Position) -> ConfError {
        ConfError {
            position: Some(position),
            problem: self,
        }
    }
}

impl fmt::Display for ConfError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(position) = &self.position {
            write!(f, "{position}: ")?;
        }
        self.problem.fmt(f)
    }
}

impl std::error::Error for ConfError {}

impl fmt::Display for FoundChar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("EOF"),
            Some(c) => f.write_char(c),
        }
    }
}

impl Construct {
    fn text(self) -> &'static str {
        match self {
            Construct::Text => "Unexpected EOF.",
            Construct::Map => "Unexpected EOF processing map.",
            Construct::MapKey => "Unexpected EOF processing map key.",
            Construct::QuotedMapKey => "Unexpected EOF processing quoted map key.",
            Construct::DoubleQuotedMapKey => "Unexpected EOF processing double quoted map key.",
            Construct::Array => "Unexpected EOF processing array.",
            Construct::Block => "Unexpected EOF processing block.",
            Construct::QuotedInclude => "Unexpected EOF in quoted include",
            Construct::DoubleQuotedInclude => "Unexpected EOF in double quoted include",
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut f = OneLine(f);
        match self {
            Problem::UnexpectedEof(within) => f.write_str(within.text()),
            Problem::AfterTopValue(found) => {
                write!(
                    f,
                    "Expected a top-level value to end with a new line, comment or EOF, but got '{found}' instead."
                )
            }
            Problem::AfterMapValue(found) => {
                write!(
                    f,
                    "Expected a map value terminator \",\" or a map terminator \"}}\", but got '{found}' instead."
                )
            }
            Problem::AfterArrayValue(found) => {
                write!(
                    f,
                    "Expected an array value terminator \",\" or an array terminator \"]\", but got '{found}' instead."
                )
            }
            Problem::EmptyArrayValue => f.write_str("Unexpected array value terminator ','."),
            Problem::EmptyMapValue(found) => {
                write!(f, "Unexpected map value terminator \"{found}\".")
            }
            Problem::MissingMapValue => {
                f.write_str("Expected a value but found the map terminator \"}\".")
            }
            Problem::TopSeparator(found) => write!(f, "Unexpected key separator '{found}'"),
            Problem::MapSeparator(found) => write!(f, "Unexpected key separator '{found}'."),
            Problem::KeyWithoutValue => f.write_str("The key has no value."),
            Problem::UnmatchedBrace => f.write_str("Unexpected map terminator '}'."),
            Problem::EmptyInclude(path) => write!(f, "The included file '{path}' sets nothing."),
            Problem::ControlCharacter(found) if found.is_control() => write!(
                f,
                "Unexpected control character U+{:04X}. The file may be damaged.",
                u32::from(*found)
            ),
            Problem::ControlCharacter(found) => write!(
                f,
                "Unexpected invisible character U+{:04X}.",
                u32::from(*found)
            ),
            Problem::Encoding(found) => {
                write!(f, "The text is encoded in {found}. Save it as UTF-8.")
            }
            Problem::NewLineForValue => f.write_str("Expected value but found new line"),
            Problem::FloatStart => f.write_str("Floats must start with a digit"),
            Problem::NegativeFloatStart => f.write_str("Floats must start with a digit, not '.'."),
            Problem::FloatDigit(found) => {
                write!(
                    f,
                    "Floats must have a digit after the '.', but got '{found}' instead."
                )
            }
            Problem::Digit(found) => write!(f, "Expected a digit but got '{found}'."),
            Problem::DateForm => f.write_str("All ISO8601 dates must be in full Zulu form."),
            Problem::DateDigit(found) => {
                write!(
                    f,
                    "Expected digit in ISO8601 datetime, but found '{found}' instead."
                )
            }
            Problem::DateMark { expected, found } => {
                write!(
                    f,
                    "Expected '{expected}' in ISO8601 datetime, but found '{found}' instead."
                )
            }
            Problem::DateValue(text) => {
                write!(f, "Expected Zulu formatted DateTime, but got '{text}'.")
            }
            Problem::Escape(found) => write!(
                f,
                "Invalid escape character '{found}'. Only the following escape characters are allowed: \
                 \\xXX, \\t, \\n, \\r, \\\", \\\\."
            ),
            Problem::HexDigits(found) => {
                write!(
                    f,
                    "Expected two hexadecimal digits after '\\x', but got '{found}'"
                )
            }
            Problem::HexEnd => {
                f.write_str("Expected two hexadecimal digits after '\\x', but hit end of line")
            }
            Problem::IntegerRange(text) => write!(f, "Integer '{text}' is out of the range."),
            Problem::FloatRange(text) => write!(f, "Float '{text}' is out of the range."),
            Problem::NotUtf8 => f.write_str("Text is not valid UTF-8."),
            Problem::VariableNotFound { name, line } => {
                write!(
                    f,
                    "Variable reference for '{name}' on line {line} can not be found."
                )
            }
            Problem::VariableValue(name) => write!(
                f,
                "The value of the environment variable '{name}' is not valid. Put text in quotes."
            ),
            Problem::VariableCycle(name) => write!(f, "variable reference cycle for '{name}'"),
            Problem::IncludeStart(found) => write!(f, "Expected include value but found {found}"),
            Problem::IncludeForm => {
                f.write_str("Expected include and a file name, as in: include \"file.conf\"")
            }
            Problem::IncludeInVariable => {
                f.write_str("Environment variables can not include files.")
            }
            Problem::IncludeCycle => f.write_str("the file includes itself"),
            Problem::Include { path, inner } => {
                write!(f, "Error parsing include file '{path}', {inner}.")
            }
            Problem::File(error) => write!(f, "error opening config file: {error}"),
            Problem::TooDeep => {
                write!(
                    f,
                    "Nested deeper than {} levels.",
                    super::limits::NESTING_MAX
                )
            }
            Problem::TooLarge => write!(
                f,
                "More than {} MiB of text, included files and variables counted.",
                super::limits::INPUT_BYTES_MAX >> 20
            ),
        }
    }
}
