//! `perf`: load generator and comparison tool for NATS servers.
//!
//! `measuring.md` in this crate describes the measurements and how to run them. The modules are:
//!
//! | module | content |
//! | --- | --- |
//! | `args` | command line |
//! | `scenario` | names of load shapes and payload sizes |
//! | `loads` | the loads |
//! | `wire` | connection to a server |
//! | `report`, `figure` | result of a load, and the values that are compared |
//! | `compare` | comparison of servers |
//! | `sets` | named sets of scenarios for a comparison |
//! | `demands` | client requirements of a server: TLS, login and permissions |
//! | `cpu` | CPU affinity, CPU time and memory of a process |
//! | `progress`, `samples` | progress bars, and statistics of repeated measurements |
//! | `floor` | relay without protocol processing, as a lower limit for the cost of a server |
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   main > compare > args > loads, sets > figure, floor > report > scenario, progress >
//!   demands, samples > wire > cpu
//! ```

#![forbid(unsafe_code)]

mod args;
mod compare;
mod cpu;
mod demands;
mod figure;
mod floor;
mod loads;
mod progress;
mod report;
mod samples;
mod scenario;
mod sets;
mod wire;

use std::error::Error;
use std::io::Write;
use std::process::ExitCode;

use args::Command;
use loads::Stop;
use progress::Progress;

/// Result type for fatal errors, which are printed to standard error before the program exits.
pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("perf: {e}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    match args::parse(std::env::args().skip(1))? {
        Command::Help(text) => print(&text),
        Command::Run(run) => {
            if let Some(cpu) = run.cpu {
                cpu::pin_to(cpu)?;
            }
            let mut load = run.load;
            load.progress = Some(match load.stop {
                Stop::After(time) => Progress::new(Some(time), None),
                Stop::Messages(count) => Progress::new(None, Some(count)),
            });
            let outcome = loads::run(&run.scenario, &load)?;
            if run.is_json {
                print(&format!("{}\n", outcome.to_json()));
            } else {
                print(&outcome.to_string());
            }
        }
        Command::Compare(plan) => compare::run(&plan)?,
        Command::Crossing { program, plan } => compare::crossing::run(&program, *plan)?,
        Command::Moves { program, plan } => compare::crossing::run_moves(&program, *plan)?,
        Command::Scale(scale) => compare::scale::run(&scale)?,
        Command::Floor { port, config } => floor::serve(port, config.as_deref())?,
    }
    Ok(())
}

/// Prints text to standard output. Errors are ignored, so that a closed pipe does not prevent the
/// results from being written to files.
pub(crate) fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}
