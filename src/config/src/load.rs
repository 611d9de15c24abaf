//! Reads the command line and the configuration file, in the order of gnatsd 1.2.0.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use gnatsd_core::accounts::Accounts;
use gnatsd_core::port::PortKind;

use super::changes::changes;
use super::cli::{CommandLine, ValueKind, parse_bool};
use super::draft::{Draft, Request};
use super::error::{ConfigError, Reason};
use super::findings::Findings;
use super::flag::{Flag, GivenFlag, Section};
use super::flags::{self, usage};
use super::options::{accounts, callout, gateway, limits, logins};
use super::ports::is_tls_optional;
use super::prepare::Prepared;
use super::settings::{JetStreamOptions, Options, VERSION};
use super::{file, help_tls};

/// Action to take after processing the command line. Any non-empty output ends with a newline.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// Run the server.
    Run {
        /// Validated server options, ready for use.
        prepared: Box<Prepared>,
        /// Lines to print to standard output before the log is started.
        stdout_notes: Vec<String>,
        /// Configuration file path and flags, retained for reloads.
        source: Arc<ConfigSource>,
    },
    /// Send a signal to a running server and exit. Holds the `-sl` argument, such as `reload` or
    /// `quit=1234`.
    Signal(String),
    /// Verify the files in the store directory, try the import of those of nats-server, and exit.
    CheckStore {
        /// The options of the streams.
        options: Box<JetStreamOptions>,
        /// Name of the system account.
        system_account: String,
    },
    /// Move stored streams to another account and exit.
    RenameAccount {
        /// The options with the store directory and its key.
        options: Box<JetStreamOptions>,
        /// The account that has the streams.
        old: String,
        /// The account that gets the streams.
        new: String,
    },
    /// Remove the files of nats-server that have been imported, and exit.
    RemoveImported(Box<JetStreamOptions>),
    /// Request the rescue of a cluster and exit.
    Rescue {
        /// The store directory of a surviving member.
        directory: PathBuf,
        /// The names of the lost members.
        lost: Vec<String>,
    },
    /// Print what the program was built from, and exit.
    DescribeBuild,
    /// Print a message and exit with code 0.
    Print {
        /// Text for standard output.
        stdout: String,
        /// Text for standard error.
        stderr: String,
    },
    /// Print an error and exit with code 1.
    Fail {
        /// Text for standard error.
        stderr: String,
    },
}

/// Loads the configuration from the command line and the configuration file, if any.
///
/// `args` starts with the program name. `env` looks up environment variables referenced by the
/// file.
pub fn load(args: impl Iterator<Item = OsString>, env: impl Fn(&str) -> Option<String>) -> Outcome {
    let mut args = args;
    let program = program_name(args.next());
    outcome(&program, args, &env).unwrap_or_else(|end| end)
}

