//! `UpdateOrder=start-first`: an extra instance serves while the units of a service restart.
//!
//! systemd cannot run one unit twice. So a rollout starts `web@stand-in.service` with the next version,
//! changes `web.service` or `web@1.service` as usual, and destroys the stand-in. The stand-in is an
//! ordinary unit with the names and domains of its service.

use unitfile::{UnitFile, UnitName};

use crate::Unit;
use crate::files::DIRECTORY;
use crate::requirements::{PORT, QUADLET, Requirements, SECTION};

const INSTANCE: &str = "stand-in";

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

/// Whether a unit has the name of a stand-in.
pub fn has_name(unit: &UnitName) -> bool {
    unit.instance() == Some(INSTANCE)
}

impl Unit {
    /// Whether the leader has created the unit for a rollout.
    pub fn is_stand_in(&self) -> bool {
        has_name(&self.name) && self.requirements.as_ref().is_some_and(|it| it.has_stand_in)
    }
}

impl Requirements {
    /// Whether a stand-in could run on another machine than the data of its unit. Such a unit is updated
    /// without one.
    pub fn stand_in_lacks_data(&self) -> bool {
        self.has_stand_in && self.sticky && self.machine_id.is_none()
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
    let rules = [
        (
            !is_service,
            "it is no service or container that keeps running",
        ),
        (
            !requirements.volume_names().is_empty(),
            "two copies would write to its volume",
        ),
        (requirements.fence, "Fence=yes forbids a second copy"),
        (
            requirements.global,
            "Global=yes allows one copy on each machine",
        ),
        (
            !requirements.addresses.is_empty(),
            "only one copy can have its Address=",
        ),
        (
            requirements.machine_id.is_some() && !requirements.ports.is_empty(),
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
                && !tells_readiness(file),
            "the second copy would get requests before it listens; add HealthCheck=",
        ),
    ];
    if let Some((_, reason)) = rules.iter().find(|(applies, _)| *applies) {
        return Some((*reason).to_owned());
    }
    let own_files = format!("{DIRECTORY}/{}", unit.prefix());
    file.read_options().iter().find_map(|option| {
        let (name, value) = (&option.name, &option.value);
        let is_constant = !value.is_empty()
            && !["%N", "%n", "%i"]
                .iter()
                .any(|specifier| value.contains(specifier));
        let mut rests = value.split(&own_files).skip(1);
        let names_files =
            rests.any(|rest| rest.is_empty() || rest.starts_with(['/', ' ', ':', '"']));
        (names_files || (EXCLUSIVE.contains(&name.as_str()) && is_constant))
            .then(|| format!("two copies would share {name}={value}; put %N in place of the name"))
    })
}

fn tells_readiness(file: &UnitFile) -> bool {
    file.read_options()
        .iter()
        .any(|option| match option.name.as_str() {
            "Type" => option.value.starts_with("notify") || option.value == "forking",
            name => ["HealthCheck", "HealthCmd", "Notify", "ExecStartPost"].contains(&name),
        })
}
