//! The templates that systemd instantiates, such as `alert@.service` for `OnFailure=alert@%n.service`.
//!
//! A template is never placed. A machine has those that its units refer to, directly or through
//! other templates, in the version of the template's record.

use std::collections::{BTreeMap, BTreeSet};

use model::requirements::TemplateReference;
use model::{Assignment, Change, Cluster, DesiredState, EvictionReason, Requirements};
use unitfile::{Hash, UnitName};

use super::units::UnitDiff;
use crate::pass::Pass;
use crate::snapshot::{MachineKey, UnitKey};

/// Changes to the templates on machines.
#[derive(Default)]
pub(super) struct TemplateChanges {
    /// Written before the changes to units, which may need the templates at their start.
    pub(super) assignments: Vec<Change>,
    /// Written after the changes to units, which may need the templates at their stop.
    pub(super) removals: Vec<Change>,
}

/// The references in versions of units, so that a global unit is not parsed for each machine.
type ParsedReferences = BTreeMap<(UnitKey, Hash), Vec<TemplateReference>>;

impl Pass<'_> {
    pub(super) fn template_changes(&self, cluster: &Cluster) -> TemplateChanges {
        let mut changes = TemplateChanges::default();
        let mut parsed = ParsedReferences::new();
        let machines = self.machines_with_changed_references(cluster);
        for machine in self.snapshot.machines.sorted_by_id(machines) {
            self.change_templates_on(machine, cluster, &mut parsed, &mut changes);
        }
        changes
    }

    /// The machines that may need other templates than before: their units or the templates have
    /// changed, or the machines themselves.
    fn machines_with_changed_references(&self, cluster: &Cluster) -> BTreeSet<MachineKey> {
        let (units, machines) = (&self.snapshot.units, &self.snapshot.machines);
        let registered = self.work.machines_to_confirm.iter();
        let mut changed: BTreeSet<MachineKey> =
            registered.filter_map(|id| machines.find(id)).collect();
        // a unit may have left without a trace in the records
        changed.extend(&self.checked_machines);
        let mut templates = Vec::new();
        for &unit in &self.work.units {
            let entry = &units[unit];
            changed.extend(self.placements.machines_of(unit));
            changed.extend(entry.assignments.iter().map(|&(machine, _)| machine));
            // whether an instance has a record of its own matters, too
            templates.extend(if entry.name.is_template() {
                Some(entry.name.clone())
            } else {
                entry.name.template()
            });
        }
        if !templates.is_empty() {
            // `template_users` covers only the latest file of each unit. A machine may have another
            // version during a rollout, or while the file or record is missing, so check it anyway.
            let incomplete = cluster.units_missing_file.values().flatten();
            let incomplete = incomplete.chain(&cluster.units_missing_record);
            let others = incomplete.filter_map(|name| units.find(name.as_str()));
            for unit in others.chain(self.snapshot.rollout_versions.keys().copied()) {
                changed.extend(self.placements.machines_of(unit));
            }
        }
        changed.extend(self.machines_using_templates(templates, cluster));
        changed
    }

    /// The machines whose units refer to these templates, even indirectly. If `web` on m1 refers to
    /// `alert@`, which refers to `mail@`, then m1 uses `mail@`.
    fn machines_using_templates(
        &self,
        mut templates: Vec<UnitName>,
        cluster: &Cluster,
    ) -> BTreeSet<MachineKey> {
        let mut machines = BTreeSet::new();
        let mut seen = BTreeSet::new();
        while let Some(template) = templates.pop() {
            let Some(users) = cluster.template_users.get(&template) else {
                continue;
            };
            if !seen.insert(template) {
                continue;
            }
            for user in users {
                if user.is_template() {
                    templates.push(user.clone());
                } else if let Some(unit) = self.snapshot.units.find(user.as_str()) {
                    machines.extend(self.placements.machines_of(unit));
                }
            }
        }
        machines
    }

    fn change_templates_on(
        &self,
        machine: MachineKey,
        cluster: &Cluster,
        parsed: &mut ParsedReferences,
        changes: &mut TemplateChanges,
    ) {
        let entry = &self.snapshot.machines[machine];
        let needed = self.needed_templates(machine, cluster, parsed);
        let units = &self.snapshot.units;
        let recorded = entry.recorded_units.iter().copied();
        let assigned = recorded.filter(|&unit| {
            let unit = &units[unit];
            unit.name.is_template() && unit.assignment(machine).is_some() && !unit.is_orphaned()
        });
        for unit in units.sorted_by_name(assigned) {
            if !needed.contains(&units[unit].name) {
                let removal =
                    UnitDiff::new(self, unit).unassign(machine, EvictionReason::NotDesired);
                changes.removals.push(removal);
            }
        }
        for template in needed {
            let key = units.find(template.as_str());
            let current = key.and_then(|unit: UnitKey| units[unit].assignment(machine));
            let record = cluster.units.get(template);
            let assignment =
                record.map(|record| Assignment::new(record.hash, DesiredState::Loaded));
            // a lost machine keeps what it has
            if let Some(assignment) = assignment
                && current != Some(&assignment)
                && entry.is_member()
            {
                changes.assignments.push(Change::Assign {
                    unit: template.clone(),
                    machine: entry.id.clone(),
                    assignment,
                    // like a global unit, a template has no target
                    global: true,
                });
            }
        }
    }

    /// The templates that the units on a machine refer to, as far as the cluster has them.
    fn needed_templates<'c>(
        &self,
        machine: MachineKey,
        cluster: &'c Cluster,
        parsed: &mut ParsedReferences,
    ) -> BTreeSet<&'c UnitName> {
        let member = cluster.machines.get(&self.snapshot.machines[machine].id);
        let units = self.placements.units_on(machine);
        let mut references: Vec<TemplateReference> = units
            .flat_map(|unit| self.template_references(unit, machine, cluster, parsed))
            .collect();
        let mut needed = BTreeSet::new();
        while let Some(TemplateReference { template, instance }) = references.pop() {
            // an instance with a record runs where the scheduler has placed it
            let is_placed = instance.is_some_and(|unit| cluster.units.contains_key(&unit));
            // a template that is installed on the machine itself is never replaced
            let is_own = member.is_some_and(|member| member.own_units.contains_key(&template));
            if is_placed || is_own {
                continue;
            }
            if let Some(template) = cluster.units.get(&template)
                && needed.insert(&template.name)
            {
                let requirements = template.requirements.iter();
                references
                    .extend(requirements.flat_map(|requirements| requirements.templates.clone()));
            }
        }
        needed
    }

    /// The references in the file that a machine has of a unit.
    fn template_references(
        &self,
        unit: UnitKey,
        machine: MachineKey,
        cluster: &Cluster,
        parsed: &mut ParsedReferences,
    ) -> Vec<TemplateReference> {
        let entry = &self.snapshot.units[unit];
        // outside of a rollout, every machine has the latest file, which is already parsed
        if let Some(latest) = entry.requirements()
            && !self.snapshot.rollout_versions.contains_key(&unit)
        {
            return latest.templates.clone();
        }
        let Some(Assignment { hash, .. }) = self.assignment(unit, machine) else {
            return Vec::new();
        };
        let parse = || {
            cluster.files.get(&hash).map_or(Vec::new(), |record| {
                Requirements::from_unit_file(&entry.name, &record.file).templates
            })
        };
        parsed.entry((unit, hash)).or_insert_with(parse).clone()
    }
}
