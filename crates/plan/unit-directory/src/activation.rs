//! Finds the units that a deployment loads but does not start, because systemd starts them.
//!
//! `backup.timer` is an *activating* unit, and `backup.service` its *activated* unit. Both must be
//! on one machine. If their files do not ensure that, they are *tied*: the *follower* gets
//! `MachineOf=` with the name of the other unit. Usually the timer follows the service.
//!
//! A job in `OnFailure=` or `OnSuccess=` is loaded on every machine by default. Units with
//! `RefuseManualStart=yes` are only loaded, too.

use std::collections::{BTreeMap, BTreeSet};

use model::requirements::{Peer, Property, option_is};
use model::{DesiredState, Requirements, glob, requirements};
use quadlet::{QuadletKind, QuadletName};
use unitfile::{ParseError, UnitFile, UnitName, UnitOption, expand_specifiers};

use crate::DesiredUnit;

/// Loads each activated unit beside the unit that starts it, instead of starting it.
///
/// # Errors
/// If the file of one of them cannot take another option.
pub(crate) fn load_activated_units(
    units: &mut BTreeMap<UnitName, DesiredUnit>,
) -> Result<(), (UnitName, ParseError)> {
    let pairs: Vec<(UnitName, UnitName)> = units
        .values()
        .filter_map(|unit| Some((unit.name.clone(), unit.kind().activated_unit()?.clone())))
        .filter(|(_, activated)| units.contains_key(activated))
        .collect();
    for (activating, activated) in pairs {
        for (name, options) in tie(&units[&activating], &units[&activated]) {
            if let Some(unit) = units.get_mut(&name) {
                unit.file = with_options(&unit.file, options).map_err(|error| (name, error))?;
            }
        }
        if let Some(unit) = units.get_mut(&activated) {
            unit.state = DesiredState::Loaded;
            unit.started_by = Some(activating);
        }
    }
    Ok(())
}

/// Loads the units that systemd starts only together with others, instead of starting them.
pub(crate) fn load_dependencies(units: &mut BTreeMap<UnitName, DesiredUnit>) {
    for unit in units.values_mut().filter(|unit| !unit.name.is_template()) {
        if unit.spec().refuses_manual_start {
            unit.state = DesiredState::Loaded;
        }
    }
}

/// Loads the jobs that `OnFailure=` and `OnSuccess=` name, instead of starting them: on every
/// machine, unless a job says itself where it runs.
///
/// # Errors
/// If the file of a job cannot take another option.
pub(crate) fn load_outcome_jobs(
    units: &mut BTreeMap<UnitName, DesiredUnit>,
) -> Result<(), (UnitName, ParseError)> {
    let pairs: Vec<(UnitName, UnitName)> = units
        .values()
        .flat_map(|unit| {
            let jobs = ["OnFailure", "OnSuccess"].map(|option| unit.file.values("Unit", option));
            let names = jobs.into_iter().flatten().flat_map(str::split_whitespace);
            names.filter_map(|name| {
                let job = UnitName::parse(&expand_specifiers(name, &unit.name)).ok()?;
                Some((unit.name.clone(), job))
            })
        })
        .collect();
    for (unit, job) in pairs {
        let Some(job) = units.get_mut(&job).filter(|job| is_job(job)) else {
            continue;
        };
        job.state = DesiredState::Loaded;
        job.started_by = Some(unit);
        if !job
            .file
            .section(requirements::SECTION)
            .any(|option| option_is(&option.name, Property::Places))
        {
            let global = with_options(&job.file, vec![fleet_option("Global", "yes")]);
            job.file = global.map_err(|error| (job.name.clone(), error))?;
        }
    }
    Ok(())
}