/// Processes the command line and decides what the program should do.
///
/// `Err` signals an early exit, such as for `--help`, and is not necessarily a failure.
fn outcome(
    program: &str,
    args: impl Iterator<Item = OsString>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Outcome, Outcome> {
    let command_line = parse(args).map_err(|message| usage_error(program, &message))?;
    // An invalid value does not matter if the program only prints a text.
    let mut by_flags = Draft::default();
    let result = flags::apply(&command_line.given, &mut by_flags, &mut Findings::default());
    let request = by_flags.request;
    if let Some(outcome) = requested_text(program, &request, &command_line) {
        return Ok(outcome);
    }
    result.map_err(|error| usage_error(program, &error))?;
    if !request.signal.is_empty() {
        return Ok(Outcome::Signal(request.signal));
    }
    let path = by_flags.options.config_file.as_deref();
    if request.check && path.is_none() {
        let text = "must specify [-c, --config] option to check configuration file syntax";
        return Err(fail(program, text));
    }
    let resolved = resolve(&command_line.given, path, env).map_err(|error| match error {
        FinishError::Flag(error) => usage_error(program, &error),
        FinishError::File(errors) => file_error(&errors),
    })?;
    if request.check_store {
        return check_store(program, &resolved);
    }
    // `-t` must change nothing.
    if let Some(accounts) = request.rename_account.as_deref().filter(|_| !request.check) {
        return rename_account(program, accounts, &resolved);
    }
    if request.remove_imported && !request.check {
        let options = store_options(program, &resolved)?.clone();
        return Ok(Outcome::RemoveImported(options.into()));
    }
    if let Some(names) = request.rescue.as_deref().filter(|_| !request.check) {
        return rescue(program, names, &resolved);
    }
    let (stdout_notes, ignored) = (resolved.stdout_notes.clone(), resolved.ignored);
    let prepared = prepare(resolved).map_err(|errors| file_error(&errors))?;
    if let Some(old) = request.reload_from.as_deref().filter(|_| request.check) {
        return Ok(tested_reload(
            program,
            &command_line.given,
            old,
            env,
            &prepared,
        ));
    }
    Ok(match path {
        Some(path) if request.check => valid(program, path, &prepared, ignored, &stdout_notes),
        _ => Outcome::Run {
            source: Arc::new(ConfigSource {
                path: path.map(Path::to_owned),
                given: command_line.given,
                accounts: Mutex::new(Arc::clone(&prepared.accounts)),
            }),
            prepared: Box::new(prepared),
            stdout_notes,
        },
    })
}

/// Returns the text that a flag or a command asks for, or the error for an unknown command.
fn requested_text(
    program: &str,
    request: &Request,
    command_line: &CommandLine<&'static Flag>,
) -> Option<Outcome> {
    let version = || print(format!("{program}: v{VERSION}\n"));
    // These flags take effect in this order, whatever their order on the command line.
    Some(match request {
        Request { version: true, .. } => version(),
        Request { build: true, .. } => Outcome::DescribeBuild,
        Request { help: true, .. } => print(usage()),
        Request { help_tls: true, .. } => print(help_tls::text()),
        _ => match command_line.command.as_ref()? {
            command if command.eq_ignore_ascii_case("version") => version(),
            command if command.eq_ignore_ascii_case("help") => print(usage()),
            command => usage_error(program, &unknown_command(command, &command_line.given)),
        },
    })
}

/// Handles `--rename-account` with the value `accounts`.
fn rename_account(program: &str, accounts: &str, resolved: &Resolved) -> Result<Outcome, Outcome> {
    let text = "--rename-account needs two different accounts, as in '$G=APP'";
    let (old, new) = accounts
        .split_once('=')
        .filter(|(old, new)| !old.is_empty() && !new.is_empty() && old != new)
        .ok_or_else(|| fail(program, text))?;
    Ok(Outcome::RenameAccount {
        options: store_options(program, resolved)?.clone().into(),
        old: old.to_owned(),
        new: new.to_owned(),
    })
}

/// Handles `--check-store`.
fn check_store(program: &str, resolved: &Resolved) -> Result<Outcome, Outcome> {
    let system = resolved.options.accounts.system.as_deref();
    Ok(Outcome::CheckStore {
        options: store_options(program, resolved)?.clone().into(),
        system_account: system.unwrap_or_default().to_owned(),
    })
}

/// Returns the options for the commands on a store, which need neither certificates nor users.
fn store_options<'a>(
    program: &str,
    resolved: &'a Resolved,
) -> Result<&'a JetStreamOptions, Outcome> {
    let text = "this configuration stores no streams; -t shows why";
    let options = resolved.options.jetstream.as_ref();
    let options = options.ok_or_else(|| fail(program, text))?;
    match options.default_store().and_then(|it| it.refusal) {
        Some(reason) => Err(fail(
            program,
            &format!("{:?}: {reason}", options.directory()),
        )),
        None => Ok(options),
    }
}

