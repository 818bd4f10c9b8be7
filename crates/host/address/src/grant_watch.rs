//! Notices when fleetd changes a grant.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use os::file_watch::FileWatch;

/// A watch on the directory with the grants.
pub(crate) struct GrantWatch(FileWatch);

impl GrantWatch {
    pub(crate) fn start(directory: &Path) -> io::Result<GrantWatch> {
        FileWatch::of_state_files(&[directory]).map(GrantWatch)
    }

    /// Waits until the grant of an address changes.
    pub(crate) async fn changed(&self, ip: IpAddr) -> io::Result<()> {
        let name = ip.to_string();
        self.0.entry_changed(|changed| *changed == *name).await
    }
}
