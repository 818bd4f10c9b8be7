//! Reads the requirements of a stored unit.
//!
//! A value that `validate` would refuse is ignored here: the unit may have been stored by fleet 1.0
//! or before the rule existed.

use std::collections::{BTreeMap, BTreeSet};

use unitfile::{UnitFile, UnitName};

use super::option_names::{
    self, ADDRESS, AVOID, AVOID_UNITS, CONFLICTS, CONSTRAINT, CPU_RESERVATION, FENCE, GLOBAL,
    LEGACY_BOOT_ID, LEGACY_CONFLICTS, LEGACY_MACHINE_ID, LEGACY_MACHINE_OF, LEGACY_METADATA,
    MACHINE_ID, MACHINE_METADATA, MACHINE_OF, MAX_PER_MACHINE, MEMORY_RESERVATION, MIN_READY,
    MOVE_DELAY, MOVE_ORDER, PORT, PREFER, REPLACES, RESCHEDULE_AFTER, SPREAD, STICKY, STOP_DELAY,
    WAIT_FOR_JOB,
};
use super::section::{Section, split_key_value};
use super::{
    Expression, ExpressionError, HealthCheck, MachineSelector, Peer, Port, Requirements,
    TemplateReference, references,
};
use crate::Resources;
use crate::address::UnitAddress;
use crate::files::files_version;
use crate::kind::is_job;
use crate::quadlet::QuadletName;
use crate::resources::{parse_cpu, parse_memory};
use crate::time_span::parse_time_span;

/// How many regular expressions a unit may have. Each takes up to half a megabyte of memory.
pub(super) const MAX_EXPRESSIONS: usize = 32;

/// The value of `MoveOrder=` that is not the default.
pub(super) const START_FIRST: &str = "start-first";

/// The prefix of a pattern in `MachineOf=` that requires all matching units.
const ALL_PREFIX: &str = "all:";

/// The sections in which systemd accepts resource limits.
const LIMIT_SECTIONS: [&str; 6] = ["Service", "Socket", "Mount", "Swap", "Slice", "Scope"];

/// The limits that replace a missing `MemoryReservation=`, in order of precedence.
const MEMORY_LIMITS: [&str; 2] = ["MemoryHigh", "MemoryMax"];

/// The limit that replaces a missing `CPUReservation=`.
const CPU_LIMIT: &str = "CPUQuota";

impl Requirements {
    /// Reads the requirements of a stored unit, and ignores invalid values.
    ///
    /// [`validate()`](super::validate()) reports invalid values when a unit is submitted.
    pub fn from_unit_file(unit: &UnitName, file: &UnitFile) -> Self {
        Self::from_section(&Section {
            file,
            unit: Some(unit),
        })
    }

    pub(super) fn from_section(section: &Section<'_>) -> Self {
        let (selector, oversized_constraint) = machine_selector(section);
        Requirements {
            machine_id: machine_id(section),
            peers: peers(section),
            selector,
            oversized_constraint,
            unknown_option: option_names::unknown(section.file).map(str::to_owned),
            conflicts: conflicts(section),
            replaces: section.items(&[REPLACES]),
            global: section.is_enabled(GLOBAL),
            avoid_units: section.weighted_values(AVOID_UNITS).collect(),
            max_per_machine: max_per_machine(section),
            reservation: reservation(section),
            sticky: section.is_enabled(STICKY),
            move_delay: seconds(section, MOVE_DELAY).unwrap_or(0),
            fence: section.is_enabled(FENCE) || super::is_replicated(section.file),
            addresses: addresses(section),
            ports: ports(section),
            auto_ports: super::port::auto_ports(section),
            namespace: crate::Namespace::of(section.file),
            stop_delay: seconds(section, STOP_DELAY),
            min_ready: section.last_value(MIN_READY).and_then(|it| it.parse().ok()),
            health_check: HealthCheck::from_section(section).map(Box::new),
            reschedule_after: reschedule_after(section),
            start_first: section.last_value(MOVE_ORDER).as_deref() == Some(START_FIRST),
            job_wait: seconds(section, WAIT_FOR_JOB),
            files: files_version(section.file),
            volumes: super::volumes::from_section(section),
            is_quadlet: QuadletName::of(section.file).is_some(),
            podman: super::quadlet::podman_version(section.file),
            is_job: is_job(section.file),
            has_conditions: has_conditions(section.file),
            templates: templates(section),
            stops_with: super::ties::stops_with(section),
        }
    }
}

fn has_conditions(file: &UnitFile) -> bool {
    let mut names = file.section("Unit").map(|option| &option.name);
    names.any(|name| name.starts_with("Condition") || name.starts_with("Assert"))
        || file.values("Service", "ExecCondition").next().is_some()
}

fn templates(section: &Section<'_>) -> Vec<TemplateReference> {
    let unit = section.unit;
    unit.map_or(Vec::new(), |unit| references::templates(unit, section.file))
}

/// The first item of the first option that has one.
fn machine_id(section: &Section<'_>) -> Option<String> {
    [MACHINE_ID, LEGACY_MACHINE_ID, LEGACY_BOOT_ID]
        .iter()
        .find_map(|option| section.items(&[option]).into_iter().next())
}

