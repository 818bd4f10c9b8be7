//! The guards of the units that a request does not name. A guard is a rule that looks for one risk,
//! and its comment describes the situation that it reports.
//!
//! Each finding names the unit that is affected, so the API can refuse a user who is limited to
//! other namespaces. Other callers get a warning only if a request within namespaces has an effect
//! outside of them.
//!
//! For example, a request for `staging--db` also stops `prod--web`. A user who is limited to
//! `staging` is refused, and an administrator is warned. A request that also names a unit without a
//! namespace gets no warning.

use std::collections::BTreeSet;

use api_types::warning::{Finding, WarningKind};
use model::volume::VolumeName;
use model::{Cluster, DesiredState, Namespace, Requirements, glob};
use unit_directory::Boundary;
use unitfile::{UnitFile, UnitName};

use crate::dependencies::names;
use crate::effects::{Effects, options};
use crate::file;
use crate::{Edit, Source};

/// A unit would have a name, a path or a port of a unit in another namespace. The unit files are
/// compared first. If that finds nothing, the ports on the machines to which units come are
/// compared.
pub(crate) fn shared_resources(effects: &Effects<'_>) -> Vec<Finding> {
    let findings = shared_by_files(effects);
    if findings.is_empty() {
        shared_ports(effects)
    } else {
        findings
    }
}

fn shared_by_files(effects: &Effects<'_>) -> Vec<Finding> {
    let mut files = effects.new_files.clone();
    files.retain(|unit, _| {
        options(&effects.after, unit)
            .is_some_and(|new| new.namespace.is_some() || new.volumes.is_some())
    });
    if files.is_empty() || effects.change.source != Source::Units {
        return Vec::new();
    }
    Boundary::check_units(files, effects.present)
}

/// Another unit would stop, move or start.
pub(crate) fn stopped_or_started_units(effects: &Effects<'_>) -> Vec<Finding> {
    let (home, mut findings) = (Home::of(effects), Vec::new());
    for (verb, units) in [
        ("stops", &effects.disruption.stops),
        ("starts", &effects.disruption.starts),
    ] {
        for unit in units.iter().filter(|unit| !effects.named.contains(unit)) {
            findings.push(home.finding(
                unit,
                format!("this also {verb} {unit}, which is outside of the namespace"),
            ));
        }
    }
    findings
}

/// A new unit file would stop another unit as soon as the two meet on a machine.
pub(crate) fn threatened_units(effects: &Effects<'_>) -> Vec<Finding> {
    let (home, mut findings) = (Home::of(effects), Vec::new());
    for (unit, new) in effects
        .new_files
        .iter()
        .filter(|(_, new)| Namespace::of(new).is_some())
    {
        let known = file(effects.present, unit)
            .map(|old| threats(unit, old))
            .unwrap_or_default();
        for (option, pattern) in threats(unit, new).difference(&known) {
            let victims = effects
                .after
                .units
                .keys()
                .filter(|other| glob::matches(pattern, other.as_str()));
            findings.extend(victims.map(|victim| {
                home.finding(
                    victim,
                    format!(
                        "{option}= of {unit} can stop {victim}, which is outside of the namespace"
                    ),
                )
            }));
        }
    }
    findings
}

/// A new `Conflicts=` of `[X-Fleet]` keeps units of other namespaces from the unit's machine.
pub(crate) fn excluded_units(effects: &Effects<'_>) -> Vec<Finding> {
    let home = Home::of(effects);
    let mut findings: Vec<Finding> = Vec::new();
    for unit in effects.new_files.keys() {
        let Some(new) = options(&effects.after, unit).filter(|new| new.namespace.is_some()) else {
            continue;
        };
        let known = options(effects.present, unit).map_or(&[][..], |old| &old.conflicts);
        let mut added = new
            .conflicts
            .iter()
            .filter(|pattern| !known.contains(pattern));
        let excluded = added.find_map(|pattern| {
            let mut others = effects.after.units.keys();
            others.find(|other| home.lacks(other) && glob::matches(pattern, other.as_str()))
        });
        if let Some(excluded) = excluded {
            let text = format!(
                "Conflicts= of {unit} also keeps units outside of the namespace from its machine, such as {excluded}"
            );
            findings.push(WarningKind::OutsideNamespace.says(text).into());
        }
    }
    findings
}

