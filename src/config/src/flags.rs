//! All flags of the server: finds them by name, applies them, and lists them in the usage text.

use std::iter;

use super::block::find_option;
use super::cli::{self, CommandLine};
use super::draft::Draft;
use super::findings::Findings;
use super::flag::{Flag, GivenFlag, Section, with_dashes};
use super::spelling::nearest;
use super::table::{PARTS, TOP_LEVEL};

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

/// Parses the server's command-line arguments, excluding the program name.
///
/// # Errors
///
/// Returns the message for the first invalid argument.
pub(super) fn parse(arguments: Vec<String>) -> Result<CommandLine<&'static Flag>, String> {
    let find = |name: &str| find(name).map(|flag| (flag, flag.kind));
    cli::parse_flags(arguments, find, hint)
}

/// Returns a line that says what an unknown flag may stand for, or `None` if nothing is similar.
fn hint(name: &str) -> Option<String> {
    let names = all().flat_map(|(flag, _)| flag.names.iter().copied());
    // A value may follow the name without a space, as in `-p4222`.
    let name = name.trim_end_matches(|c: char| c.is_ascii_digit());
    let near = find(name).map(|_| name).or_else(|| nearest(name, names));
    let key = find_option(TOP_LEVEL, name).filter(|option| option.flag.is_none());
    match (key, near) {
        (Some(_), _) => Some(format!(
            "{name} is a key of the configuration file (-c), not a flag."
        )),
        (None, near) => Some(format!("Did you mean {}?", with_dashes(near?))),
    }
}

/// Returns the output for a mistake on the command line: `message`, and a pointer to the help.
pub fn flag_error(program: &str, message: &str) -> String {
    format!("{message}\nRun \"{program} -h\" to list all flags.\n")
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
    let given = parse(arguments).map_or_else(|_| Vec::new(), |line| line.given);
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

/// Returns the usage text, which has all flags of gnatsd 1.2.0 in their order.
pub(super) fn usage() -> String {
    let mut flags: Vec<&Flag> = all().map(|(flag, _)| flag).collect();
    let order = |flag: &&Flag| ORDER.iter().position(|name| *name == flag.names[0]);
    flags.sort_by_key(|flag| order(flag).unwrap_or(ORDER.len()));
    let mut text = "\nUsage: gnatsd [options]\n".to_owned();
    for (section, heading) in SECTIONS {
        text += heading;
        let helps = flags.iter().filter_map(|flag| flag.help.as_ref());
        for help in helps.filter(|help| help.section == section) {
            let forms = iter::once(help.form).chain(iter::repeat(""));
            for (form, line) in forms.zip(help.text.lines()) {
                text += &format!("    {form:<32} {line}\n");
            }
        }
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests;