pub(super) fn peers(section: &Section<'_>) -> Vec<Peer> {
    let items = section.items(&[LEGACY_MACHINE_OF, MACHINE_OF]);
    let peer = |item: String| match item.strip_prefix(ALL_PREFIX) {
        Some(name) => Peer {
            name: name.to_owned(),
            all: true,
        },
        None => Peer {
            name: item,
            all: false,
        },
    };
    items.into_iter().map(peer).collect()
}

/// `Conflicts=` also separates its patterns by white space.
fn conflicts(section: &Section<'_>) -> Vec<String> {
    let items = section.items(&[LEGACY_CONFLICTS, CONFLICTS]);
    let patterns = items.iter().flat_map(|item| item.split_whitespace());
    patterns.map(str::to_owned).collect()
}

/// The options about metadata, and the first `Constraint=` that is too large to be evaluated.
fn machine_selector(section: &Section<'_>) -> (MachineSelector, Option<String>) {
    let mut regex_budget = MAX_EXPRESSIONS;
    let mut constraints = Vec::new();
    let mut oversized_constraint = None;
    for text in section.values(CONSTRAINT) {
        match parse_expression(&text, &mut regex_budget) {
            Ok(expression) => constraints.push(expression),
            Err(ExpressionError::RegexTooLarge(_)) => {
                oversized_constraint.get_or_insert(text);
            }
            Err(_) => {}
        }
    }
    let preferred = section
        .weighted_values(PREFER)
        .map(|(weight, text)| (-weight, text));
    let mut preferences = Vec::new();
    for (cost, text) in preferred.chain(section.weighted_values(AVOID)) {
        if let Ok(expression) = parse_expression(&text, &mut regex_budget) {
            preferences.push((cost, expression));
        }
    }
    let selector = MachineSelector {
        metadata: metadata(section),
        constraints,
        preferences,
        spread: section.weighted_values(SPREAD).collect(),
    };
    (selector, oversized_constraint)
}

/// Reads an expression. `regex_budget` is the number of regular expressions that the unit may still
/// have.
fn parse_expression(text: &str, regex_budget: &mut usize) -> Result<Expression, ExpressionError> {
    if Expression::has_regex(text) {
        let Some(remaining) = regex_budget.checked_sub(1) else {
            return Err(ExpressionError::RegexTooLarge(text.to_owned()));
        };
        *regex_budget = remaining;
    }
    Expression::parse(text)
}

fn metadata(section: &Section<'_>) -> BTreeMap<String, BTreeSet<String>> {
    let mut metadata: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for item in section.items(&[LEGACY_METADATA, MACHINE_METADATA]) {
        if let Some((key, value)) = split_key_value(&item) {
            let values = metadata.entry(key.to_owned()).or_default();
            values.insert(value.to_owned());
        }
    }
    metadata
}

fn max_per_machine(section: &Section<'_>) -> Option<u32> {
    section.last_value(MAX_PER_MACHINE)?.parse().ok()
}

/// Two lines with the same address count once.
fn addresses(section: &Section<'_>) -> Vec<UnitAddress> {
    let mut addresses: Vec<UnitAddress> = Vec::new();
    for address in section
        .values(ADDRESS)
        .filter_map(|text| text.parse::<UnitAddress>().ok())
    {
        if addresses.iter().all(|other| other.ip() != address.ip()) {
            addresses.push(address);
        }
    }
    addresses
}

fn ports(section: &Section<'_>) -> BTreeSet<Port> {
    let values = section.values(PORT);
    values.filter_map(|text| Port::parse(&text)).collect()
}

fn reschedule_after(section: &Section<'_>) -> Option<u32> {
    let failures = section.last_value(RESCHEDULE_AFTER)?.parse().ok()?;
    (failures > 0).then_some(failures)
}

fn seconds(section: &Section<'_>, option: &str) -> Option<u64> {
    parse_time_span(&section.last_value(option)?)
}

fn reservation(section: &Section<'_>) -> Resources {
    let memory = section.last_value(MEMORY_RESERVATION);
    let memory_limit = || {
        let mut limits = MEMORY_LIMITS.iter();
        limits.find_map(|option| limit(section, option, parse_memory))
    };
    let cpu = section.last_value(CPU_RESERVATION);
    let cpu_limit = || limit(section, CPU_LIMIT, parse_cpu);
    Resources {
        memory: memory
            .and_then(|size| parse_memory(&size))
            .or_else(memory_limit)
            .unwrap_or(0),
        cpu: cpu
            .and_then(|share| parse_cpu(&share))
            .or_else(cpu_limit)
            .unwrap_or(0),
    }
}

/// A resource limit that systemd enforces; none for `infinity` or a percentage of the machine's
/// memory.
fn limit(section: &Section<'_>, option: &str, parse: fn(&str) -> Option<u64>) -> Option<u64> {
    let values = LIMIT_SECTIONS
        .iter()
        .flat_map(|name| section.file.values(name, option));
    parse(&section.expand(values.last()?))
}