/// Reads the value of `--rescue`.
fn rescue(program: &str, names: &str, resolved: &Resolved) -> Result<Outcome, Outcome> {
    // In `--rescue -t`, the second flag would be a name.
    if names.starts_with('-') {
        let text = "--rescue needs the names of the lost members. Without any, write --rescue=";
        return Err(usage_error(program, text));
    }
    let lost = names.split(',').map(str::trim).filter(|it| !it.is_empty());
    Ok(Outcome::Rescue {
        directory: store_options(program, resolved)?.directory(),
        lost: lost.map(str::to_owned).collect(),
    })
}

/// Parses the command-line arguments, excluding the program name.
fn parse(args: impl Iterator<Item = OsString>) -> Result<CommandLine<&'static Flag>, String> {
    let text = |argument: OsString| {
        argument
            .into_string()
            .map_err(|argument| format!("argument {argument:?} is not UTF-8"))
    };
    flags::parse(args.map(text).collect::<Result<_, _>>()?)
}

/// Options from the file and the flags, with all defaults filled in.
#[derive(Debug)]
pub(super) struct Resolved {
    pub(super) options: Options,
    pub(super) warnings: Vec<String>,
    /// Number of the warnings that report a setting without any effect.
    pub(super) ignored: usize,
    pub(super) stdout_notes: Vec<String>,
    /// Digest of the file. Empty without a file.
    pub(super) digest: String,
}

