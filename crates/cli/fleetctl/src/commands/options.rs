//! `fleetctl options [OPTION]`: describes the options of `[X-Fleet]`.

use std::process::ExitCode;

use clap::Args;
use clap::builder::PossibleValuesParser;
use model::requirements::{OPTIONS, option};
use terminal::{output, table};

/// Describe the options of the section X-Fleet of unit files
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  fleetctl options HealthCheck")]
pub(crate) struct Options {
    /// Name of an option [default: list all]
    #[arg(value_parser = PossibleValuesParser::new(OPTIONS.iter().map(|option| option.name)))]
    #[arg(hide_possible_values = true)]
    option: Option<String>,
}

pub(crate) fn run(options: &Options) -> ExitCode {
    let row = |name: &str, text: &str| vec![name.to_owned(), text.replace('`', "")];
    let mut rows = match options.option.as_deref().and_then(option) {
        None => Vec::from_iter(OPTIONS.iter().map(|option| row(option.name, option.help))),
        Some(option) => vec![
            row("Meaning:", option.help),
            row("Value:", option.syntax.expected),
            row("Examples:", &option.syntax.examples.join("; ")),
            row("Default:", option.default),
            row("A change:", option.effect_of_change()),
        ],
    };
    rows.retain(|row| !row[1].is_empty());
    output::print(&table::render(&rows));
    ExitCode::SUCCESS
}
