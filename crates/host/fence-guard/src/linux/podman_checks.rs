//! Keeps podman from checking the health of a paused container.
//!
//! podman does not know of the pause. Its checks would fail, and `HealthOnFailure=` would end the
//! container. `podman pause` is no remedy: it needs podman's locks, and an `unpause` on every way out.
//!
//! A timer starts each check as a service. systemd delays that start while a unit that is ordered before
//! it is still starting. Such a unit ends by itself with the pause, whatever becomes of the guard.

use std::io;
use std::path::{Path, PathBuf};

use os::command;
use os::program::{Command, NO_LIMIT, Run};
use systemd::Bus;

use crate::freezer::subgroups;

/// Waits while the control group in `$0` is frozen.
const WAIT: &str = r#"while grep -qsx 1 "$0/cgroup.freeze"; do sleep 1; done"#;

/// Returns the ID and the control group of the container of a Quadlet.
pub(super) fn container(unit_group: &Path) -> Option<(String, PathBuf)> {
    subgroups(unit_group).find_map(|group| {
        let name = group.file_name()?.to_str()?;
        Some((name.strip_prefix("libpod-payload-")?.to_owned(), group))
    })
}

/// Delays the checks of a container for as long as its control group is frozen.
pub(super) async fn delay(
    mut systemctl: Command,
    bus: Bus,
    (id, group): (String, PathBuf),
) -> io::Result<()> {
    systemctl.args(["list-units", "--plain", "--no-legend", "--full"]);
    let timers = systemctl.arg(format!("{id}*.timer")).run(NO_LIMIT).await?;
    let checks = timers
        .split_whitespace()
        .filter_map(|word| word.strip_suffix(".timer"));
    let checks = Vec::from_iter(checks.map(|name| format!("--property=Before={name}.service")));
    if checks.is_empty() {
        return Ok(());
    }
    // the unit of the previous pause may not have ended yet
    let time = os::time::boot_time().as_millis();
    let mut run = command!("systemd-run", "--quiet", "--no-block", "--collect");
    run.args(matches!(bus, Bus::User).then_some("--user"));
    run.env_remove("NOTIFY_SOCKET");
    run.arg(format!("--unit=fleet:pause-{id:.12}-{time}.service"));
    run.args([
        "--service-type=oneshot",
        "--property=DefaultDependencies=no",
    ]);
    run.args(checks).args(["/bin/sh", "-c", WAIT]).arg(group);
    run.run(NO_LIMIT).await.map(drop)
}
