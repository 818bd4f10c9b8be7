//! The application on the README's cluster: default settings, a closed network and the front.

use std::fs;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Lab, Machine, wait_for};

use super::application::{
    FAILING_UNIT, FIRST_VERSION, POSTGRES, POSTGRES_PROGRAM, REDIS, SITE_PROGRAM, UNIT_FILES,
};
use super::measure::RECOVERY_LIMIT;
use super::side::Side;
use super::upgrade::Programs;
use crate::bench::site;

pub(super) struct ClusterSide {
    pub(super) cluster: Cluster,
    programs: Programs,
}

impl ClusterSide {
    pub(super) fn boot(machines: usize, programs: Programs) -> Result<ClusterSide> {
        let lab = Lab::unique("everyday")?.with_docker()?;
        let cluster = Cluster::boot(lab, machines, Backing::EmbeddedStore, programs.first())?;
        Ok(ClusterSide { cluster, programs })
    }

    /// Waits until no unit is about to return to its machine. Units return one at a time, and only
    /// the records show those that wait for their turn.
    fn wait_for_returns(&self) -> Result<()> {
        let records = |kind: &str| {
            let prefix = format!("/_coreos.com/fleet/{kind}/");
            let output = self.cluster.etcdctl(&["get", "--prefix", &prefix])?;
            ensure!(output.status.success(), "cannot read {prefix}");
            Ok(String::from_utf8(output.stdout)?)
        };
        wait_for("the return of the units", RECOVERY_LIMIT, || {
            // in this order, because a unit passes from the first record to the second
            let (displaced, moves) = (records("displaced")?, records("move")?);
            ensure!(!displaced.contains(r#""returns":true"#), "{displaced}");
            ensure!(moves.is_empty(), "{moves}");
            Ok(())
        })
    }
}

impl Side for ClusterSide {
    fn name(&self) -> &'static str {
        "cluster"
    }

    fn lab(&self) -> &Lab {
        &self.cluster.lab
    }

    fn has_flotilla(&self) -> bool {
        true
    }

    fn deploy(&self) -> Result<()> {
        let cluster = &self.cluster;
        site::enable_network_and_front(cluster)?;
        fs::create_dir(cluster.fleetctl_machine()?.shared_storage().join("backups"))?;
        cluster.fleetctl("volume target /mnt/shared/backups")?;
        let files = [
            ("site.py", SITE_PROGRAM),
            ("version", FIRST_VERSION),
            ("postgres.sh", POSTGRES_PROGRAM),
        ];
        for (name, text) in UNIT_FILES.into_iter().chain(files) {
            cluster.write_unit(&format!("site/{name}"), text)?;
        }
        cluster.fleetctl("apply site").map(drop)
    }

    fn release(&self, version: &str) -> Result<bool> {
        self.cluster.write_unit("site/version", version)?;
        let output = self.cluster.try_fleetctl("apply site 2>&1")?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(
            output.status.success() || text.contains("web@.service restored"),
            "the release has neither succeeded nor been rolled back: {text}"
        );
        Ok(output.status.success())
    }

    fn back_up(&self) -> Result<()> {
        [POSTGRES, REDIS].iter().try_for_each(|unit| {
            let line = format!("volume backup {unit}");
            self.cluster.fleetctl(&line).map(drop)
        })
    }

    fn deploy_failing_application(&self) -> Result<()> {
        self.cluster
            .write_unit("other/other.service", FAILING_UNIT)?;
        let output = self.cluster.try_fleetctl("apply other")?;
        ensure!(!output.status.success(), "the deployment has succeeded");
        // a rollback may have removed the unit
        self.cluster.try_fleetctl("destroy other.service").map(drop)
    }

    fn upgrade(&self, machine: &Machine) -> Result<()> {
        self.programs.install(machine)
    }

    fn wait_until_complete(&self) -> Result<()> {
        let machines = self.lab().machines().len();
        self.cluster.wait_for_members(machines)?;
        self.wait_for_returns()?;
        if machines >= 3 {
            self.cluster.wait_for_votes()?;
            self.cluster.wait_for_replicas(POSTGRES)?;
            self.cluster.wait_for_replicas(REDIS)?;
        }
        Ok(())
    }
}
