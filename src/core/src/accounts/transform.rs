//! Rewriting of the subjects that match a pattern.

use super::function::Function;
use super::pattern::is_clean;
use crate::rng::Rng;
use crate::subject::{TOKEN_SEPARATOR, matches, tokens};

/// Length in bytes to which a subject may grow. It is half of the longest line on a route.
const SUBJECT_BYTES_MAX: usize = 32 * 1024;
/// Most bytes that the functions of a [`SubjectTransform`] may scan for one subject. Any user with
/// JetStream can write such a rule, and all streams wait for it.
const SCANNED_BYTES_MAX: usize = 1024 * 1024;

/// Rule that rewrites the subjects that match a pattern, which is called its *source*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transform(Box<[Function]>);

/// Pair of patterns whose subjects correspond to each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Renaming {
    /// Pattern in the importing account.
    pub(super) local: Box<[u8]>,
    /// Rewrites a subject of the exporter to that of the importer.
    pub(super) to_local: Transform,
    /// Rewrites a subject of the importer to that of the exporter.
    pub(super) to_exporter: Transform,
}

/// Source and destination in the syntax of mappings, for the subjects of streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectTransform {
    source: Box<str>,
    transform: Transform,
}

impl SubjectTransform {
    /// Parses a rule. An empty source matches every subject, and an empty destination keeps it.
    pub fn new(source: &str, destination: &str) -> Result<Self, String> {
        let source = if source.is_empty() { ">" } else { source };
        if !is_clean(source.as_bytes()) {
            return Err("invalid subject".into());
        }
        let transform = match destination {
            "" => Transform::identity(),
            // A stream from nats-server can have stored its messages under subjects with braces.
            _ => Transform::build(source, destination, |token, stars| match token {
                "*" => Err(STAR_IN_DESTINATION.into()),
                _ => Function::parse_with_braces(token, stars),
            })?,
        };
        let source = source.into();
        Ok(SubjectTransform { source, transform })
    }

    /// Returns the pattern of the subjects that the rule rewrites.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Returns a pattern that matches all new subjects, or `None` if the rule changes no subject.
    pub fn destinations(&self) -> Option<Vec<u8>> {
        if self.transform == Transform::identity() {
            return None;
        }
        let mut pattern = Vec::new();
        for function in &self.transform.0 {
            pattern.push(match function {
                Function::Literal(text) => &text[..],
                Function::Copy(_) | Function::Partition(..) | Function::Random(_) => b"*",
                Function::Rest(_) | Function::Split(..) | Function::Cut(..) => b">",
            });
            if pattern.ends_with(&[b">"]) {
                break;
            }
        }
        Some(pattern.join(&TOKEN_SEPARATOR))
    }

    /// Appends the new subject. `seed` decides the results of the function `random`.
    ///
    /// Returns `false` and appends nothing if `subject` does not match the source, or if the result
    /// is too long or too much work, or has an empty token, a blank or a control character.
    pub fn apply(&self, subject: &[u8], seed: u64, out: &mut Vec<u8>) -> bool {
        let mut rng = Rng::new(seed);
        self.transform.0.len() * subject.len() <= SCANNED_BYTES_MAX
            && matches(self.source.as_bytes(), subject)
            && self.transform.apply(subject, |bound| rng.below(bound), out)
    }
}

impl Transform {
    /// Parses the destination of a mapping. It may omit or repeat each `*` of the source.
    pub(super) fn parse(source: &str, destination: &str) -> Result<Self, String> {
        Self::build(source, destination, |token, stars| match token {
            "*" => Err(STAR_IN_DESTINATION.into()),
            _ => Function::parse(token, stars),
        })
    }

    /// Returns the transform that writes `subject`, whatever is published.
    fn constant(subject: &str) -> Self {
        Transform([Function::Literal(subject.as_bytes().into())].into())
    }

    /// Returns the transform that keeps every subject.
    pub(super) fn identity() -> Self {
        Transform([Function::Rest(0)].into())
    }