/// The Quadlet jobs that nothing would start on one machine: they have no `[Install]` section, although
/// other Quadlets have one, and no unit starts or awaits them.
pub(crate) fn manual_jobs(units: &BTreeMap<UnitName, DesiredUnit>) -> Vec<UnitName> {
    let quadlets = units
        .values()
        .filter(|unit| QuadletName::of(&unit.file).is_some());
    if !quadlets
        .clone()
        .any(|unit| quadlet::has_own_install(&unit.file))
    {
        return Vec::new();
    }
    let specs = units.values().map(DesiredUnit::spec);
    let named = BTreeSet::from_iter(specs.flat_map(|spec| [spec.starts, spec.after].concat()));
    let is_manual = |unit: &&DesiredUnit| {
        // an instance exists because `Instances=` or a link asks for it
        unit.kind().is_job()
            && !unit.name.as_str().contains('@')
            && QuadletName::of(&unit.file)
                .is_some_and(|name| matches!(name.kind, QuadletKind::Container | QuadletKind::Kube))
            && !unit.file.has_section("Install")
            && unit.started_by.is_none()
            && !named.contains(&unit.name)
    };
    quadlets
        .filter(is_manual)
        .map(|unit| unit.name.clone())
        .collect()
}

/// Whether the unit does something and ends. A long-running service in `OnFailure=` is no job, so
/// the deployment starts it: it may be the replacement of another service.
fn is_job(unit: &DesiredUnit) -> bool {
    !unit.name.is_template() && unit.kind().is_job()
}

/// Whether the two units need a further `MachineOf=` to end up on the same machine.
pub(crate) fn needs_tie(activating: &DesiredUnit, activated: &DesiredUnit) -> bool {
    let follows = |follower: &Requirements, unit: &DesiredUnit| {
        let mut peers = follower.peers.iter();
        peers.any(|peer| glob::matches(&peer.pattern(), unit.name.as_str()))
    };
    let (of_activating, of_activated) = (activating.requirements(), activated.requirements());
    if of_activating.machine_id.is_some() || of_activating.global || of_activated.global {
        return false;
    }
    if follows(&of_activating, activated) || follows(&of_activated, activating) {
        return false;
    }
    // two units with `MachineOf=db.service` are together, but two with `MachineOf=db@*` need not be
    let is_common = |peer: &Peer| {
        !peer.is_pattern()
            && of_activated
                .peers
                .iter()
                .any(|other| other.name == peer.name)
    };
    !of_activating.peers.iter().any(is_common)
}

/// The options that bring two units to the same machine, by the unit that gets them.
fn tie(activating: &DesiredUnit, activated: &DesiredUnit) -> Vec<(UnitName, Vec<UnitOption>)> {
    let (followed, follower) = if must_follow(activated, activating) {
        (activating, activated)
    } else if needs_tie(activating, activated) {
        (activated, activating)
    } else {
        return Vec::new();
    };
    let machine_of = fleet_option("MachineOf", followed.name.as_str());
    let mut options = vec![(follower.name.clone(), vec![machine_of])];
    // the followed unit chooses the machine, which must suit both
    if followed.requirements().machine_id.is_none() {
        let of_follower = follower.file.section(requirements::SECTION);
        let choices = of_follower.filter(|option| option_is(&option.name, Property::Selects));
        options.push((followed.name.clone(), choices.cloned().collect()));
    }
    options
}

/// Whether the service must follow its timer, socket or path unit, instead of the reverse.
///
/// The activating unit chooses the machine if it has `MachineID=` or conditions. An unmet condition
/// moves a unit to another machine only if that unit follows no other.
fn must_follow(activated: &DesiredUnit, activating: &DesiredUnit) -> bool {
    let (follower, followed) = (activated.requirements(), activating.requirements());
    let is_placed = |unit: &Requirements| unit.global || !unit.peers.is_empty();
    if is_placed(&follower) || is_placed(&followed) || follower.machine_id.is_some() {
        return false;
    }
    // A service with one of these options must keep its machine, which a follower loses whenever
    // the followed unit is unloaded. Only `MachineID=` makes such a service follow.
    let must_lead = follower.sticky
        || follower.fence
        || !follower.addresses.is_empty()
        || !follower.conflicts.is_empty();
    followed.machine_id.is_some() || (followed.has_conditions && !must_lead)
}

fn fleet_option(name: &str, value: &str) -> UnitOption {
    UnitOption {
        section: requirements::SECTION.to_owned(),
        name: name.to_owned(),
        value: value.to_owned(),
    }
}

fn with_options(file: &UnitFile, options: Vec<UnitOption>) -> Result<UnitFile, ParseError> {
    if options.is_empty() {
        return Ok(file.clone());
    }
    UnitFile::from_options([file.options().to_vec(), options].concat())
}
