//! The news in what an operator reads, and the test of each piece.

use anyhow::{Result, bail, ensure};
use integration::{Cluster, Machine, wait_for};

use super::{SITE, Service, shell};
use crate::eventually::{TIMEOUT, wait_for_text, wait_until_destroyed};
use crate::support::{start_test_unit, wait_until_moved};

const TOLERANCE: &str = "any machine may fail";

/// What the status says of a service if its machine fails.
#[derive(Debug, Clone, Copy)]
pub(super) enum Outlook {
    Survives,
    StaysDown,
}

#[derive(Debug)]
pub(super) struct Claims {
    /// What `cluster status` prints below its table.
    status: String,
    has_backup: bool,
}

impl Claims {
    /// Takes the first status that does not announce further results.
    pub(super) fn read(cluster: &Cluster) -> Result<Claims> {
        let status = wait_for("the checks to finish", TIMEOUT, || {
            let text = cluster.fleetctl("cluster status")?;
            ensure!(!text.contains(" yet"), "{text}");
            Ok(text)
        })?;
        Ok(Claims {
            status: status.split_once("\n\n").unwrap().1.to_owned(),
            has_backup: cluster
                .fleetctl("volume list -o json")?
                .contains("backupTime"),
        })
    }

    fn is_writable(&self) -> bool {
        !self.status.contains("not writable")
    }

    /// A store that is not writable takes no results, and the status then vouches for no unit.
    fn site_answers(&self) -> bool {
        self.is_writable()
            && !self.status.contains("does not answer")
            && !self.status.contains("front")
    }

    /// None if the status does not commit itself.
    pub(super) fn outlook(&self, service: &Service) -> Option<Outlook> {
        let (unit, mut lines) = (service.unit(), self.status.lines());
        let (_, exceptions) = lines.clone().find_map(|line| line.split_once(TOLERANCE))?;
        if lines.any(|line| line.contains(&unit) && line.contains("would stay down")) {
            return Some(Outlook::StaysDown);
        }
        (!exceptions.contains(&unit) && !exceptions.contains("may prevent"))
            .then_some(Outlook::Survives)
    }

    pub(super) fn test(&self, cluster: &Cluster) -> Result<()> {
        if self.site_answers() {
            ask_all_fronts(cluster)?;
        }
        if self.is_writable() {
            start_test_unit(cluster, "new.service")?;
            cluster.fleetctl("destroy new")?;
            wait_until_destroyed(cluster, "new.service")?;
        }
        if self.is_writable() && self.has_backup {
            let script =
                "cd $(mktemp -d); fleetctl volume restore db --to data; grep -rx first data";
            shell(cluster, "m1", script)?;
        }
        Ok(())
    }

    pub(super) fn test_failover(
        &self,
        cluster: &Cluster,
        service: &Service,
        lost: &Machine,
    ) -> Result<()> {
        let next = wait_until_moved(cluster, &service.unit(), lost.name())?;
        if service.name != SITE.name {
            shell(cluster, &next, "grep -x first /var/lib/db/rows")?;
        } else if self.status.contains("front") {
            wait_for_text(&["hello"], || {
                shell(cluster, &next, "curl -s --noproxy '*' localhost:8080")
            })?;
        } else {
            wait_for("the site to answer", TIMEOUT, || ask_all_fronts(cluster))?;
        }
        Ok(())
    }
}

/// Waits until the leader has given a service up, or until it has failed on another machine.
pub(super) fn test_outage(cluster: &Cluster, service: &Service, lost: &Machine) -> Result<()> {
    let unit = service.unit();
    let has_started = wait_for("the leader's decision", TIMEOUT, || {
        let rows = cluster.units()?;
        let moved = rows
            .iter()
            .find(|row| row.unit == unit && row.machine != lost.name());
        match moved.map(|row| row.active.as_str()) {
            Some(state @ ("active" | "failed")) => Ok(state == "active"),
            _ if cluster
                .fleetctl(&format!("why {unit}"))?
                .contains(" is pending: ") =>
            {
                Ok(false)
            }
            _ => bail!("{rows:?}"),
        }
    })?;
    ensure!(!has_started, "{unit} runs on another machine");
    Ok(())
}

fn ask_all_fronts(cluster: &Cluster) -> Result<()> {
    for machine in cluster
        .lab
        .machines()
        .iter()
        .filter(|machine| machine.is_running())
    {
        let request = "curl -sSf --noproxy '*' -m 10 --connect-to ::127.0.0.1: http://site.test";
        let page = shell(cluster, machine.name(), request)?;
        ensure!(page.trim() == "hello", "{}: {page}", machine.name());
    }
    Ok(())
}

/// Waits until the status has no warning, no note and no exception. The power cuts of earlier rounds may
/// have made a machine unstable, and that warning is true.
pub(super) fn wait_until_healthy(cluster: &Cluster) -> Result<()> {
    cluster.wait_for_members(3)?;
    wait_for("a status without problems", TIMEOUT, || {
        let claims = Claims::read(cluster)?;
        let mut lines = claims
            .status
            .lines()
            .filter(|line| !line.contains("times within minutes"));
        let is_clean = lines.all(|line| line.ends_with(&format!("{TOLERANCE}.")));
        ensure!(is_clean && claims.has_backup, "{claims:?}");
        ask_all_fronts(cluster)
    })
}
