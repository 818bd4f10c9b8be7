//! Keeps the resolv.conf of services in step with the machine's.
//!
//! DHCP clients replace `/etc/resolv.conf` by renaming another file. Linux then detaches everything
//! that is mounted on it, in all namespaces, and the services need their mounts again.
//!
//! A service that uses the cluster's names has a resolv.conf of fleetd mounted over the machine's.
//! It names one of two local name servers: the *relay*, or the *resolver* on the loopback
//! interface.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use model::names::{RELAY_LINK_SERVICE, RESOLVER_SOCKET};
use os::file::replace;
use os::file_watch::{AddWatchFlags, FileWatch};
use systemd::Tools;
use tokio::time::timeout;

use crate::files::overwrite;
use crate::resolv_conf::{self, PATH};
use crate::{LOOPBACK, NameFiles};

/// The longest time between two checks. The target of a symlink may appear without an event.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The number of services that get their mounts at the same time.
const PARALLEL_MOUNTS: usize = 8;

/// Follows the machine's resolv.conf.
///
/// # Errors
/// The file cannot be watched, that of the services cannot be written, or systemd does not answer.
#[boxed::future]
pub async fn follow_resolv_conf(tools: Tools, files: NameFiles) -> io::Result<Infallible> {
    let watch = FileWatch::new()?;
    loop {
        let paths = [
            PathBuf::from(PATH),
            fs::canonicalize(PATH).unwrap_or_else(|_| PATH.into()),
        ];
        let events =
            AddWatchFlags::IN_CLOSE_WRITE | AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_CREATE;
        for directory in paths.iter().filter_map(|path| path.parent()) {
            watch.add(directory, events)?;
        }
        restore_mounts(&tools, &files).await?;
        update_resolver_files(&tools, &files).await?;
        files.update_views()?;
        let is_watched = |name: &OsStr| paths.iter().any(|path| path.file_name() == Some(name));
        if let Ok(changed) = timeout(CHECK_INTERVAL, watch.entry_changed(is_watched)).await {
            changed?;
        }
    }
}

/// Derives two files from the machine's resolv.conf:
///
/// - `resolver_conf` is a template, which always names the resolver.
/// - `resolv_conf` is mounted in services. It equals the template while the resolver is in use, and
///   otherwise the machine's file. It is changed in place, because mounts refer to its inode.
async fn update_resolver_files(tools: &Tools, files: &NameFiles) -> io::Result<()> {
    let machine_conf = fs::read(PATH).unwrap_or_default();
    let with_resolver = resolv_conf::with_servers(&machine_conf, &[LOOPBACK]).into_bytes();
    if fs::read(files.resolver_conf()).ok().as_ref() != Some(&with_resolver) {
        replace(&files.resolver_conf(), &with_resolver)?;
    }
    let Ok(mounted) = fs::read(files.resolv_conf()) else {
        return Ok(());
    };
    let is_resolver_in_use = mounted == with_resolver || tools.is_up(RESOLVER_SOCKET).await?;
    let wanted = if is_resolver_in_use {
        with_resolver
    } else {
        machine_conf
    };
    overwrite(&files.resolv_conf(), &wanted)
}

/// Restores the mounts of services if the machine's resolv.conf was replaced. The identity of that
/// file is saved on disk, so that a replacement is noticed even if fleetd did not run at the time.
async fn restore_mounts(tools: &Tools, files: &NameFiles) -> io::Result<()> {
    let Ok(metadata) = fs::metadata(PATH) else {
        return Ok(());
    };
    // include the creation time, because file systems reuse inode numbers
    let identity = format!(
        "{} {} {:?}",
        metadata.dev(),
        metadata.ino(),
        metadata.created().ok()
    );
    let identity_file = files.mount_point();
    let previous = fs::read_to_string(&identity_file).ok();
    if previous.as_ref() == Some(&identity) {
        return Ok(());
    }
    // no mount can be lost at the first look, or before the machine has used the names
    if previous.is_some() && files.demand().exists() {
        mount_in_services(tools).await?;
    }
    replace(&identity_file, identity.as_bytes())
}

/// Mounts fleetd's resolv.conf again in each service that has `Wants=` on the relay or the
/// resolver.
async fn mount_in_services(tools: &Tools) -> io::Result<()> {
    let mount = |unit: String| async move {
        if let Err(error) = tools.bind_again(&unit, Path::new(PATH)).await
            && tools.is_up(&unit).await.unwrap_or(true)
        {
            tracing::warn!(unit, %error, "unit cannot resolve the cluster's names until its next start");
        }
    };
    let mut services = BTreeSet::from_iter(tools.wanted_by(RELAY_LINK_SERVICE).await?);
    services.extend(tools.wanted_by(RESOLVER_SOCKET).await?);
    stream::iter(services)
        .for_each_concurrent(PARALLEL_MOUNTS, mount)
        .await;
    Ok(())
}
