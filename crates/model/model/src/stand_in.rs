//! Stand-ins: extra instances that serve while the units of a service restart.
//!
//! systemd cannot run one unit twice. So a rollout starts stand-ins with the next version, changes
//! `web.service` or `web@1.service` as usual, and destroys the stand-ins. A stand-in is an ordinary unit
//! with the names and domains of its service.
//!
//! | `UpdateOrder=` | stand-ins | requests go to |
//! |---|---|---|
//! | `start-first` | `web@stand-in.service` | all ready instances |
//! | `blue-green` | a *double* of each instance, such as `web@stand-in-1.service` | one version; see [`Switch`] |

use std::collections::BTreeSet;

use unitfile::{UnitFile, UnitName};

use crate::files::DIRECTORY;
use crate::requirements::{FENCE, UpdateOrder};
use crate::requirements::{PORT, QUADLET, Requirements, SECTION};
use crate::{Cluster, Unit, UnitState};

const INSTANCE: &str = "stand-in";
const DOUBLE: &str = "stand-in-";

/// The options that name something of which each running copy needs its own.
const EXCLUSIVE: [&str; 5] = [
    "BusName",
    "ContainerName",
    "PIDFile",
    "Pod",
    "RuntimeDirectory",
];

/// The name of the stand-in for a unit or template; none if it would be too long.
pub fn name(unit: &UnitName) -> Option<UnitName> {
    UnitName::parse(&format!("{}@{INSTANCE}.service", unit.prefix())).ok()
}

/// The name of a unit's double; none if it would be too long.
pub fn double(unit: &UnitName) -> Option<UnitName> {
    let instance = unit.instance().unwrap_or("main");
    UnitName::parse(&format!("{}@{DOUBLE}{instance}.service", unit.prefix())).ok()
}

/// Whether a unit has the name of a stand-in or a double.
pub fn has_name(unit: &UnitName) -> bool {
    unit.instance()
        .is_some_and(|name| name == INSTANCE || name.starts_with(DOUBLE))
}

fn is_double(unit: &UnitName, order: UpdateOrder) -> bool {
    order == UpdateOrder::BlueGreen && unit.instance().is_some_and(|name| name.starts_with(DOUBLE))
}

impl Unit {
    /// Whether the leader has created the unit for a rollout.
    pub fn is_stand_in(&self) -> bool {
        self.is_double()
            || (self.name.instance() == Some(INSTANCE) && self.update_order().has_stand_in())
    }

    /// Whether the unit is a stand-in of a blue-green update.
    pub fn is_double(&self) -> bool {
        is_double(&self.name, self.update_order())
    }

    /// The `UpdateOrder=` of the version in the unit's record.
    pub fn update_order(&self) -> UpdateOrder {
        let order = self
            .requirements
            .as_ref()
            .map(|options| options.update_order);
        order.unwrap_or_default()
    }
}

/// Decides which version of a service gets the requests during a blue-green update: the new version
/// while all doubles are ready, and otherwise the old version.
///
/// This follows from the states alone. So when a double crashes, the requests return without a step of
/// the rollout.
pub(crate) struct Switch<'a> {
    cluster: &'a Cluster,
    /// The services that have a double which is not ready.
    incomplete: BTreeSet<&'a str>,
}

impl<'a> Switch<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        let unready = cluster
            .doubles()
            .filter(|double| !cluster.runs_ready(double));
        let incomplete = unready.map(|double| double.name.prefix()).collect();
        Switch {
            cluster,
            incomplete,
        }
    }

    /// Whether a running unit gets no requests, because the other version does. A double gets none
    /// until all doubles are ready. From then on, `web@1.service` gets none while it runs another
    /// version than its double.
    pub(crate) fn passes_over(
        &self,
        unit: &UnitName,
        state: &UnitState,
        order: UpdateOrder,
    ) -> bool {
        let units = &self.cluster.units;
        let are_doubles_ready = !self.incomplete.contains(unit.prefix());
        if is_double(unit, order) {
            let is_destroyed = !units.contains_key(unit);
            return !are_doubles_ready || is_destroyed;
        }
        let may_have_double = !self.cluster.stand_ins.is_empty() && unit.suffix() == "service";
        if !may_have_double || !are_doubles_ready {
            return false;
        }
        let double = double(unit).and_then(|name| units.get(&name));
        double.is_some_and(|double| double.is_double() && double.hash != state.hash)
    }
}

impl Cluster {
    /// The doubles of all services.
    pub fn doubles(&self) -> impl Iterator<Item = &Unit> {
        let stand_ins = self
            .stand_ins
            .iter()
            .filter_map(|name| self.units.get(name));
        stand_ins.filter(|unit| unit.is_double())
    }

    /// Whether a unit is ready with its recorded version, on a registered machine.
    pub fn runs_ready(&self, unit: &Unit) -> bool {
        let mut states = self.unit_states.get(&unit.name).into_iter().flatten();
        states.any(|(machine, state)| {
            state.hash == unit.hash && state.is_ready() && self.machines.contains_key(machine)
        })
    }
}

impl Requirements {
    /// Whether a stand-in could run on another machine than the data of its unit. Such a unit is updated
    /// without one.
    pub fn stand_in_lacks_data(&self) -> bool {
        self.update_order.has_stand_in()
            && self.sticky
            && !self.shares_volume
            && self.machine_id.is_none()
    }
}

