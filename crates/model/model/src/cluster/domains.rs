//! The domains of all units.

use std::collections::{BTreeMap, BTreeSet};

use unitfile::UnitName;

use crate::domain::Domain;
use crate::{Cluster, DesiredState};

impl Cluster {
    /// The domains to serve, with their units: those of the records, and of the versions that still run.
    pub fn domains(&self) -> BTreeMap<Domain, BTreeSet<&UnitName>> {
        let placed = self
            .units
            .values()
            .filter(|unit| unit.desired != DesiredState::Inactive);
        let recorded = placed.filter_map(|unit| Some((&unit.name, unit.requirements.clone()?)));
        // further domains can come only from units that are inactive or destroyed, or that still
        // run another version than the recorded one
        let changing = self.unit_states.iter().filter(|(name, states)| {
            let unit = self
                .units
                .get(*name)
                .filter(|unit| unit.desired != DesiredState::Inactive);
            unit.is_none_or(|unit| states.values().any(|state| state.hash != unit.hash))
        });
        let services = BTreeSet::from_iter(changing.map(|(name, _)| name.prefix()));
        let running = self
            .copies_of(&|unit| services.contains(unit.prefix()))
            .into_iter()
            .filter(|copy| copy.availability.is_listed());
        let mut domains: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (unit, requirements) in
            recorded.chain(running.map(|copy| (copy.unit, copy.requirements)))
        {
            for domain in &requirements.domains {
                domains.entry(domain.clone()).or_default().insert(unit);
            }
        }
        domains
    }
}
