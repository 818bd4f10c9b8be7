//! Runs one seed in a process of its own.
//!
//! Dependencies have process-wide state, such as the counter that tokio mixes into the seed of each
//! runtime. In a shared process, a run would depend on the runs before it.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;

use crate::simulation::{self, Outcome};

/// Options of `sim seed`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// The seed
    pub seed: u64,
    /// Simulated minutes
    #[arg(long, default_value_t = 60)]
    pub minutes: u64,
    /// Print every fault and the daemons' logs
    #[arg(long)]
    pub verbose: bool,
}

/// Runs a seed in this process. The last line of the output is the [`Outcome`] as JSON.
///
/// # Errors
/// The simulation itself fails.
pub fn run(options: &Options) -> Result<()> {
    let duration = Duration::from_secs(options.minutes * 60);
    let outcome = simulation::run(options.seed, duration, options.verbose)?;
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(())
}

/// Runs a seed in a new process of the program `sim`, and passes each line that it prints to
/// `on_line`.
///
/// # Errors
/// The simulation itself fails.
pub fn spawn(sim: &Path, options: &Options, on_line: impl FnMut(&str)) -> Result<Outcome> {
    let mut command = Command::new(sim);
    command.arg("seed").arg(options.seed.to_string());
    command.arg("--minutes").arg(options.minutes.to_string());
    if options.verbose {
        command.arg("--verbose");
    }
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("starting a simulation")?;
    read_output(child, on_line).with_context(|| format!("simulating seed {}", options.seed))
}

/// Removes the random part from the paths of the disks, so that two runs of a seed print the same.
fn without_random_names(line: &str) -> String {
    let mut parts = line.split(crate::cluster::DISKS_PREFIX);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        text + "disks" + part.trim_start_matches(|c: char| c.is_ascii_alphanumeric())
    })
}

/// Passes all lines but the last to `on_line`, and parses the last.
fn read_output(mut child: Child, mut on_line: impl FnMut(&str)) -> Result<Outcome> {
    let output = child.stdout.take().context("the process has no output")?;
    let mut last_line = String::new();
    for line in BufReader::new(output).lines() {
        let previous_line = std::mem::replace(&mut last_line, line?);
        if !previous_line.is_empty() {
            on_line(&without_random_names(&previous_line));
        }
    }
    let status = child.wait()?;
    if !status.success() {
        bail!("the process failed ({status})");
    }
    serde_json::from_str(&last_line).context("parsing the outcome")
}
