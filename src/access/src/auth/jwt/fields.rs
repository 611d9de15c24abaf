//! Reads the JSON of a JWT as Go does. Names have any case, and a missing field or `null` is zero.

use serde_json::{Map, Value};

use super::denial::Denial;
use crate::auth::nkey::{self, KeyKind};

/// A JSON object, or a missing one. A field of the wrong type is an error.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(Option<&'a Map<String, Value>>);

impl<'a> Fields<'a> {
    pub(super) fn new(object: &'a Map<String, Value>) -> Self {
        Fields(Some(object))
    }

    pub(super) fn is_present(self) -> bool {
        self.0.is_some()
    }

    fn read<T: Default>(
        self,
        name: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<T, Denial> {
        let all = self.0.into_iter().flatten();
        let mut found =
            all.filter(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
        let Some((_, value)) = found.next() else {
            return Ok(T::default());
        };
        if found.any(|(_, other)| other != value) {
            return Err(Denial::fault(format!("{name} is given twice")));
        }
        convert(value).ok_or_else(|| Denial::fault(format!("{name} has the wrong type")))
    }

    pub(super) fn has(self, name: &str) -> bool {
        self.read(name, |_| Some(true)) != Ok(false)
    }

    pub(super) fn text(self, name: &str) -> Result<&'a str, Denial> {
        self.read(name, Value::as_str)
    }

    pub(super) fn number(self, name: &str) -> Result<i64, Denial> {
        self.read(name, Value::as_i64)
    }

    pub(super) fn flag(self, name: &str) -> Result<bool, Denial> {
        self.read(name, Value::as_bool)
    }

    pub(super) fn object(self, name: &str) -> Result<Fields<'a>, Denial> {
        self.read(name, |value| value.as_object().map(Some))
            .map(Fields)
    }

    pub(super) fn to_map(self) -> Map<String, Value> {
        self.0.cloned().unwrap_or_default()
    }

    /// Copies the fields that are present. `names` are separated by blanks.
    pub(super) fn select(self, names: &str) -> Result<Map<String, Value>, Denial> {
        let present = names.split(' ').filter(|name| self.has(name));
        present
            .map(|name| Ok((name.to_owned(), self.read(name, |it| Some(it.clone()))?)))
            .collect()
    }

    /// Reads an object whose names are data, so that their case matters.
    pub(super) fn entries<T>(
        self,
        name: &str,
        convert: impl Fn(&'a Value) -> Option<T>,
    ) -> Result<Vec<(String, T)>, Denial> {
        self.read(name, |value| {
            let all = value.as_object()?.iter().filter(|it| !it.1.is_null());
            all.map(|(key, value)| Some((key.clone(), convert(value)?)))
                .collect()
        })
    }

    pub(super) fn list(self, name: &str) -> Result<&'a [Value], Denial> {
        self.read(name, |value| value.as_array().map(Vec::as_slice))
    }

    /// Reads a public key, which must be present.
    pub(super) fn key(self, name: &str, kind: KeyKind) -> Result<&'a str, Denial> {
        let text = self.text(name)?;
        decode_key(name, kind, text).map(|_| text)
    }

    pub(super) fn keys(self, name: &str, kind: KeyKind) -> Result<Vec<String>, Denial> {
        let checked = |text: &str| decode_key(name, kind, text).map(|_| text.to_owned());
        self.texts(name)?.into_iter().map(checked).collect()
    }

    /// Reads a limit. -1 means none. A missing or lower one is 0.
    pub(super) fn limit(self, name: &str) -> Result<Option<usize>, Denial> {
        match self.number(name)? {
            -1 => Ok(None),
            max => Ok(Some(max.try_into().unwrap_or(0))),
        }
    }

    pub(super) fn texts(self, name: &str) -> Result<Vec<&'a str>, Denial> {
        self.read(name, |value| {
            value
                .as_array()?
                .iter()
                .map(|it| it.as_str().or(it.as_null().map(|()| "")))
                .collect()
        })
    }

    pub(super) fn objects(self, name: &str) -> Result<Vec<Fields<'a>>, Denial> {
        self.read(name, as_objects)
    }
}

pub(super) fn as_object(value: &Value) -> Option<Fields<'_>> {
    value.as_object().map(Fields::new)
}

pub(super) fn as_objects(value: &Value) -> Option<Vec<Fields<'_>>> {
    value.as_array()?.iter().map(as_object).collect()
}

/// Decodes the public key in the field `name`.
pub(super) fn decode_key(name: &str, kind: KeyKind, text: &str) -> Result<[u8; 32], Denial> {
    nkey::decode(kind, text).map_err(|error| Denial::fault(format!("{name} is invalid: {error}")))
}