/// Why a unit cannot run beside its stand-in.
pub(crate) fn refusal(
    unit: &UnitName,
    file: &UnitFile,
    requirements: &Requirements,
) -> Option<String> {
    let kind = file.values(SECTION, QUADLET).last();
    let is_service = unit.suffix() == "service"
        && !requirements.is_job
        && kind.is_none_or(|kind| kind.ends_with(".container"));
    let may_share_machine =
        requirements.shares_volume || requirements.update_order == UpdateOrder::BlueGreen;
    let has_fixed_port = !requirements.ports.is_empty();
    let rules = [
        (
            !is_service,
            "it is no service or container that keeps running",
        ),
        (
            !requirements.volume_names().is_empty() && !requirements.shares_volume,
            "two copies would write to its volume",
        ),
        (
            requirements.shares_volume && !has_common_volume(unit, file, requirements),
            "the second copy would lack its data; give the volume a name without %N or %i, and VolumeMode=follow or replicate",
        ),
        (
            may_share_machine && has_fixed_port,
            "two versions on one machine would need the same port; use Port=NAME:auto",
        ),
        (
            file.is_enabled(SECTION, FENCE) || (requirements.fence && !requirements.shares_volume),
            "Fence=yes forbids a second copy",
        ),
        (
            requirements.global,
            "Global=yes allows one copy on each machine",
        ),
        (
            !requirements.addresses.is_empty(),
            "only one copy can have its Address=",
        ),
        (
            requirements.machine_id.is_some() && has_fixed_port,
            "two copies on its machine would need the same port; use Port=NAME:auto",
        ),
        (
            file.values(SECTION, PORT).any(|port| port.contains('%')),
            "the second copy has no number for its Port=; use Port=NAME:auto",
        ),
        (
            file.values(SECTION, "Domain")
                .any(|domain| domain.contains('%')),
            "the second copy would have another Domain=",
        ),
        (
            file.values(SECTION, "Domain")
                .any(|domain| !domain.is_empty())
                && !has_readiness_option(file),
            "the second copy would get requests before it listens; add HealthCheck=",
        ),
    ];
    if let Some((_, reason)) = rules.iter().find(|(applies, _)| *applies) {
        return Some((*reason).to_owned());
    }
    shared_name_refusal(unit, file)
}

/// Refuses a name that both copies would use: the unit's own directory, spelled out as in
/// `/opt/fleet/web/bin`, or an exclusive option without a specifier, as in `PIDFile=/run/web.pid`.
fn shared_name_refusal(unit: &UnitName, file: &UnitFile) -> Option<String> {
    let own_files = format!("{DIRECTORY}/{}", unit.prefix());
    file.read_options().iter().find_map(|option| {
        let (name, value) = (&option.name, &option.value);
        let is_constant = !value.is_empty()
            && !["%N", "%n", "%i"]
                .iter()
                .any(|specifier| value.contains(specifier));
        // the name must end there: `/opt/fleet/web2` is another unit's directory
        let mut rests = value.split(&own_files).skip(1);
        let names_files =
            rests.any(|rest| rest.is_empty() || rest.starts_with(['/', ' ', ':', '"']));
        (names_files || (EXCLUSIVE.contains(&name.as_str()) && is_constant))
            .then(|| format!("two copies would share {name}={value}; put %N in place of the name"))
    })
}

/// Whether the stand-in of a unit gets the same volume, and therefore the same machine.
fn has_common_volume(unit: &UnitName, file: &UnitFile, own: &Requirements) -> bool {
    let stand_in = name(unit).map(|name| Requirements::from_unit_file(&name, file));
    own.volumes
        .as_ref()
        .is_some_and(|volumes| volumes.mode.is_managed())
        && stand_in.is_some_and(|other| other.volume_names() == own.volume_names())
}

/// Whether the second copy of a site gets requests as soon as its process exists.
pub fn serves_too_early(file: &UnitFile, requirements: &Requirements) -> bool {
    requirements.update_order.has_stand_in()
        && !requirements.domains.is_empty()
        && !tells_readiness(file)
}

/// Whether the unit has an option about readiness. One that is switched off counts, because earlier
/// releases have accepted it: [`serves_too_early`] is the reason for a warning then.
fn has_readiness_option(file: &UnitFile) -> bool {
    let names = ["HealthCheck", "HealthCmd", "Notify", "ExecStartPost"];
    tells_readiness(file)
        || file
            .read_options()
            .iter()
            .any(|it| names.contains(&it.name.as_str()))
}

/// Whether the unit has a way to say when it is ready, so that it does not count as ready as soon
/// as its process exists.
fn tells_readiness(file: &UnitFile) -> bool {
    let last = |name: &str| {
        let option = file.read_options().iter().rfind(|it| it.name == name);
        option.map_or("", |option| option.value.as_str())
    };
    let is_on = |name| !["", "none", "no", "false", "off", "0"].contains(&last(name));
    last("Type").starts_with("notify")
        || last("Type") == "forking"
        || (is_on("HealthCmd") && last("HealthInterval") != "disable")
        || ["HealthCheck", "Notify", "ExecStartPost"]
            .into_iter()
            .any(is_on)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_that_is_switched_off_tells_no_readiness() -> Result<(), unitfile::ParseError> {
        for (options, tells) in [
            ("HealthCmd=true", true),
            ("Notify=healthy", true),
            ("HealthCmd=none", false),
            ("HealthCmd=true\nHealthCmd=", false),
            ("HealthCmd=true\nHealthInterval=disable", false),
            ("Notify=false", false),
        ] {
            let file = UnitFile::parse(format!("[Container]\n{options}").as_bytes())?;
            assert_eq!(tells_readiness(&file), tells, "{options}");
        }
        Ok(())
    }
}
