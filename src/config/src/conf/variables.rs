//! Variables of the configuration language. They refer to other keys or to the environment.

use gnatsd_core::position::Position;
use zeroize::Zeroizing;

use super::error::{ConfError, Problem};
use super::lexer::Scalar;
use super::limits::NESTING_MAX;
use super::parser::{Document, Parser};
use super::value::{Located, Value};

/// Minimum number of bytes that each value in a variable expansion counts toward
/// [`INPUT_BYTES_MAX`](super::INPUT_BYTES_MAX).
const VALUE_BYTES_MIN: usize = 64;

impl Parser<'_> {
    /// Resolves a variable. If it is missing or invalid, records the error and substitutes the
    /// variable's name so that parsing can continue.
    pub(super) fn resolve(
        &mut self,
        document: &mut Document<'_>,
        name: String,
        position: &Position,
        depth: usize,
    ) -> Result<Located, ConfError> {
        match self.look_up(document, name.clone(), position, depth) {
            // In an environment variable, the error is about that variable.
            Err(error) if error.problem.is_variable() && self.open_variables.is_empty() => {
                self.report(error)?;
                Ok(Located {
                    value: Value::String(name),
                    position: position.clone(),
                    written: None,
                    is_quoted: false,
                    is_variable: true,
                })
            }
            result => result,
        }
    }

    /// Looks up the value of a variable. Keys in inner maps take precedence over keys in outer
    /// maps, and environment variables come last.
    fn look_up(
        &mut self,
        document: &mut Document<'_>,
        name: String,
        position: &Position,
        depth: usize,
    ) -> Result<Located, ConfError> {
        for scope in document.scopes.iter_mut().rev() {
            if let Some(found) = scope.use_as_variable(&name) {
                self.count_copy(&found.value, position, depth)?;
                return Ok(found.clone());
            }
        }
        let Some(text) = self.sources.variable(&name) else {
            let line = position.line;
            return Err(Problem::VariableNotFound { name, line }.at(position.clone()));
        };
        if self.open_variables.contains(&name) {
            return Err(Problem::VariableCycle(name).at(position.clone()));
        }
        let text = Zeroizing::new(text);
        self.open_variables.push(name.clone());
        let result = self.environment(&name, &text, depth + 1);
        self.open_variables.pop();
        match result {
            Ok(found) => {
                self.count_copy(&found.value, position, depth)?;
                Ok(found)
            }
            // These errors apply to the whole configuration. Any other error only means that the
            // variable has no valid value.
            Err(ConfError {
                problem:
                    problem @ (Problem::VariableCycle(_) | Problem::TooDeep | Problem::TooLarge),
                ..
            }) => Err(problem.at(position.clone())),
            Err(_) => Err(Problem::VariableValue(name).at(position.clone())),
        }
    }

    /// Parses an environment variable's contents as a single value.
    ///
    /// Numbers and booleans are parsed, as is anything that starts like a quoted string, array, map
    /// or variable. Everything else is taken verbatim, so a password may contain any character.
    fn environment(&mut self, name: &str, text: &str, depth: usize) -> Result<Located, ConfError> {
        let text = text.trim_matches(|c: char| c.is_ascii_whitespace());
        let mut document = Document::new(&format!("${name}"), text.as_bytes(), None);
        if text.starts_with(['[', '{', '(', '\'', '"', '$']) {
            let mut found = self.value(&mut document, depth, false)?;
            let lexer = &mut document.lexer;
            if lexer.peek().is_some() {
                return Err(lexer.error(Problem::AfterTopValue(lexer.found())));
            }
            if let (Value::String(text), None) = (&found.value, &found.written) {
                found.written = Some(text.clone());
            }
            return Ok(found);
        }
        let position = document.lexer.position();
        let value = match document.lexer.scalar(false) {
            Ok(Scalar::Value(value))
                if document.lexer.peek().is_none() && !matches!(value, Value::String(_)) =>
            {
                value
            }
            _ => Value::String(text.to_owned()),
        };
        Ok(Located {
            value,
            position,
            written: Some(text.to_owned()),
            is_quoted: false,
            is_variable: true,
        })
    }

    /// Counts `value` against the size limit for variable expansion, which keeps nested variables
    /// from growing exponentially.
    fn count_copy(
        &mut self,
        value: &Value,
        position: &Position,
        depth: usize,
    ) -> Result<(), ConfError> {
        if depth >= NESTING_MAX {
            return Err(Problem::TooDeep.at(position.clone()));
        }
        let bytes = VALUE_BYTES_MIN
            + match value {
                Value::String(text) => text.len(),
                Value::Map(map) => map.iter().map(|entry| entry.key.len()).sum(),
                _ => 0,
            };
        let Some(left) = self.copied_bytes_left.checked_sub(bytes) else {
            return Err(Problem::TooLarge.at(position.clone()));
        };
        self.copied_bytes_left = left;
        match value {
            Value::Array(values) => values
                .iter()
                .try_for_each(|item| self.count_copy(&item.value, position, depth + 1)),
            Value::Map(map) => map
                .iter()
                .try_for_each(|entry| self.count_copy(&entry.value.value, position, depth + 1)),
            _ => Ok(()),
        }
    }
}
