//! Fills in the functions, such as `{{name()}}`, in the subjects of a scope.

use gnatsd_core::auth::{Label, Scope};
use serde_json::{Map, Value};

use super::denial::{Denial, demand};
use super::fields::Fields;

/// Most subjects that the functions in one list may give. Source: nats-server 2.15.
const SUBJECTS_MAX: usize = 4096;
/// Most tokens in these subjects. Each costs about 500 bytes in the permissions of a connection.
pub(super) const TOKENS_MAX: usize = 8 * SUBJECTS_MAX;
/// Most bytes that are copied for one list.
const TEXT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A scope, and the user to whom it is applied.
pub(super) struct Template<'a> {
    pub(super) scope: &'a Scope,
    /// The parsed template of the scope.
    pub(super) claims: Map<String, Value>,
    pub(super) account_key: &'a str,
    pub(super) user_key: &'a str,
    pub(super) user: &'a Label,
}

impl Template<'_> {
    pub(super) fn fields(&self) -> Fields<'_> {
        Fields::new(&self.claims)
    }

    /// Returns the subjects with each combination of values. A missing or unusable value gives an
    /// error in the list. An unknown function, or too large a result, is an error of the whole.
    pub(super) fn fill(&self, subjects: &[&str]) -> Result<Vec<Result<String, Denial>>, Denial> {
        let mut filled = Vec::new();
        let (mut bytes, mut tokens) = (0, 0);
        for subject in subjects {
            let mut texts = vec![(*subject).to_owned()];
            for call in calls(subject) {
                let mut values = self.values(call)?;
                let count = values.len();
                bytes += self.user.tags.len() + self.scope.account_tags.len();
                values.retain(|value| is_plain(value));
                if values.len() < count.max(1) {
                    filled.push(Err(
                        Denial::fault("the scope lacks a plain value for").quoting(call)
                    ));
                }
                let count = texts.len() * values.len();
                let longest = |all: &mut dyn Iterator<Item = usize>| all.max().unwrap_or(0);
                let growth =
                    longest(&mut values.iter().map(|it| it.len())) * subject.matches(call).count();
                bytes +=
                    subject.len() + count * (longest(&mut texts.iter().map(String::len)) + growth);
                let fits = filled.len() + count <= SUBJECTS_MAX && bytes <= TEXT_BYTES_MAX;
                demand(fits, "the scope gives too many subjects")?;
                texts = texts
                    .iter()
                    .flat_map(|text| values.iter().map(|value| text.replace(call, value)))
                    .collect();
            }
            tokens += texts.iter().map(|it| it.split('.').count()).sum::<usize>();
            demand(tokens <= TOKENS_MAX, "the scope gives too many tokens")?;
            filled.extend(texts.into_iter().map(Ok));
        }
        Ok(filled)
    }

    fn values(&self, call: &str) -> Result<Vec<&str>, Denial> {
        let function = call[2..call.len() - 2].trim().to_lowercase();
        Ok(
            match function.strip_suffix(')').and_then(|it| it.split_once('(')) {
                Some(("name", "")) => vec![&self.user.name],
                Some(("subject", "")) => vec![self.user_key],
                Some(("account-name", "")) => vec![&self.scope.account_name],
                Some(("account-subject", "")) => vec![self.account_key],
                Some(("tag", key)) => tag_values(&self.user.tags, key),
                Some(("account-tag", key)) => tag_values(&self.scope.account_tags, key),
                _ => return Err(Denial::fault("the scope has an unknown function").quoting(call)),
            },
        )
    }
}

/// Returns the different texts in double braces, with the braces.
fn calls(mut subject: &str) -> Vec<&str> {
    let mut calls = Vec::new();
    while let Some(start) = subject.find("{{")
        && let Some(len) = subject[start..].find("}}")
    {
        let (call, rest) = subject[start..].split_at(len + 2);
        calls.push(call);
        subject = rest;
    }
    calls.sort_unstable();
    calls.dedup();
    calls
}

fn tag_values<'a>(tags: &'a [String], key: &str) -> Vec<&'a str> {
    let value = |tag: &'a String| tag.strip_prefix(key)?.strip_prefix(':');
    tags.iter().filter_map(value).collect()
}

/// Returns whether a value can neither widen a subject, name a queue group, nor call a function.
fn is_plain(value: &str) -> bool {
    !value.is_empty()
        && !value.contains(|c: char| "*>{}".contains(c) || c.is_whitespace() || c.is_control())
}
