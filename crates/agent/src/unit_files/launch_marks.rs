//! Marks of the units that fleetd has started since the machine booted.
//!
//! With them, a new agent does not start a unit again that has finished or failed. A mark also
//! notes that fleetd was about to stop the unit: if the unit goes down while no agent runs, it was
//! stopped and has not ended by itself. The mark of a unit that is down notes how its run ended. A
//! reboot removes all marks.

use std::fs;
use std::path::PathBuf;

use fleet::Ending;
use unitfile::UnitName;

use super::error::OrFileError as _;
use super::{FileError, UnitFiles, remove_file};
use crate::lifecycle::Phase;

/// The content of the mark once fleetd is about to stop the unit.
const STOPPING: &str = "stopping\n";

impl UnitFiles {
    /// Marks a unit as started.
    pub(crate) fn mark_launched(&self, name: &UnitName) -> Result<(), FileError> {
        self.write_launch_mark(name, "")
    }

    /// Notes that fleetd is about to stop the unit. Does nothing if fleetd has not started it.
    pub(crate) fn mark_stopping(&self, name: &UnitName) -> Result<(), FileError> {
        if self.launch_mark(name).exists() {
            self.write_launch_mark(name, STOPPING)
        } else {
            Ok(())
        }
    }

    /// Notes how the run of a started unit ended.
    pub(crate) fn mark_ended(&self, name: &UnitName, ending: &Ending) -> Result<(), FileError> {
        self.write_launch_mark(name, &format!("{ending}\n"))
    }

    /// Returns how the run of a started unit ended, if that was noted.
    pub(super) fn marked_ending(&self, name: &UnitName) -> Option<Ending> {
        let content = fs::read_to_string(self.launch_mark(name)).ok()?;
        content.trim_end().parse().ok()
    }

    /// Removes the mark of a unit that was stopped, or that gets a new file.
    pub(crate) fn remove_launch_mark(&self, name: &UnitName) -> Result<(), FileError> {
        remove_file(&self.launch_mark(name))
    }

    /// Returns the phase that the mark stands for.
    pub(super) fn marked_phase(&self, name: &UnitName) -> Phase {
        match fs::read_to_string(self.launch_mark(name)) {
            Err(_) => Phase::Loaded,
            Ok(content) if content == STOPPING => Phase::Stopping {
                launched: true,
                still_active: false,
            },
            Ok(_) => Phase::Launched,
        }
    }

    /// Notes that a running unit is about to get a new file, and must be restarted afterwards.
    pub(crate) fn mark_outdated(&self, name: &UnitName) -> Result<(), FileError> {
        let path = self.outdated_mark(name);
        fs::write(&path, "").or_file_error("write", &path)
    }

    /// Whether a unit may still run with its previous file.
    pub(crate) fn is_outdated(&self, name: &UnitName) -> bool {
        self.outdated_mark(name).exists()
    }

    /// Notes that the restart of a unit was requested.
    pub(crate) fn remove_outdated_mark(&self, name: &UnitName) -> Result<(), FileError> {
        // the mark of a very long name cannot be written, nor removed
        if !self.is_outdated(name) {
            return Ok(());
        }
        remove_file(&self.outdated_mark(name))
    }

    fn outdated_mark(&self, name: &UnitName) -> PathBuf {
        self.directories
            .marks
            .join(format!(".fleet-outdated-{name}"))
    }

    fn write_launch_mark(&self, name: &UnitName, content: &str) -> Result<(), FileError> {
        let path = self.launch_mark(name);
        fs::write(&path, content).or_file_error("write", &path)
    }

    fn launch_mark(&self, name: &UnitName) -> PathBuf {
        self.directories.marks.join(name.as_str())
    }
}
