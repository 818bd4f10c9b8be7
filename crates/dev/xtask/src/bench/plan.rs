//! `bench plan`: runs the benchmark of the crate `scheduler`, which has the time limits.

use anyhow::{Result, bail};
use clap::Args;

use crate::build;

/// Options of `cargo xtask bench plan`.
#[derive(Args)]
pub(crate) struct Options {
    /// Cluster sizes such as 100000x5000 [default: the sizes that have a time limit]
    #[arg(value_name = "UNITSxMACHINES", value_parser = parse_size)]
    sizes: Vec<String>,
}

fn parse_size(text: &str) -> Result<String> {
    let is_positive = |text: &str| text.parse().is_ok_and(|number: usize| number > 0);
    match text.split_once('x') {
        Some((units, machines)) if is_positive(units) && is_positive(machines) => {
            Ok(text.to_owned())
        }
        _ => bail!("expected UNITSxMACHINES, such as 100000x5000"),
    }
}

pub(crate) fn run(options: &Options) -> Result<()> {
    println!("Building the benchmark: a few minutes the first time");
    let sizes = options.sizes.join(" ");
    build::cargo(&format!(
        "bench --package scheduler --bench plan -- {sizes}"
    ))
}
