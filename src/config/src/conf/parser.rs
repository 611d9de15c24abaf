//! Grammar of the configuration language: maps, arrays and includes. Variables are in
//! `variables.rs`.
//!
//! This is a recursive descent parser. The limits for nesting and input size bound its stack,
//! memory and time.

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use gnatsd_core::position::Position;
use zeroize::Zeroizing;

use super::error::{ConfError, Construct, Problem};
use super::lexer::{Key, Lexer, Scalar, is_blank, is_line_end};
use super::limits::{INPUT_BYTES_MAX, NESTING_MAX};
use super::value::{Entry, Located, Map, Value};

/// Number of errors after which the parser stops.
const ERRORS_MAX: usize = 100;

/// Minimum number of bytes that each file counts toward [`INPUT_BYTES_MAX`], so that even empty
/// files cannot be included without limit.
const FILE_BYTES_MIN: usize = 4096;

/// Provides the configuration parser with files, environment variables and type hints for keys.
pub trait Sources {
    /// Reads a configuration file.
    ///
    /// # Errors
    ///
    /// Returns an error message, for example `open x.conf: no such file or directory`.
    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, String>;

    /// Returns the value of an environment variable, or `None` if it is not set.
    fn variable(&self, name: &str) -> Option<String>;

    /// Returns whether the key expects a string. If so, a value such as the password `3#4` is not
    /// parsed as a number followed by a comment.
    fn is_text(&self, _key: &str) -> bool {
        false
    }

    /// Called for each non-fatal problem in the configuration.
    fn warn(&mut self, _warning: ConfError) {}
}

/// Errors found while parsing a configuration, in source order.
#[derive(Clone, Debug)]
pub struct ConfErrors {
    /// The parse errors. Never empty.
    pub errors: Vec<ConfError>,
    /// Best-effort parse result, available if the only errors are unresolved variables.
    ///
    /// Each unresolved variable is replaced by its name, so use this only to look for further
    /// errors.
    pub map: Option<Map>,
}

impl ConfErrors {
    fn new(error: ConfError) -> Self {
        ConfErrors {
            errors: vec![error],
            map: None,
        }
    }
}

impl fmt::Display for ConfErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, error) in self.errors.iter().enumerate() {
            let line_end = if number > 0 { "\n" } else { "" };
            write!(f, "{line_end}{error}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfErrors {}

/// Parses a configuration file and its includes.
///
/// # Errors
///
/// Fails if a file cannot be read or parsed.
pub fn parse_file(path: &Path, sources: &mut dyn Sources) -> Result<Map, ConfErrors> {
    let text = sources.read_file(path).map_err(|error| {
        ConfErrors::new(ConfError {
            position: None,
            problem: Problem::File(error),
        })
    })?;
    parse_text(path, &Zeroizing::new(text), sources)
}

/// Parses a configuration from memory. `path` is used in error messages and to resolve relative
/// includes.
///
/// # Errors
///
/// Returns the errors found in `text` and its includes. Parsing stops at the first structural
/// error.
pub fn parse_text(path: &Path, text: &[u8], sources: &mut dyn Sources) -> Result<Map, ConfErrors> {
    let mut parser = Parser {
        sources,
        errors: Vec::new(),
        open_files: Vec::new(),
        open_variables: Vec::new(),
        input_bytes_left: INPUT_BYTES_MAX,
        copied_bytes_left: INPUT_BYTES_MAX,
    };
    let result = parser.file(path, text, 0);
    let mut errors = parser.errors;
    match result {
        Ok(map) if errors.is_empty() => Ok(map),
        Ok(map) => {
            let are_variables = errors.iter().all(|error| error.problem.is_variable());
            Err(ConfErrors {
                errors,
                map: are_variables.then_some(map),
            })
        }
        Err(error) => {
            errors.push(error);
            Err(ConfErrors { errors, map: None })
        }
    }
}

pub(super) struct Parser<'s> {
    pub(super) sources: &'s mut dyn Sources,
    /// Recoverable errors collected so far.
    pub(super) errors: Vec<ConfError>,
    /// Normalized paths of the files that are being parsed, starting with the main file.
    open_files: Vec<PathBuf>,
    /// Names of the environment variables whose values are being parsed.
    pub(super) open_variables: Vec<String>,
    input_bytes_left: usize,
    /// Remaining budget for variable expansion, in bytes.
    pub(super) copied_bytes_left: usize,
}

/// Parser state for one configuration file or environment variable.
pub(super) struct Document<'a> {
    pub(super) lexer: Lexer<'a>,
    /// Stack of maps enclosing the current position, outermost first. Never empty.
    pub(super) scopes: Vec<Map>,
    /// Base directory for relative include paths, or `None` if includes are not allowed.
    folder: Option<PathBuf>,
}

