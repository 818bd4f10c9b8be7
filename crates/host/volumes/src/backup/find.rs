//! Asks this or another machine whether it finds the latest backup of a unit.

use anyhow::{Context, Result, ensure};
use model::MachineId;
use unitfile::UnitName;

use super::repositories::{outside, repository};
use crate::task::{Location, ResticTask};
use crate::{Session, Volumes};

const MAX_ANSWER_BYTES: usize = 16 << 10;

impl Volumes {
    /// Returns why this machine does not find the latest backup. Fails if it cannot tell.
    pub(crate) async fn why_latest_is_missing(&self, unit: &UnitName) -> Result<Option<String>> {
        let (target, record) = (
            self.backup_target().await?,
            self.registry.backup_record(unit).await?,
        );
        ensure!(
            record.history.latest_time == record.backup.time,
            "the ID of the latest backup is unknown, because fleetd 1.3.0 has made it"
        );
        let location = outside(&target).filter(|_| record.keeper().is_none());
        let repository = repository(location.unwrap_or(Location::Here), unit.as_str(), &target);
        let result = repository
            .task(ResticTask::Find(record.history.latest))
            .run()
            .await;
        Ok(result.err().map(|error| format!("{error:#}")))
    }

    /// As [`why_latest_is_missing`](Self::why_latest_is_missing), on any machine.
    pub(super) async fn why_latest_is_missing_on(
        &self,
        machine: &MachineId,
        unit: &UnitName,
    ) -> Result<Option<String>> {
        if *machine == self.machine {
            return self.why_latest_is_missing(unit).await;
        }
        let cluster = self
            .cluster
            .as_ref()
            .context("cannot ask another machine: the cluster has no certificates")?;
        let request = Session::FindBackup(unit.clone()).request()?;
        let response = cluster.request(machine, request, Vec::new()).await?;
        Ok(response.json(MAX_ANSWER_BYTES).await?)
    }

    /// Returns why none of `peers` finds the latest backup. A peer that cannot tell does not count.
    pub(super) async fn why_latest_is_missing_on_all(
        &self,
        peers: &[MachineId],
        unit: &UnitName,
    ) -> Option<String> {
        let mut failure = None;
        for peer in peers {
            match self.why_latest_is_missing_on(peer, unit).await {
                Ok(None) => return None,
                Ok(Some(error)) => {
                    failure.get_or_insert(format!(
                        "only the volume's machine finds it; machine {} reports: {error}",
                        peer.short()
                    ));
                }
                Err(error) => tracing::debug!(%unit, %peer, %error, "cannot ask for a backup"),
            }
        }
        failure
    }
}
