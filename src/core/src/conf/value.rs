//! Values of a parsed configuration.
//!
//! The parser creates these values, and the server reads its options from them.

use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;

use zeroize::Zeroize;

use super::error::OneLine;

/// Position in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// Name of the file as given by the caller, or `$NAME` for the value of an environment
    /// variable.
    pub file: Arc<str>,
    /// Line number, starting at 1.
    pub line: u32,
    /// Column number in characters, starting at 1.
    pub column: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(OneLine(f), "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// Date and time in UTC, with a resolution of one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Date {
    /// Year from 0 to 9999.
    pub year: u16,
    /// Month from 1 to 12.
    pub month: u8,
    /// Day of the month from 1 to 31.
    pub day: u8,
    /// Hour from 0 to 23.
    pub hour: u8,
    /// Minute from 0 to 59.
    pub minute: u8,
    /// Second from 0 to 59.
    pub second: u8,
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Date {
            year,
            month,
            day,
            hour,
            minute,
            second,
        } = self;
        write!(
            f,
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z"
        )
    }
}

/// Value in a configuration file.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// String. A value that looks like an address is a string, too.
    String(String),
    /// Integer, already multiplied by its suffix such as `k`.
    Integer(i64),
    /// Number with a decimal point.
    Float(f64),
    /// Boolean, written as `true`, `yes`, `on`, `false`, `no` or `off` without quotes.
    Bool(bool),
    /// Date and time in UTC, such as `2018-01-31T12:00:00Z`.
    Date(Date),
    /// Array of values, which may have different types.
    Array(Vec<Located>),
    /// Map with keys and their values.
    Map(Map),
}

impl Value {
    /// Returns the name of the corresponding Go type, which appears in error messages of NATS
    /// servers.
    pub fn go_type(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::Integer(_) => "int64",
            Value::Float(_) => "float64",
            Value::Bool(_) => "bool",
            Value::Date(_) => "time.Time",
            Value::Array(_) => "[]interface {}",
            Value::Map(_) => "map[string]interface {}",
        }
    }
}

/// Configuration value with its position. If the value comes from a variable, this is the position
/// of the reference.
#[derive(Clone, Debug, PartialEq)]
pub struct Located {
    /// Configuration value without its position.
    pub value: Value,
    /// Position of the value's first character.
    pub position: Position,
    /// Text of a number, date or Boolean as it is written, or of any simple value from an
    /// environment variable. It is `None` for all other values.
    ///
    /// For a number with a comment directly behind it, such as `3#4`, the text includes the comment
    /// up to the next blank.
    pub written: Option<String>,
    /// Whether the value comes from a variable.
    pub is_variable: bool,
}

/// Key in a configuration map, with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Key as written in the configuration. Keys that differ only in case are separate entries.
    pub key: String,
    /// Position of the key, or of its opening quote.
    pub key_position: Position,
    /// Whether the key is followed by `=` or `:`. White space alone is also a valid separator.
    pub has_separator: bool,
    /// Value of the configuration key.
    pub value: Located,
    /// Whether another value refers to this key as a variable. Such a key need not be an option of
    /// the server.
    pub is_variable: bool,
}

/// Map of configuration keys, in the order of the file. If a key is repeated, only its last entry
/// counts.
///
/// All texts are overwritten when the map is dropped, because some of them are passwords.
///
/// # Cost
///
/// Insertion takes constant time. Replaced entries stay in memory until the map is dropped.
#[derive(Clone, Debug, Default)]
pub struct Map {
    entries: Vec<Entry>,
    /// Index of the last entry for each key, in `entries`.
    latest: HashMap<String, usize>,
}

impl Map {
    /// Adds an entry at the end of the configuration map. It replaces an existing entry with the
    /// same key.
    pub fn insert(&mut self, mut entry: Entry) {
        if let Some(&before) = self.latest.get(&entry.key) {
            entry.is_variable |= self.entries[before].is_variable;
        }
        self.latest.insert(entry.key.clone(), self.entries.len());
        self.entries.push(entry);
    }

    /// Returns the entry whose key is exactly `key`, including its case.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.latest.get(key).map(|&index| &self.entries[index])
    }

    /// Returns the last value whose key equals `key`, ignoring case.
    pub fn value(&self, key: &str) -> Option<&Located> {
        let found = self
            .iter()
            .filter(|entry| entry.key.eq_ignore_ascii_case(key))
            .last();
        found.map(|entry| &entry.value)
    }

    /// Returns an iterator over the entries in the order of the file, without replaced ones.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        let live = |(index, entry): &(usize, &Entry)| self.latest.get(&entry.key) == Some(index);
        self.entries
            .iter()
            .enumerate()
            .filter(live)
            .map(|(_, entry)| entry)
    }

    /// Returns an iterator over all entries in the order of the file, including entries that a
    /// later one with the same key has replaced.
    pub fn iter_all(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Returns the number of different keys in the map.
    pub fn len(&self) -> usize {
        self.latest.len()
    }

    /// Returns whether the map has no keys.
    pub fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    /// Returns the value of `key` for a variable that refers to it, and sets
    /// [`Entry::is_variable`].
    pub(super) fn use_as_variable(&mut self, key: &str) -> Option<&Located> {
        let index = *self.latest.get(key)?;
        self.entries[index].is_variable = true;
        Some(&self.entries[index].value)
    }

    /// Adds all entries of another map, including replaced ones.
    pub(super) fn merge(&mut self, mut other: Map) {
        for entry in std::mem::take(&mut other.entries) {
            self.insert(entry);
        }
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        for entry in &mut self.entries {
            wipe(&mut entry.value);
        }
    }
}

/// Overwrites the texts of a configuration value. Maps do this themselves.
fn wipe(located: &mut Located) {
    if let Some(text) = &mut located.written {
        text.zeroize();
    }
    match &mut located.value {
        Value::String(text) => text.zeroize(),
        Value::Array(values) => values.iter_mut().for_each(wipe),
        _ => {}
    }
}

/// Compares the entries of two maps in order. Replaced entries are ignored.
impl PartialEq for Map {
    fn eq(&self, other: &Map) -> bool {
        self.iter().eq(other.iter())
    }
}