impl<'a> Document<'a> {
    pub(super) fn new(file: &str, text: &'a [u8], folder: Option<PathBuf>) -> Self {
        let lexer = Lexer::new(Arc::from(file), text);
        Document {
            lexer,
            scopes: vec![Map::default()],
            folder,
        }
    }

    fn into_map(mut self) -> Map {
        self.scopes.swap_remove(0)
    }

    fn innermost(&mut self) -> &mut Map {
        let last = self.scopes.len() - 1;
        &mut self.scopes[last]
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Context {
    Top,
    Map,
    Array,
}

/// Whether a terminator ended just a value (such as a comma) or also the enclosing map or array
/// (such as a closing brace).
#[derive(PartialEq)]
enum EndOf {
    Value,
    Container,
}

impl Parser<'_> {
    fn file(&mut self, path: &Path, text: &[u8], depth: usize) -> Result<Map, ConfError> {
        let folder = path.parent().map(Path::to_path_buf);
        let mut document = Document::new(&path.to_string_lossy(), text, folder);
        let start = document.lexer.position();
        self.count_input(text.len().max(FILE_BYTES_MIN), &start)?;
        self.open_files.push(normalize_path(path));
        let result = document
            .lexer
            .check_encoding()
            .and_then(|()| self.top(&mut document, depth));
        self.open_files.pop();
        result.map(|()| document.into_map())
    }

    /// Records a recoverable error.
    ///
    /// # Errors
    ///
    /// Hands the error back if the error limit has been reached.
    pub(super) fn report(&mut self, error: ConfError) -> Result<(), ConfError> {
        if self.errors.len() >= ERRORS_MAX {
            return Err(error);
        }
        self.errors.push(error);
        Ok(())
    }

    /// Parses a document's top-level key-value pairs.
    fn top(&mut self, document: &mut Document<'_>, depth: usize) -> Result<(), ConfError> {
        let mut open_braces: usize = 0;
        loop {
            let lexer = &mut document.lexer;
            lexer.skip_space();
            if lexer.skip_comment() {
                continue;
            }
            match lexer.peek() {
                None if open_braces == 0 => return Ok(()),
                None => return Err(lexer.error(Problem::UnexpectedEof(Construct::Map))),
                // Braces around the whole file are allowed, as in JSON.
                Some(b'{') => {
                    lexer.bump();
                    open_braces += 1;
                }
                Some(b'}') => {
                    match open_braces.checked_sub(1) {
                        Some(left) => open_braces = left,
                        None => {
                            let error = lexer.error(Problem::UnmatchedBrace);
                            self.report(error)?;
                        }
                    }
                    document.lexer.bump();
                }
                Some(b'/') => return Err(lexer.error(Problem::UnexpectedEof(Construct::Text))),
                Some(separator @ (b'=' | b':')) => {
                    return Err(lexer.error(Problem::TopSeparator(char::from(separator))));
                }
                Some(_) => {
                    self.pair(document, Context::Top, depth)?;
                }
            }
        }
    }

    /// Parses an `include` directive or a key-value pair, including its terminator.
    fn pair(
        &mut self,
        document: &mut Document<'_>,
        context: Context,
        depth: usize,
    ) -> Result<EndOf, ConfError> {
        let lexer = &mut document.lexer;
        let key = lexer.key(context == Context::Map)?;
        let is_include = key.is_bare && key.text.eq_ignore_ascii_case("include");
        if is_include && lexer.peek().is_some_and(is_blank) {
            let path = lexer.include_path()?;
            self.include(document, path, key.position, depth)?;
            return end_value(&mut document.lexer, context);
        }
        if key.text.eq_ignore_ascii_case("include") {
            return Err(Problem::IncludeForm.at(key.position));
        }
        lexer.skip_space();
        let has_separator = lexer.eat_separator().is_some();
        match (has_separator, context) {
            (true, Context::Top) => lexer.skip_blanks(),
            _ => lexer.skip_space(),
        }
        // gnatsd 1.2.0 ignores a single word at the end of the file. But if the file is incomplete,
        // the word may be the rest of a block with logins.
        if context == Context::Top && matches!(lexer.peek(), None | Some(b',' | b';' | b'}')) {
            let error = Problem::KeyWithoutValue.at(key.position.clone());
            // The file goes on behind `key = ,`, which stands for an empty text as in gnatsd 1.2.0.
            if has_separator && lexer.peek().is_some() {
                self.sources.warn(error);
            } else {
                self.report(error)?;
                return end_value(&mut document.lexer, context);
            }
        }
        self.assign(document, key, has_separator, context, depth)
    }

    /// Parses the value of a configuration key and consumes the terminator, such as a comma or
    /// newline.
    fn assign(
        &mut self,
        document: &mut Document<'_>,
        key: Key,
        has_separator: bool,
        context: Context,
        depth: usize,
    ) -> Result<EndOf, ConfError> {
        let lexer = &document.lexer;
        match (context, lexer.peek()) {
            (Context::Top, Some(byte)) if is_line_end(byte) => {
                return Err(lexer.error(Problem::NewLineForValue));
            }
            (Context::Map, None) => return Err(lexer.error(Problem::UnexpectedEof(Construct::Map))),
            (Context::Map, Some(end @ (b',' | b';'))) => {
                return Err(lexer.error(Problem::EmptyMapValue(char::from(end))));
            }
            (Context::Map, Some(b'}')) => return Err(lexer.error(Problem::MissingMapValue)),
            _ => {}
        }
        let is_text = self.sources.is_text(&key.text);
        let value = self.value(document, depth, is_text)?;
        document.innermost().insert(Entry {
            key: key.text,
            key_position: key.position,
            has_separator,
            value,
            is_variable: false,
        });
        end_value(&mut document.lexer, context)
    }

    /// Parses a value. If `is_text` is set, a word that merely starts like a number is parsed as a
    /// string; see [`Sources::is_text`].
    pub(super) fn value(
        &mut self,
        document: &mut Document<'_>,
        depth: usize,
        is_text: bool,
    ) -> Result<Located, ConfError> {
        let position = document.lexer.position();
        if depth >= NESTING_MAX {
            return Err(Problem::TooDeep.at(position));
        }
        let start = document.lexer.mark();
        let mut written = None;
        let mut is_quoted = matches!(document.lexer.peek(), Some(b'"' | b'\''));
        let mut is_variable = false;
        let value = match document.lexer.peek() {
            Some(b'[') => Value::Array(self.array(document, depth + 1, is_text)?),
            Some(b'{') => Value::Map(self.map(document, depth + 1)?),
            _ => match document.lexer.scalar(is_text)? {
                Scalar::Value(value @ Value::String(_)) => value,
                Scalar::Value(value) => {
                    written = Some(document.lexer.word_from(start));
                    value
                }
                Scalar::Variable(name) => {
                    let found = self.resolve(document, name, &position, depth)?;
                    written = found.written;
                    is_quoted = found.is_quoted;
                    is_variable = true;
                    found.value
                }
            },
        };
        Ok(Located {
            value,
            position,
            written,
            is_quoted,
            is_variable,
        })
    }

    fn array(
        &mut self,
        document: &mut Document<'_>,
        depth: usize,
        is_text: bool,
    ) -> Result<Vec<Located>, ConfError> {
        document.lexer.bump();
        let mut values = Vec::new();
        loop {
            let lexer = &mut document.lexer;
            lexer.skip_space();
            if lexer.skip_comment() {
                continue;
            }
            match lexer.peek() {
                None => return Err(lexer.error(Problem::UnexpectedEof(Construct::Array))),
                Some(b',') => return Err(lexer.error(Problem::EmptyArrayValue)),
                Some(b']') => {
                    lexer.bump();
                    return Ok(values);
                }
                Some(_) => {}
            }
            values.push(self.value(document, depth, is_text)?);
            if end_value(&mut document.lexer, Context::Array)? == EndOf::Container {
                return Ok(values);
            }
        }
    }

    fn map(&mut self, document: &mut Document<'_>, depth: usize) -> Result<Map, ConfError> {
        document.lexer.bump();
        document.scopes.push(Map::default());
        loop {
            let lexer = &mut document.lexer;
            lexer.skip_space();
            if lexer.skip_comment() {
                continue;
            }
            match lexer.peek() {
                None => return Err(lexer.error(Problem::UnexpectedEof(Construct::Map))),
                Some(b'}') => {
                    lexer.bump();
                    break;
                }
                Some(separator @ (b'=' | b':')) => {
                    return Err(lexer.error(Problem::MapSeparator(char::from(separator))));
                }
                Some(_) => {}
            }
            if self.pair(document, Context::Map, depth)? == EndOf::Container {
                break;
            }
        }
        Ok(document.scopes.pop().unwrap_or_default())
    }

    fn count_input(&mut self, bytes: usize, position: &Position) -> Result<(), ConfError> {
        match self.input_bytes_left.checked_sub(bytes) {
            Some(left) => self.input_bytes_left = left,
            None => return Err(Problem::TooLarge.at(position.clone())),
        }
        Ok(())
    }

    /// Parses an included file and adds its keys to the innermost map.
    fn include(
        &mut self,
        document: &mut Document<'_>,
        path: String,
        position: Position,
        depth: usize,
    ) -> Result<(), ConfError> {
        let Some(folder) = &document.folder else {
            return Err(Problem::IncludeInVariable.at(position));
        };
        let full = folder.join(&path);
        let result = if depth + 1 >= NESTING_MAX {
            Err(Problem::TooDeep.at(position.clone()))
        } else if self.open_files.contains(&normalize_path(&full)) {
            Err(ConfError {
                position: None,
                problem: Problem::IncludeCycle,
            })
        } else {
            match self.sources.read_file(&full) {
                Ok(text) => {
                    let text = Zeroizing::new(text);
                    let before = self.errors.len();
                    let result = self.file(&full, &text, depth + 1);
                    for error in self.errors.split_off(before) {
                        let error = in_include(path.clone(), error, position.clone());
                        self.errors.push(error);
                    }
                    result
                }
                Err(error) => Err(ConfError {
                    position: None,
                    problem: Problem::File(error),
                }),
            }
        };
        match result {
            Ok(map) => {
                if map.is_empty() {
                    self.sources.warn(Problem::EmptyInclude(path).at(position));
                }
                document.innermost().merge(map);
                Ok(())
            }
            Err(inner) => Err(in_include(path, inner, position)),
        }
    }
}

/// Wraps an error from an included file in an error for the `include` directive.
fn in_include(path: String, inner: ConfError, position: Position) -> ConfError {
    let inner = Box::new(inner);
    Problem::Include { path, inner }.at(position)
}

/// Consumes what follows a value: whitespace, an optional comment and a terminator such as a comma
/// or newline.
fn end_value(lexer: &mut Lexer<'_>, context: Context) -> Result<EndOf, ConfError> {
    lexer.skip_blanks();
    lexer.skip_comment();
    let ended = match (context, lexer.peek()) {
        (Context::Top, None) => return Ok(EndOf::Value),
        (Context::Map, None) => return Err(lexer.error(Problem::UnexpectedEof(Construct::Map))),
        (Context::Array, None) => return Err(lexer.error(Problem::UnexpectedEof(Construct::Array))),
        (_, Some(byte)) if is_line_end(byte) || byte == b',' => EndOf::Value,
        // The brace can close the one around the whole file.
        (Context::Top, Some(b'}')) => return Ok(EndOf::Value),
        (Context::Top | Context::Map, Some(b';')) => EndOf::Value,
        (Context::Map, Some(b'}')) | (Context::Array, Some(b']')) => EndOf::Container,
        (Context::Top, _) => return Err(lexer.error(Problem::AfterTopValue(lexer.found()))),
        (Context::Map, _) => return Err(lexer.error(Problem::AfterMapValue(lexer.found()))),
        (Context::Array, _) => return Err(lexer.error(Problem::AfterArrayValue(lexer.found()))),
    };
    lexer.bump();
    Ok(ended)
}

/// Strips `.` components from `path` so that include cycles can be detected. Cycles through
/// symlinks are caught by [`NESTING_MAX`] instead.
fn normalize_path(path: &Path) -> PathBuf {
    path.components()
        .filter(|part| *part != Component::CurDir)
        .collect()
}
