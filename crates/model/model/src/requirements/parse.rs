//! Reads the requirements of a stored unit.
//!
//! A value that `validate` would refuse is ignored here: the unit may have been stored by fleet 1.0
//! or before the rule existed.

use std::collections::{BTreeMap, BTreeSet};

use unitfile::{UnitFile, UnitName};

use super::options::{
    AVOID, AVOID_UNITS, CONFLICTS, CONSTRAINT, FENCE, GLOBAL, LEGACY_BOOT_ID, LEGACY_CONFLICTS,
    LEGACY_MACHINE_ID, LEGACY_METADATA, MACHINE_ID, MACHINE_METADATA, PORT, PREFER, QUADLET,
    REPLACES, SECTION, SPREAD, STICKY, typed,
};
use super::section::Section;
use super::ties::{peers, stops, stops_with};
use super::values::split_key_value;
use super::{
    Expression, ExpressionError, HealthCheck, MachineSelector, Port, Requirements,
    TemplateReference, UpdateOrder, references,
};
use crate::address::UnitAddress;
use crate::files::files_version;
use crate::kind::is_job;
use crate::quadlet::{PodmanVersion, QuadletName};
use crate::resources::{parse_cpu, parse_memory};
use crate::{Namespace, Resources};

/// How many regular expressions a unit may have. Each takes up to half a megabyte of memory.
pub(super) const MAX_EXPRESSIONS: usize = 32;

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
        let mut requirements = Self::from_section(&Section {
            file,
            unit: Some(unit),
        });
        requirements.needs = crate::condition::needs(unit, file, &requirements);
        requirements
    }

    /// Reads only `UpdateOrder=`.
    pub fn update_order_of(file: &UnitFile) -> UpdateOrder {
        Section { file, unit: None }
            .get(typed::UPDATE_ORDER)
            .unwrap_or_default()
    }

    pub(super) fn from_section(section: &Section<'_>) -> Self {
        let (selector, oversized_constraint) = machine_selector(section);
        let is_quadlet = QuadletName::of(section.file).is_some();
        let update_order = Self::update_order_of(section.file);
        let volumes = super::volumes::from_section(section);
        // `UpdateOrder=start-first` and `blue-green` imply `MoveOrder=start-first`, except with a
        // volume, which is on one machine at a time
        let moves_without_gap = update_order.has_stand_in() && volumes.is_none();
        let domains = Vec::from_iter(section.all(typed::DOMAIN));
        let earliest_podman = is_quadlet.then_some(PodmanVersion::EARLIEST);
        Requirements {
            machine_id: machine_id(section),
            peers: peers(section),
            selector,
            oversized_constraint,
            unknown_option: section.unknown_option(),
            conflicts: conflicts(section),
            replaces: section.items(&[REPLACES]),
            global: section.is_enabled(GLOBAL),
            avoid_units: section.weighted_values(AVOID_UNITS).collect(),
            max_per_machine: section.get(typed::MAX_PER_MACHINE),
            reservation: reservation(section),
            sticky: section.is_enabled(STICKY),
            move_delay: section.get(typed::MOVE_DELAY).unwrap_or_default(),
            fence: section.is_enabled(FENCE) || super::is_replicated(section.file),
            addresses: addresses(section),
            ports: ports(section),
            auto_ports: section.auto_ports(),
            namespace: Namespace::of(section.file),
            stop_delay: section.get(typed::STOP_DELAY),
            min_ready: section.get(typed::MIN_READY),
            health_check: HealthCheck::from_section(section).map(Box::new),
            reschedule_after: section.get(typed::RESCHEDULE_AFTER),
            start_first: moves_without_gap || section.get(typed::MOVE_ORDER).unwrap_or_default(),
            update_order,
            shares_volume: section.get(typed::VOLUME_SHARED).unwrap_or_default(),
            domain_from: section.written(typed::DOMAIN_FROM),
            routing: crate::routing::Routing {
                balance: section.get(typed::DOMAIN_BALANCE).unwrap_or_default(),
                is_grpc: section.get(typed::DOMAIN_PROTOCOL).unwrap_or_default(),
            },
            // an empty `Domain=` discards the lines before it
            domains: domains
                .rsplit(Vec::is_empty)
                .next()
                .unwrap_or_default()
                .concat(),
            job_wait: section.written(typed::WAIT_FOR_JOB),
            files: files_version(section.file),
            volumes,
            is_quadlet,
            podman: section
                .all(typed::PODMAN_VERSION)
                .chain(earliest_podman)
                .max(),
            is_job: is_job(section.file),
            has_conditions: has_conditions(section.file),
            templates: templates(section),
            stops_with: stops_with(section),
            stops: stops(section),
            needs: Vec::new(),
        }
    }
}

impl QuadletName {
    /// The source of a stored unit. `None` if the unit is no Quadlet.
    pub fn of(file: &UnitFile) -> Option<Self> {
        Self::parse(file.values(SECTION, QUADLET).last()?)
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
    // Both options become costs: `Avoid=` adds its weight, and `Prefer=` subtracts it.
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

/// Two lines with the same address count once.
fn addresses(section: &Section<'_>) -> Vec<UnitAddress> {
    let mut addresses: Vec<UnitAddress> = Vec::new();
    for address in section.all(typed::ADDRESS) {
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

fn reservation(section: &Section<'_>) -> Resources {
    let memory = section.get(typed::MEMORY_RESERVATION);
    let memory_limit = || {
        let mut limits = MEMORY_LIMITS.iter();
        limits.find_map(|option| limit(section, option, parse_memory))
    };
    let cpu = section.get(typed::CPU_RESERVATION);
    let cpu_limit = || limit(section, CPU_LIMIT, parse_cpu);
    Resources {
        memory: memory.or_else(memory_limit).unwrap_or(0),
        cpu: cpu.or_else(cpu_limit).unwrap_or(0),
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
