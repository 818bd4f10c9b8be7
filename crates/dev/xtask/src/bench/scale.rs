//! `bench scale`: compares the costs of two sizes of a cluster. The crate `sim` runs the machines.

use anyhow::Result;
use clap::Args;

use crate::{build, deps};

/// Options of `cargo xtask bench scale`.
#[derive(Args)]
pub(crate) struct Options {
    /// Machines of the small cluster
    #[arg(long, value_name = "N", default_value = "100")]
    small: u32,
    /// Machines of the large cluster
    #[arg(long, value_name = "N", default_value = "1000")]
    large: u32,
    /// Machines that the rollout updates at a time [default: a tenth]
    #[arg(long, value_name = "N")]
    parallelism: Option<u32>,
    /// Use simulated time, in which leases have their default length
    #[arg(long, conflicts_with = "etcd")]
    simulated: bool,
    /// Leave out the members, the network, the front, the alarms and the conditions
    #[arg(long)]
    bare: bool,
}

pub(crate) fn run(options: &Options, etcd: bool) -> Result<()> {
    deps::ensure(&[deps::BUILD])?;
    let store = if etcd {
        deps::ensure_lab()?;
        "etcd"
    } else if options.simulated {
        "simulated"
    } else {
        "embedded"
    };
    let Options { small, large, .. } = options;
    let parallelism = options.parallelism.map(|it| format!("--parallelism {it}"));
    build::cargo(&format!(
        "run --release --package sim -- scale --store {store} --small {small} --large {large} {} {}",
        parallelism.unwrap_or_default(),
        if options.bare { "--bare" } else { "" }
    ))
}
