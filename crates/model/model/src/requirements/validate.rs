//! Validates the `[X-Fleet]` section of a unit that is being submitted.

use unitfile::{UnitFile, UnitName, UnitType};

use super::error::{RequirementsError, check_values};
use super::option_names::{
    self, ADDRESS, AVOID, AVOID_UNITS, CONFLICTS, CONSTRAINT, CPU_RESERVATION, CREDENTIAL_VERSION,
    FENCE, GLOBAL, LEGACY_CONFLICTS, LEGACY_METADATA, MACHINE_METADATA, MAX_PER_MACHINE,
    MEMORY_RESERVATION, MIN_READY, MOVE_DELAY, MOVE_ORDER, PORT, PREFER, RESCHEDULE_AFTER, SPREAD,
    STICKY, STOP_DELAY, UPDATE_MODE, UPDATE_PARALLELISM, UPDATE_SETTLE, UPDATE_TIMEOUT,
    WAIT_FOR_JOB,
};
use super::parse::{MAX_EXPRESSIONS, START_FIRST};
use super::section::{Section, is_false, is_true, quoted_list, split_key_value, split_weight};
use super::update_action::{RELOAD, can_reload, reloads};
use super::update_policy::parse_limit;
use super::{Expression, Peer, Port, Requirements, SECTION, health_check, instances, port};
use crate::address::{self, UnitAddress};
use crate::credentials::split_version;
use crate::fence::max_stop_time;
use crate::glob::Pattern;
use crate::limits;
use crate::namespace::{self, Namespace};
use crate::resources::{parse_cpu, parse_memory};
use crate::rollout::MAX_SETTLE_TIME;
use crate::time_span::parse_time_span;

/// How many values an `[X-Fleet]` section may have.
const MAX_VALUES: usize = limits::REQUIREMENTS.max;

/// The maximum length of a unit name, in bytes.
const MAX_NAME_LENGTH: usize = 255;

/// Validates the `[X-Fleet]` section of a unit that is being submitted.
///
/// The rules of fleet 1.0 come first and in its order, so that it would report the same error. The
/// further rules reject what fleet 1.0 stores and then ignores, such as a misspelt option.
///
/// # Errors
/// The first rule that the section breaks.
pub fn validate(unit: &UnitName, file: &UnitFile) -> Result<(), RequirementsError> {
    limits::check_unit_file(file)?;
    // The cost of all other rules grows with the number of values.
    check_value_count(file)?;
    let section = Section {
        file,
        unit: (!unit.is_template()).then_some(unit),
    };
    let requirements = Requirements::from_section(&section);
    check_peers(&requirements)?;
    super::volumes::validate(unit, &section, &requirements)?;
    check_combinations(&requirements)?;
    check_option_names(file)?;
    check_metadata(&section)?;
    check_patterns(&requirements)?;
    check_booleans(&section)?;
    instances::check(unit, file)?;
    super::quadlet::check(unit, file)?;
    super::files::check(unit, file)?;
    check_namespace(unit, &section)?;
    if !requirements.auto_ports.is_empty() && unit.unit_type() != UnitType::Service {
        return Err(RequirementsError::AutoPort);
    }
    // The values of a template may contain specifiers, which only its instances expand.
    if section.unit.is_some() {
        check_weights(&section)?;
        check_expressions(&section)?;
        check_scalar_values(&section)?;
        health_check::validate(&section)?;
    }
    if reloads(file) && !can_reload(file) {
        return Err(RequirementsError::NoReloadCommand);
    }
    if requirements.fence {
        max_stop_time(unit, file)?;
    }
    Ok(())
}

fn check_value_count(file: &UnitFile) -> Result<(), RequirementsError> {
    let (mut values, mut expressions) = (0, 0);
    for line in file.section(SECTION) {
        let option = line.name.as_str();
        values += if [CONFLICTS, LEGACY_CONFLICTS].contains(&option) {
            line.value.split_whitespace().count().max(1)
        } else {
            quoted_list(&line.value).len()
        };
        expressions += usize::from(option_names::EXPRESSIONS.contains(&option));
    }
    for (what, count, limit) in [
        ("values", values, MAX_VALUES),
        ("expressions", expressions, MAX_EXPRESSIONS),
    ] {
        if count > limit {
            return Err(RequirementsError::TooMany { what, count, limit });
        }
    }
    Ok(())
}

