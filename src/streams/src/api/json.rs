//! JSON with the rules of Go: keys match in any case, and `null` leaves a field at its default.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde_json::{Error, Value};

use super::error::{ApiError, refuse};

/// Largest body of a request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Parses the body of a request. An empty one counts as `{}`. With `is_strict`, an unknown field is
/// an error.
pub fn parse<T: DeserializeOwned>(body: &[u8], is_strict: bool) -> Result<T, ApiError> {
    convert(&parse_value(body)?, is_strict)
}

pub(super) fn parse_value(body: &[u8]) -> Result<Value, ApiError> {
    refuse! {
        body.len() > REQUEST_BYTES_MAX =>
            ApiError::invalid_json(format!("the request exceeds {REQUEST_BYTES_MAX} bytes")),
    }
    match body.trim_ascii() {
        b"" | b"null" => Ok(Value::Object(Default::default())),
        body => serde_json::from_slice(body).map_err(ApiError::invalid_json),
    }
}

pub(super) fn convert<T: DeserializeOwned>(value: &Value, is_strict: bool) -> Result<T, ApiError> {
    let reader = Reader {
        value,
        field: "",
        is_strict,
    };
    T::deserialize(reader)
        .map_err(|error| ApiError::invalid_json(format!("{:.300}", error.to_string())))
}

/// Deserializer of one JSON value. It knows the name of its field for error messages.
#[derive(Clone, Copy)]
struct Reader<'a> {
    value: &'a Value,
    field: &'static str,
    is_strict: bool,
}

impl Reader<'_> {
    fn locate(self, error: Error) -> Error {
        match self.field {
            "" => error,
            field => Error::custom(format_args!("field {field:?}: {error}")),
        }
    }
}

impl<'a> IntoDeserializer<'a, Error> for Reader<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> Deserializer<'a> for Reader<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        self.value
            .deserialize_any(visitor)
            .map_err(|error| self.locate(error))
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Array(items) = self.value else {
            return Err(self.locate(Error::custom("expected an array")));
        };
        let items = items.iter().map(|value| Reader { value, ..self });
        visitor.visit_seq(SeqDeserializer::new(items))
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let result = self.value.deserialize_enum(name, variants, visitor);
        result.map_err(|error| self.locate(error))
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Value::Object(object) = self.value else {
            return Err(self.locate(Error::custom("expected an object")));
        };
        let mut known = Vec::new();
        for (key, value) in object {
            match fields.iter().find(|field| field.eq_ignore_ascii_case(key)) {
                Some(&field) if !value.is_null() => known.push((
                    field,
                    Reader {
                        value,
                        field,
                        ..self
                    },
                )),
                None if self.is_strict => {
                    return Err(Error::custom(format_args!("json: unknown field {key:?}")));
                }
                _ => {}
            }
        }
        visitor.visit_map(MapDeserializer::new(known.into_iter()))
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct tuple tuple_struct map identifier ignored_any
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Defines structs for JSON objects, in which each field may be missing. The fields in `if_set` are
/// not written while they have their default value.
macro_rules! objects {
    ($(
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident { $($(#[$a:meta])* $field:ident: $type:ty,)* }
        $(if_set { $($(#[$b:meta])* $optional:ident: $optional_type:ty,)* })?;
    )*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        $(#[$meta])*
        $visibility struct $name {
            $(
                #[doc = concat!("The field `", stringify!($field), "`.")]
                $(#[$a])*
                $visibility $field: $type,
            )*
            $($(
                #[doc = concat!("The field `", stringify!($optional), "`.")]
                #[serde(skip_serializing_if = "super::json::is_default")]
                $(#[$b])*
                $visibility $optional: $optional_type,
            )*)?
        }
    )*};
}
pub(super) use objects;

/// Defines enums for JSON strings. The first value is the default, which `""` selects, too.
macro_rules! choices {
    ($(
        $(#[$meta:meta])*
        enum $name:ident {
            $default:ident = $text:literal $(| $alias:literal)?
            $(, $other:ident = $other_text:literal)* $(,)?
        }
    )*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name {
            #[doc = concat!("The value `", $text, "`.")]
            #[default]
            #[serde(rename = $text, alias = "" $(, alias = $alias)?)]
            $default,
            $(
                #[doc = concat!("The value `", $other_text, "`.")]
                #[serde(rename = $other_text)]
                $other,
            )*
        }
    )*};
}
pub(super) use choices;
