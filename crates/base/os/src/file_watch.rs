//! Waits for changes of files, with inotify(7).

use std::ffi::OsStr;
use std::io;
use std::path::Path;

pub use nix::sys::inotify::AddWatchFlags;
use nix::sys::inotify::{InitFlags, Inotify, InotifyEvent, WatchDescriptor};

use crate::readable::Readable;

/// A set of watched files and directories. The kernel queues their events between two waits.
pub struct FileWatch {
    inotify: Inotify,
    readable: Readable,
}

impl FileWatch {
    /// Creates an empty set. Must be called within a tokio runtime.
    pub fn new() -> io::Result<FileWatch> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let readable = Readable::new(&inotify)?;
        Ok(FileWatch { inotify, readable })
    }

    /// Watches for [state files](crate::state_file) that are replaced or removed. Creates the directories.
    pub fn of_state_files(directories: &[&Path]) -> io::Result<FileWatch> {
        let watch = FileWatch::new()?;
        for directory in directories {
            std::fs::create_dir_all(directory)?;
            watch.add(
                directory,
                AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_DELETE,
            )?;
        }
        Ok(watch)
    }

    /// Watches `path` for `events`. Returns the descriptor that these events will carry.
    pub fn add(&self, path: &Path, events: AddWatchFlags) -> io::Result<WatchDescriptor> {
        Ok(self.inotify.add_watch(path, events)?)
    }

    /// Waits for the next events. Cancel safe.
    pub async fn events(&self) -> io::Result<Vec<InotifyEvent>> {
        self.readable.read(|| Ok(self.inotify.read_events()?)).await
    }

    /// Waits until anything has changed.
    pub async fn changed(&self) -> io::Result<()> {
        self.events().await.map(drop)
    }

    /// Waits until an entry of a watched directory has changed whose name `is_wanted`. An event
    /// without a name also ends the wait, because that is how the kernel reports lost events.
    pub async fn entry_changed(&self, is_wanted: impl Fn(&OsStr) -> bool) -> io::Result<()> {
        loop {
            let events = self.events().await?;
            if events
                .iter()
                .any(|event| event.name.as_deref().is_none_or(&is_wanted))
            {
                return Ok(());
            }
        }
    }
}