    /// Builds a transform. `parse` gets each token but `>`, and the positions of the source's `*`.
    fn build(
        source: &str,
        destination: &str,
        mut parse: impl FnMut(&str, &[usize]) -> Result<Function, String>,
    ) -> Result<Self, String> {
        let positions = |wanted| (0..).zip(source.split('.')).filter(move |t| t.1 == wanted);
        let stars: Vec<usize> = positions("*").map(|(position, _)| position).collect();
        let mut rest = positions(">").map(|(position, _)| position).next();
        let mut functions = Vec::new();
        for token in destination.split('.') {
            if let Some(Function::Rest(_)) = functions.last() {
                return Err("> must be the last token".into());
            }
            functions.push(match token {
                ">" => Function::Rest(rest.take().ok_or(UNEQUAL_ENDS)?),
                _ => parse(token, &stars)?,
            });
        }
        match rest {
            Some(_) => Err(UNEQUAL_ENDS.into()),
            None => Ok(Transform(functions.into())),
        }
    }

    /// Appends the new subject for a subject that matches the source. `random` returns a number
    /// below its argument.
    ///
    /// Returns `false` and appends nothing if the result is too long, or has an empty token, a
    /// blank, a control character or a `>` before its end. Other wildcards pass, because the
    /// requests of JetStream contain patterns.
    pub(super) fn apply(
        &self,
        subject: &[u8],
        mut random: impl FnMut(usize) -> usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let start = out.len();
        for (index, function) in self.0.iter().enumerate() {
            if index > 0 {
                out.push(TOKEN_SEPARATOR);
            }
            function.write(subject, &mut random, out);
            let len = out.len() - start;
            if len > SUBJECT_BYTES_MAX && len > subject.len() {
                out.truncate(start);
                return false;
            }
        }
        let is_valid = is_clean(&out[start..]);
        if !is_valid {
            out.truncate(start);
        }
        is_valid
    }

    /// Works like [`apply`](Self::apply) for the transform of an import, which is never random.
    pub(super) fn rename(&self, subject: &[u8], out: &mut Vec<u8>) -> bool {
        self.apply(subject, |_| 0, out)
    }
}

const STAR_IN_DESTINATION: &str = "a destination names a wildcard as $1 or {{wildcard(1)}}";
const UNEQUAL_ENDS: &str = "either both subjects or none must end with >";

impl Renaming {
    /// Pairs one subject of the exporter with a whole local pattern. Requests on all of its
    /// subjects go to that one. As in nats-server, subscribers see the pattern as the subject.
    pub(super) fn of_literal(exported: &str, local: &str) -> Self {
        Renaming {
            local: local.as_bytes().into(),
            to_local: Transform::constant(local),
            to_exporter: Transform::constant(exported),
        }
    }

    /// Pairs the exporter's pattern with a local one, whose `*` stand for those of the exporter in
    /// their order. With `has_references`, `$1` and `{{wildcard(1)}}` stand for the first one.
    pub(super) fn new(exported: &str, local: &str, has_references: bool) -> Result<Self, String> {
        let mut stars_seen = 0;
        let to_local = Transform::build(exported, local, |token, stars| match token {
            "*" => {
                stars_seen += 1;
                let position = stars.get(stars_seen - 1).ok_or("too many wildcards")?;
                Ok(Function::Copy(*position))
            }
            _ if has_references => Function::parse(token, stars),
            _ => Ok(Function::Literal(token.as_bytes().into())),
        })?;
        let literal = |token: &[u8]| Function::Literal(token.into());
        let mut inverse: Vec<_> = tokens(exported.as_bytes()).map(literal).collect();
        let mut pattern: Vec<&[u8]> = Vec::new();
        for (position, function) in to_local.0.iter().enumerate() {
            pattern.push(match function {
                Function::Literal(text) => text,
                Function::Rest(from) => {
                    inverse[*from] = Function::Rest(position);
                    b">"
                }
                Function::Copy(from) if inverse[*from] == literal(b"*") => {
                    inverse[*from] = Function::Copy(position);
                    b"*"
                }
                Function::Copy(_) => return Err("a wildcard is used twice".into()),
                _ => return Err("an import can only use the function wildcard".into()),
            });
        }
        if inverse.contains(&literal(b"*")) {
            return Err("not using all of the token wildcards".into());
        }
        Ok(Renaming {
            local: pattern.join(&TOKEN_SEPARATOR).into(),
            to_exporter: Transform(inverse.into()),
            to_local,
        })
    }
}
