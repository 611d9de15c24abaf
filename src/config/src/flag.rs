//! Definition of a command-line flag. A flag is a part of the option that it sets.

use super::cli::{self, ValueKind};

/// Flag of the server from the command line, with its value.
pub(super) type GivenFlag = cli::GivenFlag<&'static Flag>;

/// Definition of a command-line flag.
#[derive(Debug)]
pub(super) struct Flag {
    /// All names of the flag, without dashes. Each can be typed with one dash or two.
    pub(super) names: &'static [&'static str],
    pub(super) kind: ValueKind,
    /// Whether the flag is applied after all other flags.
    pub(super) is_last: bool,
    /// The flag's entry in the usage text. `None` if the flag has no effect or is also hidden in
    /// gnatsd 1.2.0.
    pub(super) help: Option<Help>,
}

/// A flag's entry in the usage text.
#[derive(Debug)]
pub(super) struct Help {
    pub(super) section: Section,
    /// Flag syntax as shown to the user, such as `-c, --config <file>`.
    pub(super) form: &'static str,
    /// Description of the flag. It may have several lines.
    pub(super) text: &'static str,
}

/// Section of the usage text. The order matches gnatsd 1.2.0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Server,
    Logging,
    Authorization,
    Tls,
    Cluster,
    Common,
}

/// Returns the name of a flag with its usual dashes: one for a short name, and two for a long one.
pub(super) fn with_dashes(name: &str) -> String {
    let is_short = name.len() <= 2 || name.chars().all(char::is_uppercase);
    format!("{}{name}", if is_short { "-" } else { "--" })
}

impl Flag {
    /// Creates a flag that is hidden from the usage text.
    pub(super) const fn hidden(names: &'static [&'static str], kind: ValueKind) -> Flag {
        Flag {
            names,
            kind,
            is_last: false,
            help: None,
        }
    }

    /// Creates a flag that is listed in the usage text.
    pub(super) const fn new(
        names: &'static [&'static str],
        kind: ValueKind,
        section: Section,
        form: &'static str,
        text: &'static str,
    ) -> Flag {
        Flag {
            names,
            kind,
            is_last: false,
            help: Some(Help {
                section,
                form,
                text,
            }),
        }
    }

    /// Marks the flag to be applied after all other flags.
    pub(super) const fn last(mut self) -> Flag {
        self.is_last = true;
        self
    }

    /// Returns the flag's value placeholder from the usage text, such as `file`.
    #[cfg(test)]
    pub(super) fn value_name(&self) -> Option<&'static str> {
        let (_, rest) = self.help.as_ref()?.form.split_once('<')?;
        rest.split('>').next()
    }

    /// Returns whether the usage text lists the flag in this section.
    pub(super) fn is_in(&self, section: Section) -> bool {
        let help = self.help.as_ref();
        help.is_some_and(|help| help.section == section)
    }
}
