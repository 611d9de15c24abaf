//! Puts the causes together for people. One dead member is one problem, however many streams it
//! holds.

use gnatsd_core::quote::Printable;
use serde::Serialize;

use super::kind::Cause;
use super::root::Root;

/// The [`Root`] with its symptoms, or the other causes of one kind.
#[derive(Debug, Serialize)]
pub(in crate::monitor) struct Problem {
    /// One or more descriptions of the problem. They can contain names from clients.
    pub(super) texts: Vec<String>,
    /// What the operator can do. Its commands name the item of the first text.
    pub(super) remedy: String,
    /// Id of the section of the start page with the details, or an empty string.
    section: &'static str,
    /// The texts of the causes that the root explains.
    pub(super) symptoms: Vec<String>,
}

impl Problem {
    /// Returns the first text and the remedy on one line, without control characters.
    pub(super) fn line(&self) -> String {
        Printable(format!("{} {}", self.texts[0], self.remedy).as_bytes()).to_string()
    }
}

/// Returns the problems, in the order of their gravest causes.
pub(super) fn of(causes: &[Cause], root: Option<&Root>) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut keys = Vec::new();
    for cause in causes {
        let root = root.filter(|_| cause.role.is_symptom);
        let key = root.is_none().then_some((cause.kind.name, cause.role));
        let at = keys.iter().position(|it| *it == key).unwrap_or_else(|| {
            keys.push(key);
            problems.push(Problem {
                texts: Vec::from_iter(root.map(|it| it.text.clone())),
                remedy: cause.remedy.clone(),
                section: root.map_or(cause.section, |it| it.section),
                symptoms: Vec::new(),
            });
            problems.len() - 1
        });
        match root {
            Some(_) => problems[at].symptoms.push(cause.text.clone()),
            None => problems[at].texts.push(cause.text.clone()),
        }
    }
    problems
}
