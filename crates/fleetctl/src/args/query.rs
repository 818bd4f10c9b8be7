//! Options of `why`, `runs` and the `list-*` commands.

use clap::{Args, ValueEnum};

use super::Ignored;

/// Options of `why`.
#[derive(Debug, Args)]
pub(crate) struct Why {
    /// Unit name
    pub(crate) unit: String,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long, alias = "l")]
    pub(crate) full: bool,
}

/// Output format of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text.
    Text,
    /// The JSON response of the API.
    Json,
}

/// Options of `list-units`.
#[derive(Debug, Args)]
pub(crate) struct ListUnits {
    /// Show only these units (names or patterns)
    pub(crate) units: Vec<String>,
    /// Show only units in one of these states, such as failed, pending or running
    #[arg(long, value_name = "STATE", value_delimiter = ',')]
    pub(crate) state: Vec<String>,
    /// Show only the units of this machine (name or ID prefix)
    #[arg(short = 'm', long, value_name = "MACHINE")]
    pub(crate) machine: Option<String>,
    /// Also show memory and processor time
    #[arg(long)]
    pub(crate) usage: bool,
    /// Comma-separated columns [default in a pipe: unit,machine,active,sub]
    #[arg(long)]
    pub(crate) fields: Option<String>,
    /// Table format.
    #[command(flatten)]
    pub(crate) table: TableOptions,
}

/// Options of `list-unit-files`.
#[derive(Debug, Args)]
pub(crate) struct ListUnitFiles {
    /// Show only these units (names or patterns)
    pub(crate) units: Vec<String>,
    /// Comma-separated columns
    #[arg(long, default_value = "unit,hash,dstate,state,target")]
    pub(crate) fields: String,
    /// Table format.
    #[command(flatten)]
    pub(crate) table: TableOptions,
}

/// Options of `list-machines`.
#[derive(Debug, Args)]
pub(crate) struct ListMachines {
    /// Comma-separated columns [default in a pipe: machine,ip,metadata]
    #[arg(long)]
    pub(crate) fields: Option<String>,
    /// Table format.
    #[command(flatten)]
    pub(crate) table: TableOptions,
    #[command(flatten)]
    ignored: Ignored,
}

/// Options of `list-endpoints`.
#[derive(Debug, Args)]
pub(crate) struct ListEndpoints {
    /// Show only these units (names or patterns)
    pub(crate) units: Vec<String>,
    /// Show only ports with this name or number
    #[arg(long)]
    pub(crate) port: Option<String>,
    /// Comma-separated columns
    #[arg(long, default_value = "unit,endpoint,name,machine")]
    pub(crate) fields: String,
    /// Table format.
    #[command(flatten)]
    pub(crate) table: TableOptions,
}

/// Options of `runs`.
#[derive(Debug, Args)]
pub(crate) struct Runs {
    /// Services or their timers (names or patterns)
    pub(crate) units: Vec<String>,
    /// Table format.
    #[command(flatten)]
    pub(crate) table: TableOptions,
}

/// Options of all tables.
#[derive(Debug, Args)]
pub(crate) struct TableOptions {
    /// Do not shorten machine IDs and hashes
    #[arg(short = 'l', long, alias = "l")]
    pub(crate) full: bool,
    /// Do not print the header
    #[arg(long)]
    pub(crate) no_legend: bool,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
}
