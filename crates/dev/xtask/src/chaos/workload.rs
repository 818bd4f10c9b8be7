//! The units that the cluster runs while faults are injected.

use anyhow::Result;
use integration::Cluster;

/// A unit of the workload and its expected placement.
pub(super) struct Unit {
    pub(super) name: String,
    pub(super) placement: Placement,
    /// `Type=oneshot`: it runs once and is then inactive.
    pub(super) oneshot: bool,
}

/// The machines that must run a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Placement {
    /// Exactly one machine, whichever.
    AnyMachine,
    /// This machine and no other.
    Machine(String),
    /// Every machine (`Global=true`).
    AllMachines,
}

const SERVICE: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

/// Submits and starts the units of the workload.
///
/// # Errors
/// A unit file cannot be written, or `fleetctl start` fails.
pub(super) fn start(cluster: &Cluster) -> Result<Vec<Unit>> {
    let mut units = Vec::new();
    let mut add = |name: &str, placement: Placement| {
        units.push(Unit {
            name: name.to_owned(),
            oneshot: name == "once.service",
            placement,
        });
    };
    for machine in ["m1", "m2", "m4"] {
        let name = format!("pinned-{machine}.service");
        let id = cluster.machine(machine)?.id();
        cluster.write_unit(&name, &format!("{SERVICE}[X-Fleet]\nMachineID={id}\n"))?;
        add(&name, Placement::Machine(machine.to_owned()));
    }
    for name in ["watch.service", "ship.service"] {
        cluster.write_unit(name, &format!("{SERVICE}[X-Fleet]\nGlobal=true\n"))?;
        add(name, Placement::AllMachines);
    }
    cluster.write_unit("web@.service", SERVICE)?;
    for number in 1..=6 {
        add(&format!("web@{number}.service"), Placement::AnyMachine);
    }
    for (name, text) in [
        (
            "beside.service",
            format!("{SERVICE}[X-Fleet]\nMachineOf=web@1.service\n"),
        ),
        (
            "once.service",
            "[Service]\nType=oneshot\nExecStart=/bin/true\n".to_owned(),
        ),
        ("slow.service", format!("{SERVICE}ExecStop=/bin/sleep 3\n")),
    ] {
        cluster.write_unit(name, &text)?;
        add(name, Placement::AnyMachine);
    }
    let names: Vec<&str> = units.iter().map(|unit| unit.name.as_str()).collect();
    cluster.fleetctl(&format!("start {}", names.join(" ")))?;
    Ok(units)
}
