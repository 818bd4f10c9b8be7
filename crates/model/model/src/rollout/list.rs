//! The stored form of a rollout's targets: a list, because the keys of JSON are strings.
//!
//! A record has a limited size. In a large rollout, instances with the same versions and progress
//! therefore share an entry, which has `template` and `instances` in place of `unit`. Up to
//! `MAX_LISTED_TARGETS`, each target keeps its own entry.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use unitfile::{Hash, UnitName};

use super::{MAX_LISTED_TARGETS, TargetId, TargetUpdate};
use crate::{MachineId, Progress, UnknownFields};

type Targets = BTreeMap<TargetId, TargetUpdate>;

#[derive(Serialize, Deserialize)]
struct Entry {
    /// None in an entry of several instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    unit: Option<UnitName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    machine: Option<MachineId>,
    from: Hash,
    to: Hash,
    /// Omitted while it is `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<Hash>,
    #[serde(with = "crate::progress::in_rollout")]
    state: Progress,
    #[serde(default, skip_serializing_if = "crate::encoding::is_default")]
    was_reached: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    template: Option<UnitName>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    instances: Vec<String>,
    #[serde(flatten)]
    unknown_fields: UnknownFields,
}

impl Entry {
    fn new(id: &TargetId, update: &TargetUpdate) -> Entry {
        Entry {
            unit: Some(id.unit.clone()),
            machine: id.machine.clone(),
            from: update.from,
            to: update.to,
            current: (update.current != update.from).then_some(update.current),
            state: update.state,
            was_reached: update.was_reached,
            template: None,
            instances: Vec::new(),
            unknown_fields: update.unknown_fields.clone(),
        }
    }

    fn units(&self) -> Result<Vec<UnitName>, String> {
        let Some(template) = &self.template else {
            return Ok(vec![self.unit.clone().ok_or("missing field `unit`")?]);
        };
        let (prefix, suffix) = (template.prefix(), template.suffix());
        let unit = |instance| UnitName::parse(&format!("{prefix}@{instance}.{suffix}"));
        let units: Result<_, _> = self.instances.iter().map(unit).collect();
        units.map_err(|error| error.to_string())
    }
}

pub(super) fn serialize<S: Serializer>(targets: &Targets, to: S) -> Result<S::Ok, S::Error> {
    let (mut single, mut shared) = (Vec::new(), BTreeMap::new());
    for (id, update) in targets {
        let may_share =
            targets.len() > MAX_LISTED_TARGETS && update.unknown_fields == UnknownFields::default();
        let template = may_share.then(|| id.unit.template()).flatten();
        let Some((template, instance)) = template.zip(id.unit.instance()) else {
            single.push(Entry::new(id, update));
            continue;
        };
        let progress = (update.from, update.to, update.current, update.state);
        let key = (template.clone(), &id.machine, progress, update.was_reached);
        let entry = shared.entry(key).or_insert_with(|| Entry {
            unit: None,
            template: Some(template),
            ..Entry::new(id, update)
        });
        entry.instances.push(instance.to_owned());
    }
    to.collect_seq(single.into_iter().chain(shared.into_values()))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Targets, D::Error> {
    let mut targets = Targets::new();
    for entry in Vec::<Entry>::deserialize(from)? {
        for unit in entry.units().map_err(D::Error::custom)? {
            let update = TargetUpdate {
                from: entry.from,
                to: entry.to,
                current: entry.current.unwrap_or(entry.from),
                state: entry.state,
                was_reached: entry.was_reached,
                unknown_fields: entry.unknown_fields.clone(),
            };
            let machine = entry.machine.clone();
            targets.insert(TargetId { unit, machine }, update);
        }
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::Rollout;

    #[test]
    fn largest_template_fits_into_one_small_record() {
        let mut rollout = Rollout::new("1".into(), "alice".into(), 0);
        let numbers = (1..=crate::limits::INSTANCES.max).map(|number| number.to_string());
        for instance in numbers.chain([String::new()]) {
            let unit = UnitName::parse(&format!("web.v2@{instance}.service")).unwrap();
            let mut update = TargetUpdate::new(Hash::of("1"), Hash::of("2"));
            if instance.ends_with('7') {
                (update.current, update.state) = (update.to, Progress::Done);
            }
            let machine = None;
            rollout.targets.insert(TargetId { unit, machine }, update);
        }
        assert_eq!(rollout.check_size(), Ok(()));
        let record = serde_json::to_string(&rollout).unwrap();
        assert!(record.len() < 80_000, "{}", record.len());
        assert_eq!(serde_json::from_str::<Rollout>(&record).unwrap(), rollout);
    }
}
