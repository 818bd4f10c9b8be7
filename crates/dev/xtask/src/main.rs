//! Developer commands, run as `cargo xtask COMMAND`.

mod apt;
mod bench;
mod build;
mod chaos;
mod demo;
mod deps;
mod docs;
mod lab;
mod licenses;
mod package;
mod previous_release;
mod program_source;
mod sim;
mod steps;
mod stories;
mod test;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use nix::sys::stat::{Mode, umask};

/// Developer commands of Flotilla
#[derive(Parser)]
#[command(
    name = "cargo xtask",
    bin_name = "cargo xtask",
    disable_help_subcommand = true
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster of three machines, run units, and cut the power of one machine
    Demo(demo::Options),
    /// Check format and lints; run the tests, the simulation, and the main stories
    #[command(visible_alias = "ci")]
    Test(test::Options),
    /// Run stories, the tests on real machines; by default the short ones
    Stories(stories::Options),
    /// Measure performance, each figure next to a reference from the same run
    Bench(bench::Options),
    /// Simulate clusters with faults; a seed repeats its run exactly
    Sim(sim::Options),
    /// Inject faults into a cluster of real machines
    Chaos(chaos::Options),
    /// Create systemd machines on this host, to work with by hand
    Lab(lab::Options),
    /// Build the site and the manual pages, into target/docs
    Docs,
    /// Build packages for the usual distributions, into target/package
    Package(package::Options),
    /// Build the previous release, for the tests of upgrades and of compatibility
    PreviousRelease,
    /// Install the packages that the build and the tests of the crates need
    Deps,
}

fn main() -> ExitCode {
    // the users of lab machines must be able to read the files that they get
    umask(Mode::from_bits_truncate(0o022));
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Demo(options) => demo::run(&options),
        Command::Test(options) => test::run(&options),
        Command::Stories(options) => stories::run(&options),
        Command::Bench(options) => bench::run(&options),
        Command::Sim(options) => sim::run(&options),
        Command::Chaos(options) => chaos::run(&options),
        Command::Lab(options) => lab::run(options),
        Command::Docs => docs::build().map(drop),
        Command::Package(options) => package::run(&options),
        Command::PreviousRelease => deps::ensure_build().and_then(|()| previous_release::build()),
        Command::Deps => deps::ensure_tests(),
    }
}
