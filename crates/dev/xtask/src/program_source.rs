//! The options that choose the programs of a lab: those of the source code, the previous release or a directory.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use integration::Fleet;

use crate::{build, previous_release};

/// Without an option, the programs are built from the source code.
#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct ProgramSource {
    /// Run the programs of the previous release
    #[arg(long)]
    pub(crate) previous: bool,
    /// Run fleetd and fleetctl from this directory, and build nothing
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

impl ProgramSource {
    /// No option is given.
    pub(crate) const BUILT: ProgramSource = ProgramSource {
        previous: false,
        programs: None,
    };

    /// Builds the programs, unless a directory has them.
    pub(crate) fn build(&self) -> Result<()> {
        match self.programs {
            Some(_) => Ok(()),
            None if self.previous => previous_release::build(),
            None => build::build_fleet(build::default_profile()).map(drop),
        }
    }

    /// The programs, which must exist.
    pub(crate) fn fleet(&self) -> Result<Fleet> {
        match &self.programs {
            Some(folder) => Fleet::from_folder(folder.canonicalize()?),
            None if self.previous => Fleet::previous(),
            None => Fleet::built(),
        }
    }
}
