//! Reads the JSON of a JWT as Go does. Names have any case, and a missing field or `null` is zero.

use serde_json::{Map, Value};

use super::denial::Denial;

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
        if found.next().is_some() {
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

    pub(super) fn texts(self, name: &str) -> Result<Vec<&'a str>, Denial> {
        self.read(name, |value| {
            value.as_array()?.iter().map(Value::as_str).collect()
        })
    }

    pub(super) fn objects(self, name: &str) -> Result<Vec<Fields<'a>>, Denial> {
        let object = |item: &'a Value| item.as_object().map(Fields::new);
        self.read(name, |value| value.as_array()?.iter().map(object).collect())
    }
}
