//! Indexes what a unit asks of its machines: its *spec*.
//!
//! Units share their patterns of unit names and their machine selectors, which are reference
//! counted. If web@1 and web@2 both have `Conflicts=web@*`, the first `acquire` adds that pattern,
//! and the last `release` removes it. While a pattern exists, each unit that it matches lists it in
//! `matched_by`.

use std::sync::Arc;

use model::{DesiredState, Requirements};
use smallvec::SmallVec;
use unitfile::UnitName;

use super::{PatternKey, SelectorKey, Snapshot, Spec, UnitKey, UnitPattern};

/// What a unit that should run asks for, before it is indexed.
pub(crate) struct SpecSource {
    pub(super) requirements: Option<Arc<Requirements>>,
    pub(super) global: bool,
}

impl SpecSource {
    /// Takes from a unit's record what its placement depends on. `None` if the unit should run on
    /// no machine.
    pub(super) fn new(unit: &model::Unit, has_target: bool) -> Option<Self> {
        // only a template's instances can run
        let runs = unit.desired != DesiredState::Inactive && !unit.name.is_template();
        runs.then(|| SpecSource {
            requirements: unit.requirements.clone(),
            global: unit.is_global(has_target),
        })
    }

    pub(super) fn describes(&self, spec: &Spec) -> bool {
        spec.global == self.global && spec.requirements == self.requirements
    }
}

/// Patterns and selectors that came into use, or went out of use, with a spec.
#[derive(Default)]
pub(crate) struct SpecChange {
    pub(crate) added_patterns: Vec<PatternKey>,
    pub(crate) added_selector: Option<SelectorKey>,
    pub(crate) removed_selector: Option<SelectorKey>,
}

impl Snapshot {
    /// Replaces the spec of a unit, or only removes it for `None`. The unit must be on no machine.
    pub(super) fn replace_spec(&mut self, unit: UnitKey, source: Option<SpecSource>) -> SpecChange {
        let mut change = SpecChange::default();
        self.remove_spec(unit, &mut change);
        if let Some(source) = source {
            self.add_spec(unit, source, &mut change);
        }
        change
    }

    fn add_spec(&mut self, unit: UnitKey, source: SpecSource, change: &mut SpecChange) {
        let SpecSource {
            requirements,
            global,
        } = source;
        let mut spec = match requirements {
            Some(requirements) => self.index_requirements(unit, requirements, change),
            None => Spec::without_unit_file(),
        };
        spec.global = global;
        let name = &self.units[unit].name;
        spec.matched_by = self.patterns.matching(name).collect();
        for &pattern in &spec.matched_by {
            self.patterns.get_mut(pattern).matching_units += 1;
        }
        self.units.get_mut(unit).spec = Some(spec);
        if global {
            self.global_units.insert(unit);
        }
    }

    fn index_requirements(
        &mut self,
        unit: UnitKey,
        requirements: Arc<Requirements>,
        change: &mut SpecChange,
    ) -> Spec {
        let (selector, is_new) = self.selectors.acquire(&requirements.selector);
        change.added_selector = is_new.then_some(selector);
        self.volumes.add(unit, &requirements);
        let mut acquire = |text: &str| self.acquire_pattern(text, change);
        let conflicts = requirements
            .conflicts
            .iter()
            .filter_map(|text| acquire(text))
            .collect();
        let replaces: Box<[PatternKey]> = requirements
            .replaces
            .iter()
            .filter_map(|text| acquire(text))
            .collect();
        let peers: Box<[Option<PatternKey>]> = requirements
            .peers
            .iter()
            .map(|peer| acquire(&peer.pattern()))
            .collect();
        let avoided_units = requirements
            .avoid_units
            .iter()
            .filter_map(|(weight, text)| Some((*weight, acquire(text)?)))
            .collect();
        let siblings = sibling_pattern(&self.units[unit].name)
            .and_then(|text| self.acquire_pattern(&text, change));
        for &pattern in peers.iter().flatten() {
            self.patterns.get_mut(pattern).followers.insert(unit);
        }
        for &pattern in &replaces {
            self.patterns.get_mut(pattern).replacers.insert(unit);
            self.replacing_units.insert(unit);
        }
        Spec {
            selector: Some(selector),
            conflicts,
            replaces,
            peers,
            avoided_units,
            siblings,
            requirements: Some(requirements),
            ..Spec::without_unit_file()
        }
    }

    fn remove_spec(&mut self, unit: UnitKey, change: &mut SpecChange) {
        let Some(spec) = self.units.get_mut(unit).spec.take() else {
            return;
        };
        self.global_units.remove(&unit);
        if let Some(requirements) = &spec.requirements {
            self.volumes.remove(unit, requirements);
        }
        self.replacing_units.remove(&unit);
        for &pattern in &spec.matched_by {
            self.patterns.get_mut(pattern).matching_units -= 1;
        }
        for &pattern in spec.peers.iter().flatten() {
            self.patterns.get_mut(pattern).followers.remove(&unit);
        }
        for &pattern in &spec.replaces {
            self.patterns.get_mut(pattern).replacers.remove(&unit);
        }
        for pattern in spec.patterns() {
            if let Some(removed) = self.patterns.release(pattern) {
                self.detach_pattern(pattern, &removed);
            }
        }
        if let Some(selector) = spec.selector {
            let was_last_user = self.selectors.release(selector);
            change.removed_selector = was_last_user.then_some(selector);
        }
    }

    /// Counts a use of a pattern. Returns `None` if the text is malformed.
    fn acquire_pattern(&mut self, text: &str, change: &mut SpecChange) -> Option<PatternKey> {
        let (pattern, is_new) = self.patterns.acquire(text)?;
        if is_new {
            self.attach_pattern(pattern);
            change.added_patterns.push(pattern);
        }
        Some(pattern)
    }

    /// Notes a new pattern in all units that it matches.
    fn attach_pattern(&mut self, pattern: PatternKey) {
        let matching: Vec<UnitKey> = self.units_matching(pattern).collect();
        self.patterns.get_mut(pattern).matching_units = matching.len();
        for unit in matching {
            if let Some(spec) = &mut self.units.get_mut(unit).spec {
                spec.matched_by.push(pattern);
                spec.matched_by.sort_unstable();
            }
        }
    }

    fn detach_pattern(&mut self, key: PatternKey, removed: &UnitPattern) {
        let matching: Vec<UnitKey> = self.units.matching(&removed.pattern).collect();
        for unit in matching {
            if let Some(spec) = &mut self.units.get_mut(unit).spec {
                spec.matched_by.retain(|other| *other != key);
            }
        }
    }
}

impl Spec {
    fn without_unit_file() -> Self {
        Spec {
            requirements: None,
            global: false,
            selector: None,
            conflicts: Box::default(),
            replaces: Box::default(),
            peers: Box::default(),
            avoided_units: Box::default(),
            siblings: None,
            matched_by: SmallVec::new(),
        }
    }
}

/// The pattern of all instances of a unit's template: `web@*.service` for `web@1.service`.
fn sibling_pattern(name: &UnitName) -> Option<String> {
    name.instance()?;
    let prefix = name.prefix().replace('\\', "\\\\");
    Some(format!("{prefix}@*.{}", name.suffix()))
}
