//! What happens to a machine in a round, and what an operator does with the sites meanwhile.

use anyhow::Result;
use integration::{Lab, Machine};

use super::{expect, fleetctl, sh};

/// Debian's `/etc/nftables.conf` begins like this.
const RELOAD: &str = "for _ in 1 2 3 4 5 6; do
    nft 'flush ruleset; table inet filter { chain input { type filter hook input priority 0; }; }'; sleep 0.2
done";

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Reboot,
    PowerCut,
    /// fleetd is stopped and started, as for an update of its package.
    StoppedDaemon,
    /// The machine is removed while its units run, tries an invalid token, and joins again.
    Removal,
    /// The records return to their state before the change.
    Restore,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    /// A site gets a new version.
    Update,
    /// A site takes over the machine and the port of the other.
    Takeover,
    /// A site is sent to the machine on which the other has the port.
    Collision,
}

pub(super) const FAULTS: [Fault; 5] = [
    Fault::Reboot,
    Fault::PowerCut,
    Fault::StoppedDaemon,
    Fault::Removal,
    Fault::Restore,
];
pub(super) const CHANGES: [Change; 3] = [Change::Update, Change::Takeover, Change::Collision];

pub(super) fn reload_firewalls(lab: &Lab) -> Result<()> {
    let mut running = lab.machines().iter().filter(|it| it.is_running());
    running.try_for_each(|machine| sh(machine, RELOAD).map(drop))
}

impl Fault {
    pub(super) fn cause(self, victim: &Machine, operator: &Machine) -> Result<()> {
        match self {
            Fault::Reboot => victim.poweroff(),
            Fault::PowerCut => victim.kill(),
            Fault::StoppedDaemon => {
                sh(victim, "systemctl stop fleet.socket fleet.service").map(drop)
            }
            Fault::Removal => {
                // an attempt that reports a failure may have taken effect
                let remove = format!("! fleetctl cluster remove --force {}", victim.name());
                expect(operator, &remove, &["no member matches"]).map(drop)
            }
            Fault::Restore => fleetctl(operator, "cluster backup --force backup"),
        }
    }

    pub(super) fn end(self, victim: &Machine, operator: &Machine) -> Result<()> {
        match self {
            Fault::Reboot | Fault::PowerCut => victim.boot(),
            Fault::StoppedDaemon => {
                sh(victim, "systemctl start fleet.socket fleet.service").map(drop)
            }
            Fault::Removal => {
                let join = expect(operator, "fleetctl cluster token 2>/dev/null", &[])?;
                let (rest, last) = join.split_at(join.len() - 4);
                let mistyped = if last == "aaaa" { "bbbb" } else { "aaaa" };
                sh(victim, &format!("! {rest}{mistyped}"))?;
                expect(victim, &join, &[]).map(drop)
            }
            Fault::Restore => fleetctl(victim, "cluster restore --yes backup"),
        }
    }
}

impl Change {
    pub(super) fn make(self, [site, other]: [&str; 2], operator: &Machine) -> Result<()> {
        let machine_of = |unit| {
            expect(
                operator,
                &format!("timeout 20 fleetctl exec {unit} uname -n"),
                &[],
            )
        };
        let (home, target) = (machine_of(site)?, machine_of(other)?);
        let commands = match self {
            Change::Update => {
                sh(
                    operator,
                    &format!("sed -i s/VERSION=/VERSION=1/ /mnt/shared/{site}/{site}.service"),
                )?;
                vec![format!("apply {site}")]
            }
            Change::Takeover => vec![
                format!("unload {other}"),
                format!("move {site} {target}"),
                format!("start {other}"),
            ],
            Change::Collision => vec![
                // after a failover, the other site may itself still be waiting for the port
                format!("exec {other} systemctl is-active {other}"),
                format!("move --no-block {site} {target}"),
                format!("why {site} | grep 'has port 8080'"),
                format!("move {site} {home}"),
            ],
        };
        commands
            .iter()
            .try_for_each(|line| fleetctl(operator, line))
    }
}
