//! Marks of the units that fleetd has started since the machine booted.
//!
//! With them, a new agent does not start a unit again that has finished or failed. A mark also
//! notes that fleetd was about to stop the unit: if the unit goes down while no agent runs, it was
//! stopped and has not ended by itself. The mark of a unit that is down notes how its run ended. A
//! reboot removes all marks.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use agent_plan::Phase;
use model::Ending;
use unitfile::UnitName;

use super::error::OrFileError as _;
use super::{FileError, UnitFiles, create_directory, remove_file};

/// The content of the mark once fleetd is about to stop the unit.
const STOPPING: &str = "stopping\n";

impl UnitFiles {
    /// Marks a unit as started.
    pub(crate) fn mark_launched(&self, name: &UnitName) -> Result<(), FileError> {
        self.mark_launched_at(name, SystemTime::now())
    }

    /// Marks a unit whose start was requested at this time. A short job may have ended since.
    pub(crate) fn mark_launched_at(
        &self,
        name: &UnitName,
        time: SystemTime,
    ) -> Result<(), FileError> {
        let path = self.launch_mark(name);
        let marked = fs::File::create(&path).and_then(|mark| mark.set_modified(time));
        marked.or_file_error("write", &path)
    }

    /// Returns the time of a unit's mark. Runs that have ended before it say nothing about the unit.
    pub(crate) fn marked_at(&self, name: &UnitName) -> SystemTime {
        let mark = fs::metadata(self.launch_mark(name));
        let time = mark.and_then(|mark| mark.modified()).ok();
        // a time in the future shows that the clock was set back
        time.filter(|time| *time <= SystemTime::now())
            .unwrap_or(UNIX_EPOCH)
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

    /// Notes whether a running unit is about to get a new file, and must be restarted afterwards.
    pub(crate) fn mark_outdated(
        &self,
        name: &UnitName,
        is_outdated: bool,
    ) -> Result<(), FileError> {
        let path = self.outdated_mark(name);
        if is_outdated {
            fs::write(&path, "").or_file_error("write", &path)
        } else if self.is_outdated(name) {
            remove_file(&path)
        } else {
            // the mark of a very long name cannot be written, nor removed
            Ok(())
        }
    }

    /// Whether a unit may still run with its previous file.
    pub(super) fn is_outdated(&self, name: &UnitName) -> bool {
        self.outdated_mark(name).exists()
    }

    /// Notes the latest request to start a unit that was handled.
    pub(crate) fn mark_start_request(
        &self,
        name: &UnitName,
        request: u64,
    ) -> Result<(), FileError> {
        write_number(&self.start_requests(), name, request)
    }

    /// Notes the serial number of the latest order that was carried out.
    pub(crate) fn mark_order(&self, name: &UnitName, serial: u64) -> Result<(), FileError> {
        write_number(&self.orders(), name, serial)
    }

    /// Creates the directories for the marks of start requests and orders. Once they exist, a
    /// missing mark means that the unit has had no request.
    pub(crate) fn begin_marking_requests(&self) -> Result<(), FileError> {
        create_directory(&self.start_requests(), 0o755)?;
        create_directory(&self.orders(), 0o755)
    }

    pub(super) fn marked_start_request(&self, name: &UnitName) -> Option<u64> {
        read_number(&self.start_requests(), name)
    }

    pub(super) fn marked_order(&self, name: &UnitName) -> Option<u64> {
        read_number(&self.orders(), name)
    }

    /// Removes all marks of a unit.
    pub(super) fn remove_marks(&self, name: &UnitName) -> Result<(), FileError> {
        self.remove_launch_mark(name)?;
        self.mark_outdated(name, false)?;
        remove_file(&self.orders().join(name.as_str()))?;
        remove_file(&self.start_requests().join(name.as_str()))
    }

    fn start_requests(&self) -> PathBuf {
        self.directories.marks.join(".fleet-start-requests")
    }

    fn orders(&self) -> PathBuf {
        self.directories.marks.join(".fleet-orders")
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

fn write_number(directory: &Path, name: &UnitName, number: u64) -> Result<(), FileError> {
    create_directory(directory, 0o755)?;
    let path = directory.join(name.as_str());
    fs::write(&path, number.to_string()).or_file_error("write", &path)
}

/// Returns 0 for a unit without a mark, and none if no agent has written such marks since the boot.
fn read_number(directory: &Path, name: &UnitName) -> Option<u64> {
    match fs::read_to_string(directory.join(name.as_str())) {
        Ok(text) => text.parse().ok(),
        Err(_) => directory.exists().then_some(0),
    }
}
