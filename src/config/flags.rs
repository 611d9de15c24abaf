//! Flags of the command line: their definition, their effect, and the usage text.
//!
//! A flag is a part of the option that it sets, see [`Opt`]. `cli.rs` parses the arguments.

use super::block::{Effect, Opt};
use super::cli::{self, GivenFlag, ValueKind, invalid_value};
use super::draft::Draft;
use super::findings::Findings;
use super::options::PARTS;

/// Definition of a command-line flag.
#[derive(Debug)]
pub(crate) struct Flag {
    /// All names of the flag, without dashes. Each can be typed with one dash or two.
    pub(super) names: &'static [&'static str],
    pub(super) kind: ValueKind,
    /// Whether the flag is applied after all other flags.
    pub(super) is_last: bool,
    /// The flag's entry in the usage text. `None` if the flag has no effect or is also hidden in
    /// gnatsd 1.2.0.
    help: Option<Help>,
}

/// A flag's entry in the usage text.
#[derive(Debug)]
struct Help {
    section: Section,
    /// Flag syntax as shown to the user, such as `-c, --config <file>`.
    form: &'static str,
    text: &'static str,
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

/// Headings of the usage text. Two empty lines precede the last section, as in gnatsd 1.2.0.
const SECTIONS: [(Section, &str); 6] = [
    (Section::Server, "\nServer Options:\n"),
    (Section::Logging, "\nLogging Options:\n"),
    (Section::Authorization, "\nAuthorization Options:\n"),
    (Section::Tls, "\nTLS Options:\n"),
    (Section::Cluster, "\nCluster Options:\n"),
    (Section::Common, "\n\nCommon Options:\n"),
];

/// Order of the flags in the usage text, matching gnatsd 1.2.0. Flags not listed here go at the end
/// of their section, in definition order.
const ORDER: [&str; 25] = [
    "a",
    "p",
    "P",
    "m",
    "ms",
    "c",
    "sl",
    "client_advertise", // server
    "l",
    "T",
    "s",
    "r",
    "D",
    "V",
    "DV", // logging
    "tls",
    "tlscert",
    "tlskey",
    "tlsverify",
    "tlscacert", // TLS
    "routes",
    "cluster",
    "no_advertise",
    "cluster_advertise",
    "connect_retries", // cluster
];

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

/// Configuration block whose options can also be set by command-line flags.
pub(super) struct Part<T: 'static> {
    pub(super) tables: &'static [&'static [Opt<T>]],
    /// Accessor for this block within the draft options.
    pub(super) of: fn(&mut Draft) -> &mut T,
}

/// Type-erased interface to the flags of one configuration block.
pub(super) trait FlagTable: Sync {
    /// Returns the block's flags, each paired with whether its value is secret.
    fn flags(&self) -> Vec<(&'static Flag, bool)>;

    /// Applies a flag to the draft options. Returns `None` if the flag is not in this table, or an
    /// error message if its value is invalid.
    fn apply(
        &self,
        given: &GivenFlag,
        draft: &mut Draft,
        findings: &mut Findings,
    ) -> Option<Result<(), String>>;
}

impl<T> FlagTable for Part<T> {
    fn flags(&self) -> Vec<(&'static Flag, bool)> {
        let options = self.tables.iter().copied().flatten();
        let flag = |option: &'static Opt<T>| Some((option.flag.as_ref()?, option.is_secret));
        options.filter_map(flag).collect()
    }

    fn apply(
        &self,
        given: &GivenFlag,
        draft: &mut Draft,
        findings: &mut Findings,
    ) -> Option<Result<(), String>> {
        let has_flag = |option: &&'static Opt<T>| {
            let flag = option.flag.as_ref();
            flag.is_some_and(|flag| flag.names == given.flag.names)
        };
        let option = self.tables.iter().copied().flatten().find(has_flag)?;
        let typed = &given.typed;
        Some(match &option.effect {
            Effect::Set(set) => set((self.of)(draft), &given.value.to_value()).map_err(|reason| {
                let name = typed.trim_start_matches('-');
                invalid_value(&given.value.to_string(), name, reason)
            }),
            Effect::Unsupported if !given.value.is_zero_value() => {
                Err(format!("flag {typed} is not supported yet"))
            }
            Effect::Missing(consequence) if !given.value.is_zero_value() => {
                findings.missing(&format!("flag {typed}"), consequence);
                Ok(())
            }
            _ => Ok(()),
        })
    }
}

/// Returns the flag with this name. Names are case-sensitive.
pub(super) fn find(name: &str) -> Option<&'static Flag> {
    all()
        .find(|(flag, _)| flag.names.contains(&name))
        .map(|(flag, _)| flag)
}

/// Locates secrets in the command-line arguments, excluding the program name.
///
/// Returns the argument index and byte length of each secret. A secret is always a suffix of its
/// argument.
pub fn secret_values(arguments: Vec<String>) -> Vec<(usize, usize)> {
    let is_secret =
        |flag: &Flag| all().any(|(one, is_secret)| is_secret && one.names == flag.names);
    // The server does not start with invalid arguments.
    let given = cli::parse(arguments).map_or_else(|_| Vec::new(), |line| line.given);
    let secrets = given.iter().filter(|one| is_secret(one.flag));
    secrets
        .map(|one| (one.argument, one.value.to_string().len()))
        .collect()
}

/// Returns every server flag, paired with whether its value is secret.
pub(super) fn all() -> impl Iterator<Item = (&'static Flag, bool)> {
    PARTS.iter().flat_map(|part| part.flags())
}

/// Applies flags in command-line order, deferring those marked `is_last`. Invalid flags are
/// skipped.
///
/// # Errors
///
/// Returns the first error message.
pub(super) fn apply(
    given: &[GivenFlag],
    draft: &mut Draft,
    findings: &mut Findings,
) -> Result<(), String> {
    let (last, first): (Vec<_>, Vec<_>) = given.iter().partition(|one| one.flag.is_last);
    let mut result = Ok(());
    for one in first.into_iter().chain(last) {
        let applied = PARTS
            .iter()
            .find_map(|part| part.apply(one, draft, findings));
        result = result.and(applied.unwrap_or(Ok(())));
    }
    result
}

/// Returns the usage text, a superset of the one printed by gnatsd 1.2.0.
pub fn usage() -> String {
    let mut flags: Vec<&Flag> = all().map(|(flag, _)| flag).collect();
    let order = |flag: &&Flag| ORDER.iter().position(|name| *name == flag.names[0]);
    flags.sort_by_key(|flag| order(flag).unwrap_or(ORDER.len()));
    let mut text = "\nUsage: gnatsd [options]\n".to_owned();
    for (section, heading) in SECTIONS {
        text += heading;
        let helps = flags.iter().filter_map(|flag| flag.help.as_ref());
        for help in helps.filter(|help| help.section == section) {
            text += &format!("    {:<32} {}\n", help.form, help.text);
        }
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests;
