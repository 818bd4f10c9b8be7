//! A client on the lab's network that records which machines answer at some addresses.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::Lab;

use super::script::Script;

/// The running `witness.py`.
pub(super) struct Witness {
    _script: Script,
    output: PathBuf,
}

/// What has happened at one address since the start of the witness.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The MAC addresses that answer now.
    pub(super) owners: Vec<String>,
    /// How often several machines have begun to answer the same ARP request.
    pub(super) double_owners: usize,
    /// Whether the latest ping had no answer.
    pub(super) is_silent: bool,
    /// The periods without an answer to pings that have ended.
    pub(super) silences: Vec<Duration>,
}

impl Witness {
    pub(super) fn start(lab: &Lab, addresses: &[&str]) -> Result<Witness> {
        let output = lab.folder().join("witness");
        let script = Script::start(
            lab,
            include_str!("witness.py"),
            addresses,
            File::create(&output)?.into(),
        )?;
        Ok(Witness {
            _script: script,
            output,
        })
    }

    pub(super) fn observations(&self, address: &str) -> Result<Observations> {
        let mut seen = Observations::default();
        for line in fs::read_to_string(&self.output)
            .context("reading the witness")?
            .lines()
        {
            let words: Vec<&str> = line.split(' ').collect();
            match words.strip_prefix(&[address]) {
                Some(["owners", owners @ ..]) => {
                    seen.double_owners += usize::from(owners.len() > 1 && seen.owners.len() < 2);
                    seen.owners = owners.iter().map(ToString::to_string).collect();
                }
                Some(["silent"]) => seen.is_silent = true,
                Some(["silence", seconds]) => {
                    seen.is_silent = false;
                    seen.silences
                        .push(Duration::try_from_secs_f64(seconds.parse()?)?);
                }
                _ => {}
            }
        }
        Ok(seen)
    }
}
