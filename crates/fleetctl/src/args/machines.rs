//! Options of the commands that change or simulate machines.

use std::time::Duration;

use clap::{Args, value_parser};
use fleet::v2::SimulationRequest;

use super::OutputFormat;
use super::values::{grace_period, time_span};

/// Options of `cordon`.
#[derive(Debug, Args)]
pub(crate) struct Cordon {
    /// Machines: name, ID prefix, address, or metadata such as zone=a
    #[arg(required = true, value_name = "MACHINE")]
    pub(crate) machines: Vec<String>,
    /// Reason, shown in the state of the machine
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) reason: String,
    /// Time for which units stay assigned while the machine is down, e.g. 10min
    #[arg(long, value_name = "TIME", value_parser = grace_period)]
    pub(crate) grace: Option<Duration>,
}

/// Options of `uncordon`.
#[derive(Debug, Args)]
pub(crate) struct Uncordon {
    /// Machines: name, ID prefix, address, or metadata such as zone=a
    #[arg(required = true, value_name = "MACHINE")]
    pub(crate) machines: Vec<String>,
}

/// Options of `drain`.
#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// Machines: name, ID prefix, address, or metadata such as zone=a
    #[arg(required = true, value_name = "MACHINE")]
    pub(crate) machines: Vec<String>,
    /// Reason, shown in the state of the machine
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) reason: String,
    /// Number of units per machine to move concurrently
    #[arg(long, value_name = "N", default_value = "1", value_parser = value_parser!(u32).range(1..))]
    pub(crate) max: u32,
    /// Also move units with Sticky=yes; their data stays behind
    #[arg(long)]
    pub(crate) sticky: bool,
    /// Move all remaining units at once after this time, e.g. 10min
    #[arg(long, value_name = "TIME", value_parser = time_span)]
    pub(crate) deadline: Option<Duration>,
    /// Return immediately; cannot be combined with --deadline
    #[arg(long)]
    pub(crate) no_block: bool,
}

/// Options of `move`.
#[derive(Debug, Args)]
pub(crate) struct Move {
    /// Unit name
    pub(crate) unit: String,
    /// Target machine: name, ID prefix or address
    pub(crate) machine: String,
    /// Return immediately
    #[arg(long)]
    pub(crate) no_block: bool,
}

/// Options of `rebalance`.
#[derive(Debug, Args)]
pub(crate) struct Rebalance {
    /// Make the moves, one at a time
    #[arg(long)]
    pub(crate) apply: bool,
    /// Maximum number of moves
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub(crate) max_moves: Option<u32>,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long)]
    pub(crate) full: bool,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
}

/// The commands below `fence`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Fence {
    /// Check that the other machines could switch a machine off
    #[command(after_help = super::help::FENCE_TEST_HELP)]
    Test(FenceTest),
}

/// Options of `fence test`.
#[derive(Debug, Args)]
pub(crate) struct FenceTest {
    /// Name, address or ID prefix of the machine
    pub(crate) machine: String,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long)]
    pub(crate) full: bool,
}

/// Options of `forget`.
#[derive(Debug, Args)]
pub(crate) struct Forget {
    /// Lost machines: name or ID prefix
    #[arg(required = true, value_name = "MACHINE")]
    pub(crate) machines: Vec<String>,
    /// Confirm that the machines are off: start their fenced units elsewhere at once
    #[arg(long)]
    pub(crate) powered_off: bool,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long)]
    pub(crate) full: bool,
}

/// Options of `what-if`.
#[derive(Debug, Args)]
pub(crate) struct WhatIf {
    /// Lose these machines (comma-separated)
    #[arg(long, value_name = "MACHINE", value_delimiter = ',')]
    pub(crate) lose: Vec<String>,
    /// Drain these machines (name, ID or KEY=VALUE, comma-separated)
    #[arg(long, value_name = "MACHINE|KEY=VALUE", value_delimiter = ',')]
    pub(crate) drain: Vec<String>,
    /// Also move units with Sticky=yes off drained machines
    #[arg(long, requires = "drain")]
    pub(crate) sticky: bool,
    /// Number of machines to add
    #[arg(
        long,
        value_name = "N",
        default_value = "0",
        hide_default_value = true,
        requires = "like",
        value_parser = value_parser!(u32).range(..=i64::from(SimulationRequest::MAX_ADDED_MACHINES))
    )]
    pub(crate) add: u32,
    /// Existing machine to copy capacity and metadata from
    #[arg(
        long,
        value_name = "MACHINE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) like: String,
    /// Start these units (names or paths of unit files)
    #[arg(long, value_name = "UNIT", num_args = 1..)]
    pub(crate) submit: Vec<String>,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long, alias = "l")]
    pub(crate) full: bool,
}