/// A unit of a namespace would come to a machine on which a unit outside of it has the same `Port=`. It
/// would take the port as soon as that unit restarts.
fn shared_ports(effects: &Effects<'_>) -> Vec<Finding> {
    let (home, after, mut findings) = (Home::of(effects), &effects.after, Vec::new());
    for unit in effects.moves.iter().map(|step| &step.unit) {
        let Some((own, machine)) = options(after, unit).zip(after.targets.get(unit)) else {
            continue;
        };
        let Some(namespace) = &own.namespace else {
            continue;
        };
        let neighbors = after
            .schedule
            .get(machine)
            .into_iter()
            .flat_map(|units| units.keys());
        for other in
            neighbors.filter(|other| !namespace.contains(other.as_str()) && !other.is_template())
        {
            let theirs = options(after, other).filter(|theirs| own.may_share_address(theirs));
            let mut ports = theirs
                .iter()
                .flat_map(|theirs| &theirs.ports)
                .map(|port| port.number);
            if let Some(port) =
                ports.find(|&number| own.ports.iter().any(|port| port.number == number))
            {
                findings.push(home.finding(other, format!(
                    "{unit} would share a machine and port {port} with {other}, which is outside of the namespace; use Port=NAME:auto"
                )));
            }
        }
    }
    findings
}

/// The options with which a unit stops others, each with a name or a pattern.
fn threats(unit: &UnitName, file: &UnitFile) -> BTreeSet<(&'static str, String)> {
    let options = [
        ("Unit", "Conflicts"),
        ("Unit", "PropagatesStopTo"),
        ("Install", "RequiredBy"),
    ];
    let of_systemd = options.into_iter().flat_map(|(section, option)| {
        names(unit, file, section, option)
            .into_iter()
            .map(move |name| (option, name))
    });
    let replaced = Requirements::from_unit_file(unit, file)
        .replaces
        .into_iter();
    of_systemd
        .chain(replaced.map(|pattern| ("Replaces", pattern)))
        .collect()
}

/// A unit would get a volume of another unit. The name of a managed volume counts for the whole cluster,
/// whichever machines the two select.
pub(crate) fn claimed_volumes(effects: &Effects<'_>) -> Vec<Finding> {
    let (home, owners, mut findings) = (Home::of(effects), Owners::of(effects.present), Vec::new());
    let is_loaded = |cluster: &Cluster, unit: &UnitName| {
        cluster
            .units
            .get(unit)
            .is_some_and(|stored| stored.desired != DesiredState::Inactive)
    };
    for unit in &effects.named {
        let Some(new) = options(&effects.after, unit).filter(|new| new.namespace.is_some()) else {
            continue;
        };
        let old = options(effects.present, unit);
        let becomes_managed = new.managed_volumes().is_some()
            && old.is_some_and(|old| old.managed_volumes().is_none());
        // another unit may have taken a volume while this one was inactive
        let becomes_loaded = is_loaded(&effects.after, unit) && !is_loaded(effects.present, unit);
        // after any other change, the volumes that the unit has already need no check
        let known: &[VolumeName] = match old {
            Some(old) if !becomes_managed && !becomes_loaded => old.volume_names(),
            _ => &[],
        };
        for volume in new
            .volume_names()
            .iter()
            .filter(|volume| !known.contains(volume))
        {
            let rivals = owners
                .around(volume)
                .filter(|owner| owner.is_managed || new.managed_volumes().is_some());
            findings.extend(rivals.map(|owner| {
                let reason = format!(
                    "{unit} would get the data of {} in {}; give it a directory of its own",
                    owner.unit, owner.volume
                );
                home.finding(owner.unit, reason)
            }));
        }
    }
    findings
}

