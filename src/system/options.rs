//! Decodes the payload of a request into filters and into the parameters of a monitoring page.
//!
//! Any user can send a payload. This module only checks the types in it and does no arithmetic. The
//! pages check the values, as they do for HTTP.

use serde_json::{Map, Value};

use crate::monitor::Query;

/// Option of a request: its name in the payload, its type, and the parameter of the page.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opt(
    pub(super) &'static str,
    pub(super) Kind,
    pub(super) &'static str,
);

/// Type of an option.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// A boolean. If it is true, the parameter gets this value.
    Flag(&'static str),
    /// A signed integer.
    Number,
    /// An unsigned integer.
    Id,
    /// The state of connections: 0 for open ones, 1 for closed ones and 2 for all.
    State,
    Text,
    /// A list of strings, which repeats the parameter.
    Texts,
}

impl Kind {
    /// Returns the values of the parameter, or `None` if `value` has another type.
    fn convert(self, value: &Value) -> Option<Vec<String>> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Some(match self {
            Kind::Flag(set) => Vec::from_iter(value.as_bool()?.then(|| set.to_owned())),
            Kind::Number => vec![value.as_i64()?.to_string()],
            Kind::Id => vec![value.as_u64()?.to_string()],
            Kind::State => {
                let at = usize::try_from(value.as_u64()?).ok()?;
                vec![(*["open", "closed", "all"].get(at)?).to_owned()]
            }
            Kind::Text => vec![text(value)?],
            Kind::Texts => value.as_array()?.iter().map(text).collect::<Option<_>>()?,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Kind::Flag(_) => "true or false",
            Kind::Number => "an integer",
            Kind::Id => "an integer that is not negative",
            Kind::State => "0, 1 or 2",
            Kind::Text => "a string",
            Kind::Texts => "a list of strings",
        }
    }
}

/// Options that select the servers which answer.
const FILTERS: [Opt; 6] = [
    Opt("server_name", Kind::Text, "server_name"),
    Opt("cluster", Kind::Text, "cluster"),
    Opt("host", Kind::Text, "host"),
    Opt("domain", Kind::Text, "domain"),
    Opt("tags", Kind::Texts, "tags"),
    Opt("exact_match", Kind::Flag("1"), "exact_match"),
];

/// What the filters of a request are compared with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identity<'a> {
    pub(super) name: &'a str,
    pub(super) cluster: &'a str,
    /// JetStream domain. Only a server that stores streams has one.
    pub(super) domain: &'a str,
    pub(super) host: &'a str,
    /// Tags in lower case.
    pub(super) tags: &'a [String],
}

/// Decoded payload of a request.
#[derive(Debug)]
pub(super) struct RequestOptions {
    filters: Query,
    pub(super) query: Query,
}

impl RequestOptions {
    /// Decodes the filters and the `options` in a payload. Other fields are ignored.
    ///
    /// # Errors
    /// Returns the text for the client if the payload is no JSON object, or an option has a wrong
    /// type. An empty payload and `null` are allowed.
    pub(super) fn parse(payload: &[u8], options: &[Opt]) -> Result<Self, String> {
        let fields: Option<Map<String, Value>> = match payload {
            [] => None,
            json => serde_json::from_slice(json).map_err(|error| error.to_string())?,
        };
        let fields = fields.unwrap_or_default();
        Ok(RequestOptions {
            filters: to_query(&fields, &FILTERS)?,
            query: to_query(&fields, options)?,
        })
    }

    /// Returns whether the filters select a server.
    pub(super) fn selects(&self, server: Identity<'_>) -> bool {
        let filter = |name| self.filters.text(name).map(String::from_utf8_lossy);
        let is_exact = filter("exact_match").is_some();
        let fits = |name, own: &str| {
            filter(name).is_none_or(|part| own == part || !is_exact && own.contains(&*part))
        };
        let has_tag = |tag| {
            let tag = String::from_utf8_lossy(tag).trim().to_lowercase();
            server.tags.contains(&tag)
        };
        fits("server_name", server.name)
            && fits("cluster", server.cluster)
            && fits("host", server.host)
            && filter("domain").is_none_or(|domain| domain == server.domain)
            && self.filters.texts("tags").all(has_tag)
    }
}

fn to_query(fields: &Map<String, Value>, options: &[Opt]) -> Result<Query, String> {
    let mut query = Query::default();
    for &Opt(name, kind, parameter) in options {
        if let Some(value) = fields.get(name).filter(|value| !value.is_null()) {
            let values = kind.convert(value);
            for value in values.ok_or_else(|| format!("{name} must be {}", kind.name()))? {
                query.push(parameter, &value);
            }
        }
    }
    Ok(query)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: [Opt; 4] = [
        Opt("detail", Kind::Flag("detail"), "subs"),
        Opt("subscriptions", Kind::Flag("1"), "subs"),
        Opt("limit", Kind::Number, "limit"),
        Opt("state", Kind::State, "state"),
    ];

    fn parse(payload: &str) -> Result<RequestOptions, String> {
        RequestOptions::parse(payload.as_bytes(), &OPTIONS)
    }

    #[test]
    fn options_become_parameters() {
        for (payload, name, want) in [
            ("", "subs", None),
            ("null", "subs", None),
            (r#"{"limit":null,"other":[]}"#, "limit", None),
            (
                r#"{"subscriptions":true,"detail":false}"#,
                "subs",
                Some("1"),
            ),
            (
                r#"{"subscriptions":true,"detail":true}"#,
                "subs",
                Some("detail"),
            ),
            (r#"{"limit":-5}"#, "limit", Some("-5")),
            (r#"{"state":1}"#, "state", Some("closed")),
        ] {
            let query = parse(payload).unwrap().query;
            assert_eq!(query.text(name), want.map(str::as_bytes), "{payload}");
        }
    }

    #[test]
    fn wrong_types_are_named() {
        for (payload, want) in [
            ("[]", "expected a map"),
            ("{broken", "line 1 column 2"),
            (r#"{"limit":"many"}"#, "limit must be an integer"),
            (r#"{"limit":1e30}"#, "limit must be an integer"),
            (r#"{"state":3}"#, "state must be 0, 1 or 2"),
            (r#"{"tags":[1]}"#, "tags must be a list of strings"),
        ] {
            let error = parse(payload).unwrap_err();
            assert!(error.contains(want), "{payload}: {error}");
        }
    }

    #[test]
    fn filters_match_parts_unless_they_are_exact() {
        let server = Identity {
            name: "east-1",
            cluster: "",
            domain: "",
            host: "0.0.0.0",
            tags: &["ssd".into(), "az:1".into()],
        };
        for (payload, want) in [
            (r#"{"server_name":"","cluster":"","tags":[]}"#, true),
            (r#"{"server_name":"st-"}"#, true),
            (r#"{"server_name":"st-","exact_match":true}"#, false),
            (r#"{"server_name":"east-1","exact_match":true}"#, true),
            (r#"{"server_name":"east-1","cluster":"c"}"#, false),
            (r#"{"host":"0.0","tags":["SSD","az:1"]}"#, true),
            (r#"{"tags":["ssd","az"]}"#, false),
            (r#"{"domain":"hub"}"#, false),
        ] {
            assert_eq!(parse(payload).unwrap().selects(server), want, "{payload}");
        }
    }
}
