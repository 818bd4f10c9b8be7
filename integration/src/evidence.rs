//! What a lab leaves for the program that runs its story: journals, and the processor time used.
//!
//! A story fails only after its labs are removed, so every lab leaves these files.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::cgroup::Cgroup;
use crate::{Lab, shell};

/// The variable with the directory for the files. Without it, a lab leaves nothing.
pub const DIRECTORY: &str = "FLOTILLA_EVIDENCE";

/// The file to which each lab adds a line with its processor time in seconds.
pub const PROCESSOR_TIME: &str = "processor-time";

/// The extension of the directories `LAB.MACHINE.journal`, which `journalctl --directory` reads.
pub const JOURNAL: &str = "journal";

/// Moves the journals out of a lab that is about to be removed.
pub(crate) fn save(lab: &Lab) -> Result<()> {
    let Some(directory) = std::env::var_os(DIRECTORY) else {
        return Ok(());
    };
    let directory = Path::new(&directory);
    if let Some(time) = Cgroup::time_of_lab(lab.name()) {
        let mut options = File::options();
        let options = options.create(true).append(true);
        let line = format!("{}\n", time.as_secs_f64());
        options
            .open(directory.join(PROCESSOR_TIME))?
            .write_all(line.as_bytes())?;
    }
    for machine in lab.machines() {
        let journal = machine.root_folder().join("var/log/journal");
        let target = directory.join(format!("{}.{}.{JOURNAL}", lab.name(), machine.name()));
        if journal.exists() && fs::rename(&journal, &target).is_err() {
            // the directory is on another file system
            shell::read(Command::new("cp").arg("-aT").arg(journal).arg(target))?;
        }
    }
    Ok(())
}
