//! The stamp files of timers with `Persistent=yes`.
//!
//! systemd touches the file when the timer elapses, and creates it at the first start. A timer that
//! starts elapses at once if it was due after the file's modification time.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::SystemTime;

use unitfile::UnitName;

use crate::Bus;

/// The stamp files of a systemd instance.
#[derive(Debug, Clone)]
pub struct TimerStamps(PathBuf);

impl TimerStamps {
    pub(crate) fn of(bus: Bus) -> Option<TimerStamps> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from);
        let data = match bus {
            Bus::System => "/var/lib".into(),
            Bus::User => variable("XDG_DATA_HOME")
                .or(variable("HOME").map(|home| home.join(".local/share")))?,
        };
        Some(TimerStamps(data.join("systemd/timers")))
    }

    /// Returns the stamp of a timer; none if it has never been started on this machine.
    pub fn get(&self, timer: &UnitName) -> Option<SystemTime> {
        fs::metadata(self.path(timer)).ok()?.modified().ok()
    }

    /// Sets the stamp of a timer that is about to start, unless it has a later one.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn advance(&self, timer: &UnitName, time: SystemTime) -> io::Result<()> {
        if self.get(timer) >= Some(time) {
            return Ok(());
        }
        fs::create_dir_all(&self.0)?;
        // a stamp from a clock that was far ahead must not hold the timer back
        File::create(self.path(timer))?.set_modified(time.min(SystemTime::now()))
    }

    /// Removes the stamp of a timer, if it has one.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(&self, timer: &UnitName) -> io::Result<()> {
        os::file::remove(self.path(timer))
    }

    fn path(&self, timer: &UnitName) -> PathBuf {
        self.0.join(format!("stamp-{timer}"))
    }
}