fn check_peers(requirements: &Requirements) -> Result<(), RequirementsError> {
    let Requirements {
        peers,
        conflicts,
        replaces,
        ..
    } = requirements;
    if let Some((peer, pattern)) = first_match(peers, conflicts) {
        return Err(RequirementsError::PeerConflicts(peer, pattern));
    }
    if let Some((peer, pattern)) = first_match(peers, replaces) {
        return Err(RequirementsError::PeerReplaced(peer, pattern));
    }
    Ok(())
}

/// The first peer that one of the patterns matches, and the pattern.
fn first_match(peers: &[Peer], patterns: &[String]) -> Option<(String, String)> {
    let parsed_patterns: Vec<(&String, Pattern)> = patterns
        .iter()
        .filter_map(|text| Some((text, Pattern::parse(text).ok()?)))
        .collect();
    // Matching a long name is expensive, and no unit has one.
    for peer in peers
        .iter()
        .filter(|peer| peer.name.len() <= MAX_NAME_LENGTH)
    {
        for (text, pattern) in &parsed_patterns {
            if pattern.matches(&peer.name) {
                return Some((peer.name.clone(), (*text).clone()));
            }
        }
    }
    None
}

fn check_combinations(requirements: &Requirements) -> Result<(), RequirementsError> {
    let machine_id = requirements.machine_id.is_some();
    let global = requirements.global;
    let fence = requirements.fence;
    let address = !requirements.addresses.is_empty();
    let start_first = requirements.start_first;
    let reschedule_after = requirements.reschedule_after.is_some();
    let peers = !requirements.peers.is_empty();
    let conflicts = !requirements.conflicts.is_empty();
    let replaces = !requirements.replaces.is_empty();
    // A global unit may follow the units that a pattern matches, which can be on every machine.
    let named_peers = requirements.peers.iter().any(|peer| !peer.is_pattern());
    let forbidden = [
        (machine_id && peers, "MachineID", "Peers"),
        (machine_id && conflicts, "MachineID", "Conflicts"),
        (machine_id && global, "MachineID", "Global"),
        (machine_id && replaces, "MachineID", "Replaces"),
        (global && named_peers, "Global", "Peers"),
        (global && replaces, "Global", "Replaces"),
        (conflicts && replaces, "Conflicts", "Replaces"),
        (global && fence, "Global", "Fence"),
        (global && address, "Global", "Address"),
        (global && start_first, "Global", "MoveOrder=start-first"),
        (global && reschedule_after, "Global", "RescheduleAfter"),
        (fence && start_first, "Fence", "MoveOrder=start-first"),
    ];
    match forbidden.iter().find(|(is_used, ..)| *is_used) {
        Some(&(_, first, second)) => Err(RequirementsError::Combination(first, second)),
        None => Ok(()),
    }
}

fn check_option_names(file: &UnitFile) -> Result<(), RequirementsError> {
    match option_names::unknown(file) {
        Some(name) => Err(RequirementsError::UnknownOption(name.to_owned())),
        None => Ok(()),
    }
}

fn check_namespace(unit: &UnitName, section: &Section<'_>) -> Result<(), RequirementsError> {
    let (option, file) = (option_names::NAMESPACE, section.file);
    let values = file.values(SECTION, option).map(str::to_owned);
    let is_valid = |name: &str| name.parse::<Namespace>().is_ok();
    check_values(values, option, is_valid, namespace::EXPECTED)?;
    match Namespace::of(file) {
        Some(it) if !it.contains(unit.as_str()) => Err(RequirementsError::Namespace(it)),
        _ => Ok(()),
    }
}

fn check_metadata(section: &Section<'_>) -> Result<(), RequirementsError> {
    let items = section.items(&[LEGACY_METADATA, MACHINE_METADATA]);
    match items
        .into_iter()
        .find(|item| split_key_value(item).is_none())
    {
        Some(item) => Err(RequirementsError::Metadata(item)),
        None => Ok(()),
    }
}

fn check_patterns(requirements: &Requirements) -> Result<(), RequirementsError> {
    let avoid_units = requirements.avoid_units.iter().map(|(_, pattern)| pattern);
    let mut patterns = requirements
        .conflicts
        .iter()
        .chain(&requirements.replaces)
        .chain(avoid_units)
        .cloned()
        .chain(requirements.peers.iter().map(Peer::pattern));
    match patterns.find(|pattern| Pattern::parse(pattern).is_err()) {
        Some(pattern) => Err(RequirementsError::Pattern(pattern)),
        None => Ok(()),
    }
}

