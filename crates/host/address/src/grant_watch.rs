//! Notices when fleetd changes a grant.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use os::file_watch::{AddWatchFlags, FileWatch};

/// A watch on the directory with the grants.
pub(crate) struct GrantWatch(FileWatch);

impl GrantWatch {
    pub(crate) fn start(directory: &Path) -> io::Result<GrantWatch> {
        std::fs::create_dir_all(directory)?;
        let watch = FileWatch::new()?;
        let changes = AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_DELETE;
        watch.add(directory, changes)?;
        Ok(GrantWatch(watch))
    }

    /// Waits until the grant of an address changes.
    pub(crate) async fn changed(&self, ip: IpAddr) -> io::Result<()> {
        let name = ip.to_string();
        self.0.entry_changed(|changed| *changed == *name).await
    }
}
