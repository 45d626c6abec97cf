//! `codis-admin`: the operator's command line.
//!
//! `cli` defines the command line. `commands` runs the commands: each makes its calls through
//! `codis_member::client` and passes the reply to `output`, which prints a table for people or JSON
//! for scripts. `top` is the live view in the terminal. `confirm` asks before changes that cannot
//! be undone. `declaration` is the file of `apply`, and `redaction` cleans that of `report`.
//! `compat` recognizes the flags of Codis's own
//! codis-admin. Exit codes: 0 success, 1 failure, 2 invalid command line.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

mod cli;
mod commands;
mod compat;
mod confirm;
mod declaration;
mod lists;
mod output;
mod redaction;
mod top;

use clap::CommandFactory as _;
use cli::{Cli, Command};
use codis_member::client::ClientError;
use std::process::ExitCode;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The call to the group failed.
    #[error(transparent)]
    Call(#[from] ClientError),
    /// Any other error, as a sentence.
    #[error("{0}")]
    Said(String),
}

/// The exit code for an invalid command line; the same as clap's.
const NOT_UNDERSTOOD: u8 = 2;

fn main() -> ExitCode {
    codis_service::panics::watch("codis-admin");
    if let Some(advice) = compat::advice(std::env::args_os().skip(1)) {
        eprintln!("codis-admin: {advice}");
        return ExitCode::from(NOT_UNDERSTOOD);
    }
    // A reader that has seen enough (`| head`) ends this like any other filter.
    let cli: Cli = codis_service::flags::parse_from(commands::with_marked_rules(
        std::env::args_os().collect(),
    ));
    if let Command::Completion { shell } = cli.command {
        clap_complete::generate(shell, &mut Cli::command(), "codis-admin", &mut std::io::stdout());
        return ExitCode::SUCCESS;
    }
    let json = cli.json;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(commands::run(cli)),
        Err(error) => Err(Failure::Said(format!("cannot start the runtime: {error}"))),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::complain(&failure, json);
            ExitCode::FAILURE
        }
    }
}
