//! The `gnatsd` command: reads the options, runs the server and returns its exit code. No other
//! module ends the process.

#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::process::ExitCode;

use gnatsd::run::{EarlySignals, signal_command};
use gnatsd_config::Outcome;

fn main() -> ExitCode {
    let early_signals = EarlySignals::catch();
    match gnatsd_config::load(std::env::args_os(), |name| std::env::var(name).ok()) {
        Outcome::Run {
            prepared,
            stdout_notes,
            source,
        } => {
            for note in stdout_notes {
                // Standard output may be closed or full, which does not concern the server.
                let _ = writeln!(io::stdout(), "{note}");
            }
            ExitCode::from(gnatsd::run::run(&prepared, source, &early_signals))
        }
        Outcome::Signal(request) => {
            let program = gnatsd_config::program_name(std::env::args_os().next());
            match signal_command::send(&request, &program) {
                Ok(()) => ExitCode::SUCCESS,
                Err(text) => {
                    eprint!("{}", gnatsd_config::flag_error(&program, &text));
                    ExitCode::FAILURE
                }
            }
        }
        Outcome::CheckStore {
            options,
            system_account,
        } => exit_code(gnatsd::jetstream::check(
            &options,
            &system_account,
            &mut io::stdout(),
        )),
        Outcome::RemoveImported(options) => exit_code(gnatsd::jetstream::remove_imported(
            &options,
            &mut io::stdout(),
        )),
        Outcome::RenameAccount { options, old, new } => conclude(
            gnatsd::jetstream::rename_account(&options, &old, &new)
                .map(|count| format!("Moved {count} stream(s) from account {old:?} to {new:?}")),
        ),
        Outcome::Rescue { directory, lost } => {
            conclude(gnatsd::jetstream::request_rescue(&directory, &lost))
        }
        Outcome::DescribeBuild => {
            // An error means that the reader has closed the pipe.
            let _ = io::stdout().write_all(gnatsd::build_info::description().as_bytes());
            ExitCode::SUCCESS
        }
        Outcome::Print { stdout, stderr } => {
            // An error means that the reader has closed the pipe.
            let _ = io::stdout().write_all(stdout.as_bytes());
            let _ = io::stderr().write_all(stderr.as_bytes());
            ExitCode::SUCCESS
        }
        Outcome::Fail { stderr } => {
            let _ = io::stderr().write_all(stderr.as_bytes());
            ExitCode::FAILURE
        }
    }
}

/// Ends a command that has printed its findings, and tells whether it has succeeded.
fn exit_code(result: Result<bool, String>) -> ExitCode {
    let is_success = result.inspect_err(|text| eprintln!("{text}")) == Ok(true);
    ExitCode::from(u8::from(!is_success))
}

/// Prints the result of a command that changes the store.
fn conclude(result: Result<String, String>) -> ExitCode {
    match result {
        Ok(text) => {
            // An error means that the reader has closed the pipe.
            let _ = writeln!(io::stdout(), "{text}");
            ExitCode::SUCCESS
        }
        Err(text) => {
            eprintln!("{text}");
            ExitCode::FAILURE
        }
    }
}