/// A command for volumes would read, replace or delete the data of another unit.
pub(crate) fn touched_volumes(effects: &Effects<'_>) -> Vec<Finding> {
    let (home, owners, mut findings) = (Home::of(effects), Owners::of(effects.present), Vec::new());
    let volumes_of =
        |unit| options(effects.present, unit).map_or(&[][..], Requirements::volume_names);
    for edit in &effects.change.edits {
        let (verb, volumes, home) = match edit {
            // with `Home::Cluster`, reading gets a finding but never a warning
            Edit::ReadData(unit) => ("reads", volumes_of(unit), &Home::Cluster),
            Edit::ReplaceData(unit) => ("replaces", volumes_of(unit), &home),
            Edit::RemoveVolume(volume) => ("deletes", std::slice::from_ref(volume), &home),
            _ => continue,
        };
        findings.extend(
            volumes
                .iter()
                .flat_map(|volume| owners.around(volume))
                .map(|owner| {
                    home.finding(
                        owner.unit,
                        format!(
                            "this also {verb} data of {} in {}",
                            owner.unit, owner.volume
                        ),
                    )
                }),
        );
    }
    findings
}

/// Where the author of a request expects its effects.
enum Home<'a> {
    Cluster,
    /// All units and credentials that the request names are in these.
    Namespaces(BTreeSet<&'a Namespace>),
}

impl<'a> Home<'a> {
    fn of(effects: &'a Effects<'_>) -> Self {
        let namespace = |unit: &&UnitName| {
            options(&effects.after, unit)
                .or(options(effects.present, unit))?
                .namespace
                .as_ref()
        };
        let of_credentials = effects.change.edits.iter().filter_map(|edit| {
            let Edit::Credential(name) = edit else {
                return None;
            };
            let all = effects
                .present
                .units
                .values()
                .flat_map(|unit| &unit.requirements);
            Some(
                all.flat_map(|options| &options.namespace)
                    .find(|namespace| namespace.contains(name)),
            )
        });
        // `None` as soon as one named unit or credential is in no namespace
        let namespaces: Option<BTreeSet<_>> = effects
            .named
            .iter()
            .map(namespace)
            .chain(of_credentials)
            .collect();
        let allows_shared = effects.change.source == Source::Deployment { allow_shared: true };
        match namespaces {
            Some(namespaces) if !namespaces.is_empty() && !allows_shared => {
                Home::Namespaces(namespaces)
            }
            _ => Home::Cluster,
        }
    }

    /// Whether a unit is outside of the namespaces in which the author expects effects.
    fn lacks(&self, unit: &UnitName) -> bool {
        match self {
            Home::Cluster => false,
            Home::Namespaces(namespaces) => !namespaces
                .iter()
                .any(|namespace| namespace.contains(unit.as_str())),
        }
    }

    fn finding(&self, unit: &UnitName, reason: String) -> Finding {
        Finding::changes(
            unit.as_str(),
            reason,
            self.lacks(unit).then_some(WarningKind::OutsideNamespace),
        )
    }
}

/// Whose data is in which volume.
struct Owners<'a>(Vec<Owner<'a>>);

struct Owner<'a> {
    unit: &'a UnitName,
    volume: &'a VolumeName,
    is_managed: bool,
}

impl<'a> Owners<'a> {
    /// Lists each unit with the volumes that it names. A volume that no unit names still belongs to
    /// the units that have used it last.
    fn of(cluster: &'a Cluster) -> Self {
        let mut owners = Vec::new();
        for unit in cluster.units.keys().filter(|unit| !unit.is_template()) {
            if let Some(options) = options(cluster, unit) {
                let is_managed = options.managed_volumes().is_some();
                owners.extend(options.volume_names().iter().map(|volume| Owner {
                    unit,
                    volume,
                    is_managed,
                }));
            }
        }
        let named = BTreeSet::from_iter(owners.iter().map(|owner| owner.volume));
        let directories = cluster
            .volumes
            .inventories
            .values()
            .flat_map(|inventory| &inventory.volumes);
        for (volume, entry) in directories.filter(|(volume, _)| !named.contains(volume)) {
            let is_managed = cluster.volumes.managed(volume).is_some();
            owners.extend(entry.unit.as_ref().map(|unit| Owner {
                unit,
                volume,
                is_managed,
            }));
        }
        Owners(owners)
    }

    /// The owners of this volume, and of those that contain it or lie within it.
    fn around(&self, volume: &VolumeName) -> impl Iterator<Item = &Owner<'a>> {
        self.0
            .iter()
            .filter(move |owner| owner.volume.is_within(volume) || volume.is_within(owner.volume))
    }
}
