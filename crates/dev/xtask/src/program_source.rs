//! The options that choose the programs of a lab: those of the source code, a release or a directory.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use integration::{Fleet, Version};

use crate::build;

/// Without an option, the programs are built from the source code.
#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct ProgramSource {
    /// Run the programs of an earlier release, such as 1.6.0
    #[arg(long, value_name = "VERSION", value_parser = parse_release)]
    pub(crate) release: Option<Version>,
    /// Run fleetd and fleetctl from this directory, and build nothing
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

impl ProgramSource {
    /// No option is given.
    pub(crate) const BUILT: ProgramSource = ProgramSource {
        release: None,
        programs: None,
    };

    /// Builds the programs, unless an option names others.
    pub(crate) fn build(&self) -> Result<()> {
        if self.is_source_code() {
            build::build_fleet(build::default_profile())?;
        }
        Ok(())
    }

    pub(crate) fn is_source_code(&self) -> bool {
        self.release.is_none() && self.programs.is_none()
    }

    /// The programs, which must exist.
    pub(crate) fn fleet(&self) -> Result<Fleet> {
        match (self.release, &self.programs) {
            (Some(version), _) => Fleet::released(version),
            (None, Some(folder)) => Fleet::from_folder(folder.canonicalize()?),
            (None, None) => Fleet::built(),
        }
    }
}

fn parse_release(number: &str) -> Result<Version> {
    let found = Version::RELEASED.into_iter().find(|it| it.number == number);
    found.context("no such release")
}
