//! How long logind lets fleetd delay a shutdown.
//!
//! The package's `logind.conf.d/fleet.conf` allows an hour, but the file that sorts last wins. That
//! should be an administrator's, and not that of `unattended-upgrades`, which allows 30 seconds.

use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt as _;
use model::format_time_span;
use model::spec::DEFAULT_JOB_WAIT;

use super::LogindProxy;

const OTHER_FILE: &str = "unattended-upgrades-logind-maxdelay.conf";
const OF_PACKAGES: &str = "/usr/lib/systemd/logind.conf.d";
const OF_THIS_BOOT: &str = "/run/systemd/logind.conf.d";
const SIGHUP: i32 = 1;

/// Checks the delay now, and after each restart of logind, which then reads its files again.
pub(super) async fn watch(logind: &LogindProxy<'_>) -> Infallible {
    let owners = logind.inner().receive_owner_changed().await;
    check(logind).await;
    if let Ok(mut owners) = owners {
        while let Some(owner) = owners.next().await {
            if owner.is_some() {
                check(logind).await;
            }
        }
    }
    std::future::pending().await
}

/// Corrects the order of the files, and warns if logind would still end the wait before a job's time.
async fn check(logind: &LogindProxy<'_>) {
    let reloaded = match sort_other_file_first(Path::new(OF_PACKAGES), Path::new(OF_THIS_BOOT)) {
        Ok(()) => reload(logind).await.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    if let Err(error) = reloaded {
        tracing::debug!(error, "{OTHER_FILE} stays as it is");
    }
    let delay = logind.inhibit_delay_max_usec().await;
    if let Some(warning) = delay.ok().map(Duration::from_micros).and_then(short_delay) {
        tracing::warn!("{warning}");
    }
}

/// Masks [`OTHER_FILE`], and links it under a name that all others override. Fails if there is no such
/// file, or it is masked already.
fn sort_other_file_first(of_packages: &Path, of_this_boot: &Path) -> std::io::Result<()> {
    let original = of_packages.join(OTHER_FILE).canonicalize()?;
    fs::create_dir_all(of_this_boot)?;
    symlink("/dev/null", of_this_boot.join(OTHER_FILE))?;
    symlink(original, of_this_boot.join(format!("00-{OTHER_FILE}")))
}

async fn reload(logind: &LogindProxy<'_>) -> zbus::Result<()> {
    let (name, path) = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1");
    let manager = Some("org.freedesktop.systemd1.Manager");
    let signal = ("systemd-logind.service", "main", SIGHUP);
    let bus = logind.inner().connection();
    bus.call_method(Some(name), path, manager, "KillUnit", &signal)
        .await?;
    // logind may answer one request before it handles the signal, but not two
    logind.inhibit_delay_max_usec().await.map(drop)
}

/// Describes a delay that is shorter than jobs expect by default.
fn short_delay(delay: Duration) -> Option<String> {
    let [actual, expected] = [delay, DEFAULT_JOB_WAIT].map(|it| format_time_span(it.as_secs()));
    (delay < DEFAULT_JOB_WAIT).then(|| {
        format!(
            "a reboot waits only {actual} for running jobs, because systemd-logind has \
             InhibitDelayMaxSec={actual}; \"systemd-analyze cat-config systemd/logind.conf\" shows \
             which file sets it; set InhibitDelayMaxSec={expected} in \
             /etc/systemd/logind.conf.d/zz-fleet.conf, and run \"systemctl kill -s HUP systemd-logind\""
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_file_moves_once_and_only_if_it_exists() -> std::io::Result<()> {
        let root = tempfile::tempdir()?;
        let (packages, boot) = (root.path(), &root.path().join("run"));
        assert!(sort_other_file_first(packages, boot).is_err() && !boot.exists());
        fs::write(packages.join(OTHER_FILE), "30")?;
        sort_other_file_first(packages, boot)?;
        assert_eq!(fs::read(boot.join(OTHER_FILE))?, b"");
        assert_eq!(fs::read(boot.join(format!("00-{OTHER_FILE}")))?, b"30");
        assert!(sort_other_file_first(packages, boot).is_err());
        Ok(())
    }

    #[test]
    fn only_a_delay_below_the_time_of_jobs_is_reported() {
        let warning = short_delay(Duration::from_secs(30)).unwrap_or_default();
        assert!(warning.starts_with("a reboot waits only 30s"), "{warning}");
        assert_eq!(short_delay(DEFAULT_JOB_WAIT), None);
        assert_eq!(short_delay(Duration::from_micros(u64::MAX)), None);
    }
}
