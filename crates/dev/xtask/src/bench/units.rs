//! `bench units`: runs the benchmark of the crate `fleetd`, with simulated machines.

use anyhow::Result;
use clap::Args;

use crate::build::{Profile, build_fleet, cargo_with_env};
use crate::deps;

/// Options of `cargo xtask bench units`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of machines
    #[arg(long, value_name = "N", default_value = "1000")]
    machines: u32,
    /// Number of units
    #[arg(long, value_name = "N", default_value = "20000")]
    units: u32,
    /// Number of machines that fail at the end, at most a third
    #[arg(long, value_name = "N", default_value = "100")]
    lost: u32,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let Options {
        machines,
        units,
        lost,
    } = options;
    deps::ensure_lab()?;
    let fleetctl = build_fleet(Profile::Release)?.join("fleetctl");
    let arguments = format!("bench --package fleetd --bench units -- {machines} {units} {lost}");
    cargo_with_env(&arguments, &[("FLEETCTL", fleetctl.as_os_str())])
}
