//! Makes new unit files known to systemd and creates their `[Install]` links.

use std::path::PathBuf;
use std::sync::Arc;

use agent_plan::{FileChange, Version};
use unitfile::UnitName;

use super::results::Results;
use crate::Agent;
use crate::failure::{systemd_failure, with_causes};

impl Agent {
    /// Creates the links of the files that were written, and returns those that are new.
    pub(super) async fn create_links(
        &self,
        versions: &[Arc<Version>],
        results: &mut Results,
    ) -> Vec<PathBuf> {
        let mut installable = Vec::new();
        for spec in versions.iter().map(|version| &version.spec) {
            let name = &spec.names.record;
            if !results.is_written(name) {
                continue;
            }
            if !self.in_unit_path
                && let Err(error) = self.systemd.link(&[self.files.path(name)]).await
            {
                results.revoke(name, systemd_failure("link", &error));
            } else if spec.is_installable {
                installable.push(name.clone());
            }
        }
        self.enable(&installable, results).await
    }

    async fn enable(&self, names: &[UnitName], results: &mut Results) -> Vec<PathBuf> {
        if names.is_empty() {
            return Vec::new();
        }
        if let Ok(links) = self.systemd.enable(names).await {
            return links;
        }
        // enable the units one by one, because one unit can make the call fail for all
        let mut all_links = Vec::new();
        for name in names {
            match self.systemd.enable(std::slice::from_ref(name)).await {
                Ok(links) => all_links.extend(links),
                Err(error) => {
                    let install_problem = Some(format!("enable failed: {}", with_causes(&error)));
                    results.set_change(name, FileChange::Written { install_problem });
                }
            }
        }
        all_links
    }
}
