//! The program `sim`, which `cargo xtask sim` builds and runs.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use sim::{scale, seed, seeds};

/// Simulate clusters with faults
#[derive(Parser)]
#[command(name = "sim", disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run several seeds in parallel
    Seeds(seeds::Options),
    /// Compare the costs of a small and a large cluster
    Scale(scale::Options),
    /// Run one seed in this process and print its outcome as JSON
    #[command(hide = true)]
    Seed(seed::Options),
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Seeds(options) => seeds::run(&options),
        Command::Scale(options) => scale::run(&options).map(|()| true),
        Command::Seed(options) => seed::run(&options).map(|()| true),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
