//! Keeps the resolv.conf of services in step with the machine's.
//!
//! DHCP clients replace `/etc/resolv.conf` by renaming another file. Linux then detaches everything
//! that is mounted on it, in all namespaces, and the services need their mounts again.

use std::convert::Infallible;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use address::Readable;
use futures_util::stream::{self, StreamExt as _};
use model::names::RESOLVER_SOCKET;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use systemd::Tools;
use tokio::time::timeout;

use crate::NameFiles;
use crate::files::replace;
use crate::resolv_conf::{self, PATH};

/// The longest time between two checks. The target of a link may appear without an event.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The number of services that get their mounts at the same time.
const PARALLEL_MOUNTS: usize = 8;

/// Follows the machine's resolv.conf.
///
/// # Errors
/// The file cannot be watched, that of the services cannot be written, or systemd does not answer.
pub async fn follow_resolv_conf(tools: Tools, files: NameFiles) -> io::Result<Infallible> {
    let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
    let readable = Readable::new(&inotify)?;
    loop {
        let paths = [
            PATH.into(),
            fs::canonicalize(PATH).unwrap_or_else(|_| PATH.into()),
        ];
        let events =
            AddWatchFlags::IN_CLOSE_WRITE | AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_CREATE;
        for directory in paths.iter().filter_map(|path| path.parent()) {
            inotify.add_watch(directory, events)?;
        }
        restore_mounts(&tools, &files).await?;
        update_content(&tools, &files).await?;
        if let Ok(changed) = timeout(CHECK_INTERVAL, changed(&inotify, &readable, &paths)).await {
            changed?;
        }
    }
}

async fn changed(inotify: &Inotify, readable: &Readable, paths: &[PathBuf]) -> io::Result<()> {
    loop {
        let events = readable.read(|| Ok(inotify.read_events()?)).await?;
        let is_watched = |name| paths.iter().any(|path| path.file_name() == Some(name));
        // an event without a name says that others were lost
        if events
            .iter()
            .any(|it| it.name.as_deref().is_none_or(is_watched))
        {
            return Ok(());
        }
    }
}

async fn update_content(tools: &Tools, files: &NameFiles) -> io::Result<()> {
    let machines = fs::read(PATH).unwrap_or_default();
    let own = resolv_conf::with_resolver(&machines).into_bytes();
    if fs::read(files.resolver_conf()).ok().as_ref() != Some(&own) {
        replace(&files.resolver_conf(), &own)?;
    }
    let Ok(present) = fs::read(files.resolv_conf()) else {
        return Ok(());
    };
    let wanted = if present == own || tools.is_up(RESOLVER_SOCKET).await? {
        own
    } else {
        machines
    };
    if present != wanted {
        overwrite(&files.resolv_conf(), &wanted)?;
    }
    Ok(())
}

/// Changes a file in place, without a moment in which it is empty.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.write_all_at(content, 0)?;
    file.set_len(content.len() as u64)
}

/// Mounts the file in all services again if the machine's is another one than before, even if that
/// has happened while fleetd did not run.
async fn restore_mounts(tools: &Tools, files: &NameFiles) -> io::Result<()> {
    let Ok(metadata) = fs::metadata(PATH) else {
        return Ok(());
    };
    // file systems use the number of an inode again
    let identity = format!(
        "{} {} {:?}",
        metadata.dev(),
        metadata.ino(),
        metadata.created().ok()
    );
    let previous = fs::read_to_string(files.mount_point()).ok();
    if previous.as_ref() == Some(&identity) {
        return Ok(());
    }
    let source = &files.resolv_conf();
    if previous.is_some() && source.exists() {
        let mount = |unit: String| async move {
            if let Err(error) = tools.bind_read_only(&unit, source, Path::new(PATH)).await
                && tools.is_up(&unit).await.unwrap_or(true)
            {
                tracing::warn!(unit, %error, "unit cannot resolve the cluster's names until its next start");
            }
        };
        let services = tools.wanted_by(RESOLVER_SOCKET).await?;
        stream::iter(services)
            .for_each_concurrent(PARALLEL_MOUNTS, mount)
            .await;
    }
    replace(&files.mount_point(), identity.as_bytes())
}