fn check_booleans(section: &Section<'_>) -> Result<(), RequirementsError> {
    let has_specifier = |value: &str| section.unit.is_none() && value.contains('%');
    let is_valid = |value: &str| is_true(value) || is_false(value) || has_specifier(value);
    let expected = "yes or no";
    // fleet 1.0 reads this one as a list.
    check_values(section.items(&[GLOBAL]), GLOBAL, is_valid, expected)?;
    for option in [STICKY, FENCE, option_names::RESOLVE_NAMES] {
        check_values(section.values(option), option, is_valid, expected)?;
    }
    Ok(())
}

fn check_weights(section: &Section<'_>) -> Result<(), RequirementsError> {
    let is_valid = |value: &str| {
        let (weight, text) = split_weight(value);
        (1..=100).contains(&weight) && !text.is_empty()
    };
    let expected = "[WEIGHT] VALUE with a weight from 1 to 100";
    for option in [PREFER, AVOID, SPREAD, AVOID_UNITS] {
        check_values(section.values(option), option, is_valid, expected)?;
    }
    Ok(())
}

fn check_expressions(section: &Section<'_>) -> Result<(), RequirementsError> {
    for option in option_names::EXPRESSIONS {
        for value in section.values(option) {
            let text = match option {
                CONSTRAINT => &value,
                _ => split_weight(&value).1,
            };
            if let Err(error) = Expression::parse(text) {
                return Err(RequirementsError::Expression {
                    option,
                    value,
                    error,
                });
            }
        }
    }
    Ok(())
}

fn check_scalar_values(section: &Section<'_>) -> Result<(), RequirementsError> {
    let is_memory = |value: &str| parse_memory(value).is_some();
    let is_cpu = |value: &str| parse_cpu(value).is_some();
    let is_positive = |value: &str| value.parse().is_ok_and(|number: u32| number > 0);
    let is_time_span = |value: &str| parse_time_span(value).is_some();
    let is_settle_time = |value: &str| {
        parse_time_span(value).is_some_and(|seconds| seconds <= MAX_SETTLE_TIME.as_secs())
    };
    let is_move_order = |value: &str| ["stop-first", START_FIRST].contains(&value);
    let check = |option, is_valid: &dyn Fn(&str) -> bool, expected| {
        check_values(section.values(option), option, is_valid, expected)
    };
    check(MEMORY_RESERVATION, &is_memory, "a size such as 512M")?;
    check(CPU_RESERVATION, &is_cpu, "a percentage such as 50%")?;
    let is_address = |value: &str| value.parse::<UnitAddress>().is_ok();
    check(ADDRESS, &is_address, address::EXPECTED)?;
    let is_port = |value: &str| Port::parse(value).is_some() || port::parse_auto(value).is_some();
    check(PORT, &is_port, port::EXPECTED)?;
    check(MAX_PER_MACHINE, &is_positive, "a positive number")?;
    check(MIN_READY, &is_positive, "a positive number")?;
    check(RESCHEDULE_AFTER, &is_positive, "a positive number")?;
    check(MOVE_DELAY, &is_time_span, "a time span such as 90 or 5min")?;
    check(STOP_DELAY, &is_time_span, "a time span such as 10 or 1min")?;
    check(MOVE_ORDER, &is_move_order, "stop-first or start-first")?;
    let is_update_mode = |value: &str| ["restart", RELOAD].contains(&value);
    check(UPDATE_MODE, &is_update_mode, "restart or reload")?;
    let is_limit = |value: &str| parse_limit(value).is_some();
    check(UPDATE_TIMEOUT, &is_limit, "a time span, or infinity")?;
    check(UPDATE_PARALLELISM, &is_positive, "a positive number")?;
    check(
        WAIT_FOR_JOB,
        &is_time_span,
        "a time span such as 90 or 5min",
    )?;
    check(UPDATE_SETTLE, &is_settle_time, "a time span of up to 10min")?;
    let is_credential_version = |value: &str| split_version(value).is_some();
    check(CREDENTIAL_VERSION, &is_credential_version, "NAME:VERSION")
}
