//! Instances that systemd creates because a unit names them, as in `Requires=proxy@1.service`. They are
//! no units of the cluster, so no rollout restarts them, and they get no claim.

use std::collections::BTreeMap;

use api_types::warning::{Warning, WarningKind};
use model::deployment::Content;
use unitfile::UnitName;

use crate::DesiredUnit;

/// A warning for each such instance that keeps running, and whose template gets another file.
pub(crate) fn outdated_instances(
    units: &BTreeMap<UnitName, DesiredUnit>,
    content: &Content,
) -> Vec<Warning> {
    let is_replaced = |name: &UnitName| {
        let unit = content.unit(name.as_str());
        unit.is_some_and(|unit| unit.before.is_some() && unit.has_new_version())
    };
    let mut warnings = BTreeMap::new();
    for unit in units.values().filter(|unit| !unit.name.is_template()) {
        for reference in unit.requirements().templates {
            if let Some(instance) = reference
                .instance
                .filter(|instance| !units.contains_key(instance))
                && let Some(template) = units.get(&reference.template)
                && !template.requirements().is_job
                && is_replaced(&template.name)
            {
                let (template, unit) = (&template.name, &unit.name);
                warnings
                    .entry(template)
                    .or_insert(WarningKind::OutdatedInstance.says(format!(
                        "systemd has started {instance} for {unit}, and it keeps its version \
                     until it is restarted: add PartOf={unit} to {template}, and run \"fleetctl \
                     restart {unit}\""
                    )));
            }
        }
    }
    warnings.into_values().collect()
}

/// A warning for each fenced template that has such instances. None of them can start.
pub(crate) fn fenced_instances(units: &BTreeMap<UnitName, DesiredUnit>) -> Vec<Warning> {
    let mut warnings = BTreeMap::new();
    for unit in units.values().filter(|unit| !unit.name.is_template()) {
        for reference in unit.requirements().templates {
            if !reference.instance.is_some_and(|it| units.contains_key(&it))
                && let Some(template) = units.get(&reference.template)
                && template.requirements().fence
            {
                let (template, unit) = (&template.name, &unit.name);
                warnings
                    .entry(template)
                    .or_insert(WarningKind::UnitFile.says(format!(
                        "{unit} cannot start instances of {template}: with Fence=yes or \
                     VolumeMode=replicate, each one must be a unit of the set; use a service \
                     that is no template"
                    )));
            }
        }
    }
    warnings.into_values().collect()
}
