//! Brings the files that an earlier release has left on this machine into their present form.
//!
//! The file `migration` in `/var/lib/fleet` has the number of the last migration that was completed.
//! A migration can be repeated, because fleetd may end at any point. The records are never migrated:
//! a backup can bring their earlier forms back, so their readers accept those.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use agent::Directories;
use anyhow::Context;
use members::ClusterHandle;
use model::own_service::FRONT;
use os::state_file::StateFile;
use systemd::Systemd;
use unitfile::UnitName;

/// The number of the last migration.
const LATEST: u32 = 1;

/// The files of one machine.
pub(crate) struct MachineFiles<'a> {
    /// The file with the number of the last completed migration.
    pub(crate) number: &'a Path,
    pub(crate) directories: &'a Directories,
    /// The root of the file system; none if fleetd runs for a user.
    pub(crate) root: Option<&'a Path>,
}

impl MachineFiles<'_> {
    /// Runs the migrations that are due. After a failure, the next start tries again: the units must
    /// start even on a full disk.
    pub(crate) async fn migrate(&self, systemd: &dyn Systemd) {
        let number = StateFile::<u32>::private(self.number);
        if number.get().unwrap_or(0) >= LATEST {
            return;
        }
        let migrated = self.migration_1(systemd).await;
        if let Err(error) = migrated.and_then(|()| Ok(number.write(&LATEST)?)) {
            tracing::warn!("cannot migrate the machine's files; the next start retries: {error:#}");
        }
    }

    /// Converts the files of the releases up to 1.7.0. A step that fails does not hold up the others.
    async fn migration_1(&self, systemd: &dyn Systemd) -> anyhow::Result<()> {
        let drop_ins = agent::migrate_drop_ins(self.directories, systemd).await;
        let Some(root) = self.root else {
            return Ok(drop_ins?);
        };
        let front = remove_front_of_1_4(root, systemd).await;
        let (alarm, volumes) = (remove_empty_alarm(root), close_volumes(root));
        drop_ins.context("updating the drop-ins of units")?;
        front.context("removing the front of release 1.4.0")?;
        alarm.context("removing the empty file of the alarm")?;
        volumes.context("restricting the directory of the volumes")
    }
}

/// Release 1.4.0 has systemd start Caddy at each boot, with routes that may be outdated. fleetd
/// installs the present service when it knows the sites.
async fn remove_front_of_1_4(root: &Path, systemd: &dyn Systemd) -> anyhow::Result<()> {
    let configuration = root.join("var/lib/fleet/front.json");
    if !configuration.exists() {
        return Ok(());
    }
    let units = root.join("etc/systemd/system");
    os::file::remove(units.join("multi-user.target.wants").join(FRONT.name))?;
    let unit_file = units.join(FRONT.name);
    if unit_file.exists() {
        let stop = systemd.stop(&UnitName::parse(FRONT.name)?).await?;
        stop.result().await;
        os::file::remove(unit_file)?;
        systemd.reload().await?;
    }
    Ok(os::file::remove(configuration)?)
}

/// Release 1.4.0 keeps the file after an outage. While it exists, this machine tells the others that
/// it has sent the alarm.
fn remove_empty_alarm(root: &Path) -> std::io::Result<()> {
    let path = root.join(ClusterHandle::OUTAGE_FILE.trim_start_matches('/'));
    match fs::read_to_string(&path).as_deref().map(str::trim) {
        Ok("[]" | "{}") => os::file::remove(path),
        _ => Ok(()),
    }
}

/// Release 1.3.0 lets all users into the directory with the images of replicated volumes.
fn close_volumes(root: &Path) -> std::io::Result<()> {
    let directory = root.join("var/lib/fleet-volumes");
    if fs::metadata(&directory).is_ok_and(|it| it.permissions().mode() & 0o077 != 0) {
        fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use fake_systemd::FakeSystemd;

    use super::*;

    #[tokio::test]
    async fn the_files_are_migrated_once_and_a_failure_is_retried() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let write = |path: &str, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            path
        };
        let boot_link = format!("etc/systemd/system/multi-user.target.wants/{}", FRONT.name);
        let leftovers = [
            write(&boot_link, ""),
            write("var/lib/fleet/outage.json", "{}"),
            write("units/gone.service.d/zz-fleet-fence.conf", ""),
        ];
        // a directory in the place of this file lets one step fail
        let obstacle = write("var/lib/fleet/front.json/obstacle", "");
        let image = write("var/lib/fleet-volumes/db.img", "");
        let volumes = image.parent().unwrap();
        fs::set_permissions(volumes, Permissions::from_mode(0o755)).unwrap();

        let directories = Directories::in_directory(root);
        let systemd = FakeSystemd::boot(&directories.units);
        let files = MachineFiles {
            number: &root.join("var/lib/fleet/migration"),
            directories: &directories,
            root: Some(root),
        };
        files.migrate(&systemd).await;
        for path in &leftovers {
            assert!(!path.exists(), "{}", path.display());
        }
        let mode = volumes.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert!(!files.number.exists());

        fs::remove_dir_all(obstacle.parent().unwrap()).unwrap();
        let front = write("var/lib/fleet/front.json", "{}");
        let alarm = write("var/lib/fleet/outage.json", r#"{"outage":"no leader"}"#);
        files.migrate(&systemd).await;
        assert!(!front.exists() && alarm.exists());
        assert_eq!(fs::read_to_string(files.number).unwrap().trim(), "1");

        write("var/lib/fleet/front.json", "{}");
        files.migrate(&systemd).await;
        assert!(front.exists());
    }
}
