//! Notices when fleetd changes a grant.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};

use crate::readable::Readable;

/// A watch on the directory with the grants.
pub(crate) struct GrantWatch {
    inotify: Inotify,
    readable: Readable,
}

impl GrantWatch {
    pub(crate) fn start(directory: &Path) -> io::Result<GrantWatch> {
        std::fs::create_dir_all(directory)?;
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let changes = AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_DELETE;
        inotify.add_watch(directory, changes)?;
        Ok(GrantWatch {
            readable: Readable::new(&inotify)?,
            inotify,
        })
    }

    /// Waits until the grant of an address changes.
    pub(crate) async fn changed(&self, ip: IpAddr) -> io::Result<()> {
        let name = ip.to_string();
        loop {
            let events = self.readable.read(|| Ok(self.inotify.read_events()?));
            let mut names = events.await?.into_iter().map(|event| event.name);
            // without a name, events were lost
            if names.any(|changed| changed.is_none_or(|changed| *changed == *name)) {
                return Ok(());
            }
        }
    }
}
