//! Replaces the automatic ports that other programs have taken while their units were down.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_plan::{Outcome, Version};
use model::ActiveState;
use systemd::Systemd;
use unitfile::UnitName;

use super::results::Results;
use crate::failure::systemd_failure;
use crate::unit_files::UnitFiles;

/// Returns whether systemd must reload its files. The batch restarts the units in `restarts` afterwards.
pub(super) async fn replace_taken(
    systemd: &impl Systemd,
    files: &UnitFiles,
    versions: &[&Arc<Version>],
    restarts: &BTreeSet<UnitName>,
    results: &mut Results,
) -> bool {
    let mut must_reload = false;
    for spec in versions.iter().map(|version| &version.spec) {
        let (name, in_systemd) = (&spec.names.record, &spec.names.systemd);
        if !results.continues(name) {
            continue;
        }
        let status = match systemd.status(std::slice::from_ref(in_systemd)).await {
            Ok(mut status) => status.remove(in_systemd),
            Err(error) => {
                results.revoke(name, systemd_failure("status", &error));
                continue;
            }
        };
        // a unit that is up listens on its ports itself; one that waits for `RestartSec=` does not
        let is_down = status.is_some_and(|status| match status.active_state() {
            ActiveState::Restarting => restarts.contains(name),
            _ => !status.is_up(),
        });
        match is_down.then(|| files.replace_taken_ports(spec)) {
            Some(Ok(is_changed)) => must_reload |= is_changed,
            Some(Err(error)) => results.set_outcome(name, Outcome::Failed(error.into())),
            None => {}
        }
    }
    must_reload
}
