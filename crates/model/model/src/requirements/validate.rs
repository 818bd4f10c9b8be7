//! Validates the `[X-Fleet]` section of a unit that is being submitted.

use unitfile::{UnitFile, UnitName, UnitType};

use super::error::RequirementsError;
use super::option::{FleetOption, Property};
use super::options::{
    AVOID, CONFLICTS, CONSTRAINT, DOMAIN, FENCE, IMAGE_FROM, INSTANCES, LEGACY_CONFLICTS, OPTIONS,
    PORT, PREFER, SECTION, typed,
};
use super::parse::MAX_EXPRESSIONS;
use super::section::{Section, quoted_list};
use super::spelling;
use super::update_action::{can_reload, reloads};
use super::values::split_weight;
use super::{Expression, Peer, Requirements, exposure, health_check};
use crate::fence::max_stop_time;
use crate::glob::Pattern;
use crate::quadlet::QuadletName;
use crate::{domain, limits, stand_in};

/// The options whose values are expressions over the metadata of a machine.
const EXPRESSIONS: [&str; 3] = [CONSTRAINT, PREFER, AVOID];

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
    if requirements.update_order.has_stand_in()
        && let Some(reason) = stand_in::refusal(unit, file, &requirements)
    {
        return Err(RequirementsError::NoStandIn(
            requirements.update_order.as_str(),
            reason,
        ));
    }
    check_combinations(&section, &requirements)?;
    if let Some(name) = requirements.unknown_option {
        return Err(RequirementsError::UnknownOption(name));
    }
    for option in OPTIONS {
        check_values(&section, option)?;
    }
    check_needs(&section, &requirements)?;
    check_patterns(&requirements)?;
    check_name(unit, &section, &requirements)?;
    super::volumes::validate(unit, &section, &requirements)?;
    super::files::check(unit, file)?;
    // The values of a template may contain specifiers, which only its instances expand.
    if section.unit.is_some() {
        check_expressions(&section)?;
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

/// Checks the options that work only together with another option.
fn check_needs(
    section: &Section<'_>,
    requirements: &Requirements,
) -> Result<(), RequirementsError> {
    let has_port = section
        .values(PORT)
        .any(|port| port.split(':').next() == Some(domain::PORT_NAME));
    if !requirements.domains.is_empty() && !has_port {
        return Err(RequirementsError::Needs(
            DOMAIN,
            "a port named http, such as Port=http:auto",
        ));
    }
    let image = section.file.values("Container", "Image").last();
    let is_built = image.is_some() && crate::files::project(section.file).is_some();
    if is_built && section.written(typed::IMAGE_FROM).is_none() {
        let engine = "ImageFrom=podman or ImageFrom=docker, which builds the image";
        return Err(RequirementsError::Needs(super::PROJECT, engine));
    }
    let is_sendable = image
        .is_some_and(|image| !image.contains(['%', '$']) && QuadletName::parse(image).is_none());
    if section.written(typed::IMAGE_FROM).is_some() && !is_sendable {
        return Err(RequirementsError::Needs(
            IMAGE_FROM,
            "a .container with the plain name of an image in Image=",
        ));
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
        expressions += usize::from(EXPRESSIONS.contains(&option));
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

fn check_combinations(
    section: &Section<'_>,
    requirements: &Requirements,
) -> Result<(), RequirementsError> {
    let machine_id = requirements.machine_id.is_some();
    let global = requirements.global;
    let fence = section.is_enabled(FENCE);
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

/// Checks the values of an option against its type.
fn check_values(section: &Section<'_>, option: &FleetOption) -> Result<(), RequirementsError> {
    // in a template, most values are checked only later, when an instance expands their specifiers
    let is_final = |value: &str| {
        section.unit.is_some()
            || option.is(Property::Literal)
            || (option.is(Property::CheckedEarly) && !value.contains('%'))
    };
    let is_valid = |value: &str| {
        (value.is_empty() && option.is(Property::Resets)) || (option.syntax.accepts)(value)
    };
    if option.name == typed::PUBLIC_PORT.option.name
        && let Some(word) = exposure::unknown_public_port(section)
    {
        return Err(invalid(option, word));
    }
    let mut values = section.texts(option).into_iter();
    let wrong = values.find(|value| is_final(value) && !is_valid(value));
    wrong.map_or(Ok(()), |value| Err(invalid(option, value)))
}

fn invalid(option: &FleetOption, value: String) -> RequirementsError {
    RequirementsError::Value {
        option: option.name,
        expected: spelling::expected(option.name, &value).unwrap_or(option.syntax.expected),
        value,
    }
}

/// Checks the options that only units with certain names can have.
fn check_name(
    unit: &UnitName,
    section: &Section<'_>,
    requirements: &Requirements,
) -> Result<(), RequirementsError> {
    // instances of older clients have the option, too: they are copies of the template
    if section.get(typed::INSTANCES).is_some() && unit.instance().is_none() {
        return Err(RequirementsError::NotTemplate(INSTANCES));
    }
    if unit.unit_type() != UnitType::Service {
        if let Some(quadlet) = section.get(typed::QUADLET) {
            return Err(invalid(&typed::QUADLET.option, quadlet.to_string()));
        }
        if !requirements.auto_ports.is_empty() {
            return Err(RequirementsError::AutoPort);
        }
    }
    match &requirements.namespace {
        Some(namespace) if !namespace.contains(unit.as_str()) => {
            Err(RequirementsError::Namespace(namespace.clone()))
        }
        _ => Ok(()),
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

fn check_expressions(section: &Section<'_>) -> Result<(), RequirementsError> {
    for option in EXPRESSIONS {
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