/// Reads the configuration file, if there is one, and applies the flags to its options.
fn resolve(
    given: &[GivenFlag],
    path: Option<&Path>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Resolved, FinishError> {
    let (draft, findings) = match path {
        None => Default::default(),
        Some(path) => file::read(path, env).map_err(FinishError::File)?,
    };
    finish(given, draft, findings)
}

/// Configuration file path and command-line flags, retained for reloads.
pub struct ConfigSource {
    path: Option<PathBuf>,
    given: Vec<GivenFlag>,
    /// Accounts of the latest reading. The next reading keeps their numbers.
    accounts: Mutex<Arc<Accounts>>,
}

impl ConfigSource {
    /// Reloads the configuration file and prepares the new options. As at startup, flags override
    /// the file. The server runs with the options in `current`.
    ///
    /// # Errors
    ///
    /// Returns one message per error.
    pub fn read(
        &self,
        current: &Options,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Prepared, Vec<String>> {
        let Some(path) = &self.path else {
            let text = "Can only reload config when a file is provided using -c or --config";
            return Err(vec![text.to_owned()]);
        };
        // Opening a pipe without a writer would never end.
        if path.metadata().is_ok_and(|file| !file.is_file()) {
            return Err(vec![format!("{} is not a regular file", path.display())]);
        }
        let mut resolved = resolve(&self.given, Some(path), env).map_err(|error| match error {
            FinishError::Flag(error) => vec![error],
            FinishError::File(errors) => errors.iter().map(ToString::to_string).collect(),
        })?;
        resolved
            .warnings
            .extend(resolved.options.defer_stream_changes(current));
        let mut accounts = self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
        let prepared = Prepared::after(&accounts, resolved.options, resolved.warnings)?;
        *accounts = Arc::clone(&prepared.accounts);
        Ok(Prepared {
            digest: resolved.digest,
            ..prepared
        })
    }
}

/// Omits the command-line flags, which may contain passwords.
impl fmt::Debug for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigSource")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// Error returned when the configuration file or the command-line flags are invalid.
#[derive(Debug)]
pub(super) enum FinishError {
    /// A command-line flag is invalid.
    Flag(String),
    /// The configuration file contains errors.
    File(Vec<ConfigError>),
}

/// Applies command-line flags on top of the file's settings to produce the final options.
pub(super) fn finish(
    given: &[GivenFlag],
    mut draft: Draft,
    mut findings: Findings,
) -> Result<Resolved, FinishError> {
    flags::apply(given, &mut draft, &mut findings).map_err(FinishError::Flag)?;
    let has_cluster_block = draft.cluster.position.is_some();
    let cluster = std::mem::take(&mut draft.cluster);
    let cluster_name = cluster.options.name.clone();
    draft.options.cluster = cluster
        .finish(draft.options.leaves.as_mut(), &mut findings)
        .map_err(FinishError::Flag)?;
    if draft.options.cluster.is_none() && !has_cluster_block {
        for given in given
            .iter()
            .filter(|given| given.flag.is_in(Section::Cluster))
        {
            if !given.value.is_zero_value() {
                let text = format!("{} has no effect without a cluster", given.typed);
                findings.add_ignored(text);
            }
        }
    }
    let tls_flags = std::mem::take(&mut draft.tls_flags);
    let warning = tls_flags.apply(&mut draft.options);
    let warning = warning.map_err(|text| FinishError::Flag(text.to_owned()))?;
    findings.warnings.extend(warning);
    drop_unused_tls(&mut draft.options, &mut findings);
    // Flags may have disabled the certificates that identify users without a password.
    let mut errors = logins::check_passwords(&draft);
    errors.extend(gateway::finish(&mut draft, cluster_name.as_deref()));
    errors.extend(logins::check_name(&draft));
    errors.extend(draft.operator_conflicts());
    errors.extend(callout::check_names(&draft, &mut findings));
    draft.warn_of_unused_logins(&mut findings);
    if !errors.is_empty() {
        return Err(FinishError::File(errors));
    }
    let of_logins = given
        .iter()
        .filter(|given| given.flag.is_in(Section::Authorization));
    let of_logins: Vec<&str> = of_logins.map(|given| given.typed.as_str()).collect();
    findings
        .warnings
        .extend(logins::warnings(&draft, &of_logins));
    let mut options = draft.options;
    options.authorization = draft.logins.authorization;
    options.authorization.no_auth_user = draft.no_auth_user;
    options.http_host = draft.http_host.unwrap_or_else(|| options.host.clone());
    let has_login = draft.logins_position.is_some() || !of_logins.is_empty();
    accounts::admit_anonymous(&mut options, has_login, &mut findings);
    draft.jetstream.finish(&mut options, &mut findings);
    findings
        .warnings
        .extend(limits::lame_duck_warning(&options));
    if draft.request.is_strict && !findings.ignored.is_empty() {
        return Err(strict_errors(findings.ignored));
    }
    Ok(Resolved {
        options,
        ignored: findings.ignored.len(),
        warnings: findings.warnings,
        stdout_notes: findings.stdout_notes,
        digest: draft.digest,
    })
}

/// Removes each `tls` block without a certificate from a port that also works without TLS. Charts
/// write such a block as the place for a later certificate. On any other port it is an error,
/// because nats-server would admit nobody there.
fn drop_unused_tls(options: &mut Options, findings: &mut Findings) {
    let allows_plain = options.allow_non_tls;
    let of_devices = options
        .mqtt
        .iter_mut()
        .map(|it| (PortKind::Mqtt, &mut it.tls));
    for (kind, tls) in of_devices.chain([(PortKind::Client, &mut options.tls)]) {
        let unused =
            tls.take_if(|it| !it.has_certificate() && is_tls_optional(kind, it, allows_plain));
        let text = "tls has no certificate, so this port has no TLS";
        findings.warnings.extend(unused.map(|it| it.located(text)));
    }
}

/// Returns the errors of `--strict`: the warnings about ignored settings, and their number.
fn strict_errors(mut lines: Vec<String>) -> FinishError {
    let count = settings(lines.len());
    lines.push(format!("--strict refuses {count} that would be ignored"));
    let error = |text| ConfigError {
        position: None,
        reason: Reason::Strict(text),
    };
    FinishError::File(lines.into_iter().map(error).collect())
}

/// Returns a number of settings in words, such as `1 setting`.
fn settings(count: usize) -> String {
    format!("{count} setting{}", if count == 1 { "" } else { "s" })
}

/// Loads what the options name, see [`Prepared::new`].
fn prepare(resolved: Resolved) -> Result<Prepared, Vec<String>> {
    Ok(Prepared {
        digest: resolved.digest,
        ..Prepared::new(resolved.options, resolved.warnings)?
    })
}

/// Implements `--test_reload` by reporting what would change if a server running with the
/// configuration file `old` reloaded to `new`.
fn tested_reload(
    program: &str,
    given: &[GivenFlag],
    old: &Path,
    env: &dyn Fn(&str) -> Option<String>,
    new: &Prepared,
) -> Outcome {
    let mut old = match resolve(given, Some(old), env) {
        Ok(resolved) => resolved.options,
        Err(FinishError::Flag(error)) => return usage_error(program, &error),
        Err(FinishError::File(errors)) => return file_error(&errors),
    };
    old.forget_secrets();
    let mut new = Options::clone(&new.options);
    let deferred = Vec::from_iter(new.defer_stream_changes(&old));
    match changes(&old, &new).map(|lines| [lines, deferred].concat()) {
        Ok(lines) if lines.is_empty() => print(format!("{program}: a reload changes nothing\n")),
        Ok(lines) => print(lines.iter().map(|line| format!("{line}\n")).collect()),
        Err(errors) => file_error(&errors),
    }
}

fn valid(
    program: &str,
    path: &Path,
    prepared: &Prepared,
    ignored: usize,
    notes: &[String],
) -> Outcome {
    let said = |warning: &String| format!("{program}: {warning}\n");
    let streams = prepared.options.jetstream.as_ref();
    let mut of_store = Vec::from_iter(streams.and_then(|options| options.directory_warning()));
    if let Some(chosen) = streams.and_then(JetStreamOptions::default_store) {
        of_store.extend(chosen.warnings);
        of_store.extend(
            chosen
                .refusal
                .map(|it| format!("JetStream cannot start: {it}")),
        );
    }
    let mut stderr: String = prepared
        .warnings
        .iter()
        .chain(&of_store)
        .map(said)
        .collect();
    let but = match ignored {
        0 => String::new(),
        _ => format!(", but {} will be ignored", settings(ignored)),
    };
    stderr += &format!(
        "{program}: configuration file {} is valid{but}\n",
        path.display()
    );
    Outcome::Print {
        stdout: notes.iter().map(|note| format!("{note}\n")).collect(),
        stderr,
    }
}

fn print(stdout: String) -> Outcome {
    Outcome::Print {
        stdout,
        stderr: String::new(),
    }
}

/// Returns the outcome for an invalid command line.
fn usage_error(program: &str, message: &str) -> Outcome {
    Outcome::Fail {
        stderr: flags::flag_error(program, message),
    }
}

/// Returns the message for an argument that is neither a flag nor a command.
fn unknown_command(command: &str, given: &[GivenFlag]) -> String {
    let message = format!("unrecognized command: {command:?}");
    match given.last() {
        Some(last) if last.flag.kind == ValueKind::Bool && parse_bool(command).is_some() => {
            format!("{message}\nDid you mean {}={command}?", last.typed)
        }
        _ => message,
    }
}

/// Returns a failure outcome that prints `message` after the name of the program.
fn fail(program: &str, message: &str) -> Outcome {
    Outcome::Fail {
        stderr: format!("{program}: {message}\n"),
    }
}

/// Returns a failure outcome that prints one configuration error per line. Each line starts with
/// the source position, so that editors can jump to it.
fn file_error(errors: &[impl std::fmt::Display]) -> Outcome {
    Outcome::Fail {
        stderr: errors.iter().map(|error| format!("{error}\n")).collect(),
    }
}

/// Extracts the program name, without its directory, from `argv[0]`.
pub fn program_name(first: Option<OsString>) -> String {
    let path = first.unwrap_or_default();
    let name = Path::new(&path)
        .file_name()
        .map(|name| name.to_string_lossy().into_owned());
    name.unwrap_or_else(|| "gnatsd".to_owned())
}

#[cfg(test)]
mod tests;
