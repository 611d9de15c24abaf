//! Values of a parsed configuration.
//!
//! The parser creates these values, and the server reads its options from them.

use std::collections::HashMap;
use std::fmt;

use gnatsd_core::position::Position;
use zeroize::Zeroize;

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
    /// A string. Network addresses are also represented as strings.
    String(String),
    /// An integer, with any unit suffix such as `k` already applied.
    Integer(i64),
    /// A floating-point number.
    Float(f64),
    /// Boolean, written as `true`, `yes`, `on`, `false`, `no` or `off` without quotes.
    Bool(bool),
    /// Date and time in UTC, such as `2018-01-31T12:00:00Z`.
    Date(Date),
    /// Array of values, which may have different types.
    Array(Vec<Located>),
    /// A map of key-value pairs.
    Map(Map),
}

impl Value {
    /// Returns the type of the value for an error message, such as `a list`.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::String(_) => "a string",
            Value::Integer(_) => "a number",
            Value::Float(_) => "a number with a fraction",
            Value::Bool(_) => "a boolean",
            Value::Date(_) => "a date",
            Value::Array(_) => "a list",
            Value::Map(_) => "a block",
        }
    }
}

/// A configuration value and its source position. For a variable, the position points to the
/// reference rather than the definition.
#[derive(Clone, Debug, PartialEq)]
pub struct Located {
    /// The parsed value.
    pub value: Value,
    /// Position of the value's first character.
    pub position: Position,
    /// Original source text of a number, date or boolean, or of any scalar read from an environment
    /// variable. `None` otherwise.
    ///
    /// If a comment directly follows a number, as in `3#4`, it is included up to the next
    /// whitespace.
    pub written: Option<String>,
    /// Whether the value is a string in quotes.
    pub is_quoted: bool,
    /// Whether the value comes from a variable.
    pub is_variable: bool,
}

/// A key-value pair in a configuration map.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Key as written in the configuration. Keys that differ only in case are separate entries.
    pub key: String,
    /// Position of the key, or of its opening quote.
    pub key_position: Position,
    /// Whether the key and value are separated by `=` or `:` rather than by whitespace alone.
    pub has_separator: bool,
    /// Value of the configuration key.
    pub value: Located,
    /// Whether this key is referenced as a variable, in which case it need not be a known server
    /// option.
    pub is_variable: bool,
}

/// A configuration map that preserves source order. If a key is repeated, the last entry wins.
///
/// Strings are zeroed on drop because they may contain passwords.
///
/// # Cost
///
/// Insertion takes constant time. Overridden entries stay in memory until the map is dropped.
#[derive(Clone, Debug, Default)]
pub struct Map {
    entries: Vec<Entry>,
    /// Maps each key to the index of its last occurrence in `entries`.
    latest: HashMap<String, usize>,
}

impl Map {
    /// Appends an entry, overriding any earlier entry with the same key.
    pub fn insert(&mut self, mut entry: Entry) {
        if let Some(&before) = self.latest.get(&entry.key) {
            entry.is_variable |= self.entries[before].is_variable;
        }
        self.latest.insert(entry.key.clone(), self.entries.len());
        self.entries.push(entry);
    }

    /// Returns the entry for `key`. The lookup is case-sensitive.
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

    /// Iterates over the entries in source order, skipping those overridden by a later duplicate.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        let live = |(index, entry): &(usize, &Entry)| self.latest.get(&entry.key) == Some(index);
        self.entries
            .iter()
            .enumerate()
            .filter(live)
            .map(|(_, entry)| entry)
    }

    /// Iterates over all entries in source order, including those overridden by a later duplicate.
    pub fn iter_all(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Returns the number of distinct keys in the map.
    pub fn len(&self) -> usize {
        self.latest.len()
    }

    /// Returns whether the map has no keys.
    pub fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    /// Resolves a variable reference to `key` and sets the entry's [`Entry::is_variable`] flag.
    pub(super) fn use_as_variable(&mut self, key: &str) -> Option<&Located> {
        let index = *self.latest.get(key)?;
        self.entries[index].is_variable = true;
        Some(&self.entries[index].value)
    }

    /// Appends all entries from `other`, including overridden duplicates.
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

/// Zeroes the strings in a configuration value. Nested maps are skipped because they wipe
/// themselves on drop.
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

/// Compares two maps entry by entry, ignoring overridden duplicates.
impl PartialEq for Map {
    fn eq(&self, other: &Map) -> bool {
        self.iter().eq(other.iter())
    }
}
