//! Follows the upgrades of podman, and removes the images that no version needs.

use std::time::Duration;

use agent_plan::{Failure, FileState, Version};
use records::RecordKind;
use tokio::time::{Instant, sleep};
use unitfile::{UnitFile, UnitName};

use crate::agent::Agent;
use crate::failure::with_causes;
use crate::unit_files::Credentials;

/// How often to look whether podman has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

const COLLECTION_INTERVAL: Duration = Duration::from_secs(600);

/// How old an unused image must be to be removed. An image is pulled before the version that names
/// it is stored.
const MIN_AGE: Duration = Duration::from_secs(3600);

impl Agent {
    /// Generates the services of Quadlets again when podman changes, and removes unused images now
    /// and then. Never returns.
    pub(crate) async fn follow_podman(&self) {
        let podman = &self.containers.podman;
        // the installation of podman that has generated all present services
        let mut generated_for = None;
        let mut collect_at = Instant::now();
        let mut must_reload = false;
        loop {
            let installation = podman.installation();
            if installation != generated_for {
                // after a failure of either step, the next round tries again
                let has_read_version = self.containers.read_version().await;
                if has_read_version && self.regenerate_services(&mut must_reload).await {
                    generated_for = installation;
                }
            }
            if installation.is_some() && Instant::now() >= collect_at {
                collect_at = Instant::now() + COLLECTION_INTERVAL;
                self.remove_unused_images().await;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Replaces the services that another version of podman has generated. The units keep
    /// running. Returns false if that must be tried again. `must_reload` remains set until systemd has
    /// read the new services.
    async fn regenerate_services(&self, must_reload: &mut bool) -> bool {
        let Some(podman) = self.containers.version.borrow().clone() else {
            return true;
        };
        let units = match self.files.scan() {
            Ok(units) => units,
            Err(error) => {
                tracing::warn!(error = %with_causes(&error), "cannot list the services of Quadlets");
                return false;
            }
        };
        let mut is_complete = true;
        for (unit, found) in units {
            let FileState::Present(version) = found.file else {
                continue;
            };
            let is_outdated = self
                .files
                .installed_quadlet(&unit)
                .is_some_and(|installed| installed.podman != podman);
            if !is_outdated {
                continue;
            }
            match self.regenerate_service(&unit, &version).await {
                Ok(()) => *must_reload = true,
                Err(failure) => {
                    tracing::warn!(%unit, problem = failure.problem, "keeping the service of an earlier podman");
                    is_complete = false;
                }
            }
        }
        if *must_reload {
            tracing::info!(podman, "services of Quadlets generated again");
            if let Err(error) = self.systemd.reload().await {
                tracing::warn!(error = %with_causes(&error), "cannot reload systemd");
                return false;
            }
            *must_reload = false;
        }
        is_complete
    }

    async fn regenerate_service(&self, unit: &UnitName, version: &Version) -> Result<(), Failure> {
        let text = self.containers.generate(version).await?.unwrap_or_default();
        // Rewrite the unit's drop-in for the cluster's DNS names if the files that it refers to are
        // missing. The drop-in of release 1.2.0 lacks the options that the new service expects.
        if self.files.lacks_view(unit) {
            self.files.write_names(version, &Credentials::default())?;
        }
        self.files.replace_generated(version, &text)?;
        Ok(())
    }

    /// Removes the pulled images that no unit file names. Checks this machine's files first, so
    /// that the cluster's are read only if an image remains.
    async fn remove_unused_images(&self) {
        let podman = &self.containers.podman;
        let mut unused = podman.pulled_images(MIN_AGE);
        let is_named = |image: &String, file: &UnitFile| {
            file.options()
                .iter()
                .any(|option| option.value.contains(image))
        };
        if !unused.is_empty() {
            let own = self.files.read_all();
            unused.retain(|image| !own.iter().any(|file| is_named(image, file)));
        }
        if unused.is_empty() {
            return;
        }
        let Ok(cluster) = self.registry.snapshot(&[RecordKind::Files]).await else {
            return;
        };
        unused.retain(|image| {
            !cluster
                .files
                .values()
                .any(|record| is_named(image, &record.file))
        });
        for image in unused {
            match podman.remove_image(&image).await {
                Ok(()) => tracing::info!(image, "unused image removed"),
                Err(error) => tracing::debug!(image, %error, "cannot remove unused image"),
            }
        }
    }
}
