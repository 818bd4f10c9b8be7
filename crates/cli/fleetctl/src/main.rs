//! fleetctl: the command line of a Flotilla cluster.

mod activated;
mod application_status;
mod args;
mod cli;
mod commands;
mod connect;
mod deployment;
mod domains;
mod front;
mod handover;
mod hosts;
mod interruption;
mod journal_format;
mod json_result;
mod known_members;
mod listing;

mod machine_setup;
mod machines;
mod namespace;
mod orders;
mod orphans;
mod overrides;
mod problems;
mod proposal;
mod remote;
mod resolve;
mod server_selection;
mod similar_units;
mod submission;
mod timestamp;
mod transfer;
mod unit_argument;
mod unit_changes;
mod volumes;
mod wait;
mod web_proxy;

use std::io::IsTerminal;
use std::process::ExitCode;

use api_types::warning::WarningPolicy;
use cli::{Cli, usage_error};
use client::{ClientError, HttpError};
use terminal::{output, warnings};

/// The exit code of a usage error.
const USAGE_ERROR: u8 = 2;

fn main() -> ExitCode {
    if let Some(exit_code) = ssh::run_helper() {
        return exit_code;
    }
    match Cli::parse_args(std::env::args_os()) {
        Ok(cli) => run(&cli),
        Err(error) if error.use_stderr() => {
            let args: Vec<_> = std::env::args_os().collect();
            output::eprint(&usage_error::explain(&error, &args, &Cli::definition()));
            ExitCode::from(USAGE_ERROR)
        }
        Err(help) => {
            output::print(&cli::fit_help(help.to_string()));
            ExitCode::SUCCESS
        }
    }
}

fn run(cli: &Cli) -> ExitCode {
    warnings::set_policy(WarningPolicy {
        strict: cli.global.strict,
        allowed: cli.global.allow.iter().copied().collect(),
    });
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            return fail(&anyhow::Error::new(error).context("cannot start the async runtime"));
        }
    };
    let result = runtime.block_on(async {
        let result = cli.run().await;
        if result.is_ok() {
            known_members::update().await;
        }
        result
    });
    // an orderly shutdown would wait for a pending read of stdin
    runtime.shutdown_background();
    let exit_code = result.unwrap_or_else(|error| fail(&error));
    if warnings::is_refused() {
        output::eprint(&warnings::remedy());
        return ExitCode::FAILURE;
    }
    exit_code
}

/// Prints an error and its causes in one line. If the server cannot be reached, prints only that
/// and the remedy.
fn fail(error: &anyhow::Error) -> ExitCode {
    let unreachable = error.chain().find_map(|cause| {
        let client_error = cause.downcast_ref::<ClientError>()?;
        Some((client_error, client_error.remedy()?))
    });
    let message = match unreachable {
        Some((cause, remedy)) => format!("{}; {remedy}", output::error_chain(cause)),
        None if matches!(
            error.downcast_ref(),
            Some(ClientError::Http(HttpError::Strict))
        ) =>
        {
            "Nothing was changed".to_owned()
        }
        None => format!("{error:#}"),
    };
    let mut causes = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<ClientError>());
    let is_outage = causes.any(|cause| cause.code() == Some(503));
    if is_outage && std::io::stderr().is_terminal() {
        output::eprint(&format!("{message}; \"fleetctl cluster status\" says why"));
    } else {
        output::eprint(&message);
    }
    ExitCode::FAILURE
}
