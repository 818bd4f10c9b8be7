//! `cargo xtask sim`: runs the cluster simulation of the crate `sim`.

use anyhow::Result;
use clap::Args;

use crate::{build, deps};

/// Options of `cargo xtask sim`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of seeds to run
    #[arg(long, value_name = "N", default_value = "200")]
    seeds: u64,
    /// First seed
    #[arg(long, value_name = "SEED", default_value = "1")]
    from: u64,
    /// Simulated minutes per seed
    #[arg(long, value_name = "MINUTES", default_value = "60")]
    minutes: u64,
    /// Run all seeds even if one violates an invariant
    #[arg(long)]
    keep_going: bool,
    /// Print every fault and the daemons' logs
    #[arg(long)]
    verbose: bool,
}

/// Builds the simulation and runs the seeds.
///
/// # Errors
/// A seed violates an invariant.
pub(crate) fn run(options: &Options) -> Result<()> {
    let Options {
        seeds,
        from,
        minutes,
        keep_going,
        verbose,
    } = options;
    let mut arguments = format!(
        "run --profile sim --package sim -- seeds --seeds {seeds} --from {from} --minutes {minutes}"
    );
    if *keep_going {
        arguments += " --keep-going";
    }
    if *verbose {
        arguments += " --verbose";
    }
    deps::ensure(&[deps::BUILD])?;
    println!("Building the simulation: several minutes the first time");
    build::cargo(&arguments)
}
