//! Prepares the ports of units: replaces automatic ones that other programs have taken, and closes
//! private ones.
//!
//! An *automatic* port is one that the machine has chosen for `Port=NAME:auto`. A *private* port
//! must not be reachable from outside of the cluster's network. A *closed* network also closes the
//! ports that units have not declared.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_plan::{Failure, Outcome};
use model::requirements::Exposure;
use model::{ActiveState, UnitSpec};
use systemd::Systemd;
use unitfile::UnitName;

use super::FileBatch;
use super::reload::Reload;
use super::results::Results;
use crate::Agent;
use crate::blocking::run_blocking;
use crate::failure::systemd_failure;
use crate::unit_files::UnitFiles;

pub(super) async fn prepare(
    agent: &Agent,
    batch: &FileBatch,
    reload: &mut Reload,
    results: &mut Results,
) {
    let specs = batch
        .writes
        .iter()
        .chain(&batch.checks)
        .map(|version| &version.spec);
    let automatic = Vec::from_iter(specs.filter(|spec| {
        !spec.requirements.auto_ports.is_empty() && !spec.names.record.is_template()
    }));
    reload.is_required |= replace_taken(
        agent.systemd(),
        &agent.files,
        &automatic,
        &batch.restarts,
        results,
    )
    .await;
    // an earlier batch may have ended between the change of a port and the reload
    reload
        .maybe_changed
        .extend(automatic.iter().map(|spec| spec.names.record.clone()));
    close_private(agent, batch, results).await;
}

/// Gives the units that are down new automatic ports in place of those that other programs have
/// taken. Returns whether systemd must reload its files. The batch restarts the units in `restarts`
/// afterwards.
async fn replace_taken(
    systemd: &dyn Systemd,
    files: &UnitFiles,
    specs: &[&UnitSpec],
    restarts: &BTreeSet<UnitName>,
    results: &mut Results,
) -> bool {
    let mut must_reload = false;
    for spec in specs {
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
        // A unit that is up listens on its ports itself, so they would all seem taken. A unit that
        // waits for `RestartSec=` does not listen, but counts as down only if this batch restarts
        // it.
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

/// Closes the private ports in the packet filter. If that fails, the units with such ports do not
/// start. If the cluster's network is closed, that applies to all written and checked units.
async fn close_private(agent: &Agent, batch: &FileBatch, results: &mut Results) {
    let Err(error) = agent.close_ports().await else {
        return;
    };
    let state = agent
        .files
        .directories
        .network
        .and_then(network::NetworkFiles::state);
    let closes_all = state.is_some_and(|state| state.closed);
    for version in batch.writes.iter().chain(&batch.checks) {
        let name = &version.spec.names.record;
        let ports = Exposure::of(name, &version.file, &agent.files.ports(name));
        if results.continues(name) && (closes_all || ports.private().next().is_some()) {
            results.revoke(
                name,
                Failure::transient(format!("cannot close its ports: {error}")),
            );
        }
    }
}

impl Agent {
    /// Closes the private ports of this machine's units, if the cluster has a network.
    ///
    /// # Errors
    /// The service of the network cannot close them.
    #[boxed::future]
    pub async fn close_ports(&self) -> std::io::Result<()> {
        let Some(network) = self
            .files
            .directories
            .network
            .filter(|files| files.mesh().exists())
        else {
            return Ok(());
        };
        let files = Arc::clone(&self.files);
        run_blocking(move || files.publish_ports(network)).await??;
        network.ports_closed().await
    }
}
