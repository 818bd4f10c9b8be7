//! A host name belongs to one set, or to one service that is in no set.

use std::collections::{BTreeMap, BTreeSet};

use model::domain::Owner;
use model::requirements::{DOMAIN, SECTION};
use model::{Cluster, Requirements, Rollout, stand_in};
use unitfile::{Hash, UnitName};

use super::RequestError;

/// The owners of all host names.
pub(super) struct Owners(BTreeMap<String, Owner>);

impl Owners {
    /// Includes the versions that deployments and rollouts are yet to store, or may return to. Leaves out the
    /// `changed` services, which may move to another set.
    pub(super) fn of(cluster: &Cluster, changed: &BTreeSet<UnitName>) -> Owners {
        let mut owners = BTreeMap::new();
        let mut add = |unit: &UnitName, version: Hash, set: Option<&str>| {
            let requirements = match cluster
                .units
                .get(unit)
                .filter(|stored| stored.hash == version)
            {
                Some(stored) => stored.requirements.clone(),
                None => cluster
                    .files
                    .get(&version)
                    .filter(|record| record.file.values(SECTION, DOMAIN).next().is_some())
                    .map(|record| Requirements::from_unit_file(unit, &record.file).into()),
            };
            for domain in requirements.iter().flat_map(|options| &options.domains) {
                if !changed.contains(&Rollout::service(unit)) && !stand_in::has_name(unit) {
                    owners
                        .entry(domain.host().to_owned())
                        .or_insert_with(|| owner(cluster, unit, set));
                }
            }
        };
        cluster
            .units
            .values()
            .for_each(|it| add(&it.name, it.hash, None));
        for (id, target) in cluster
            .rollouts
            .values()
            .filter(|it| it.is_active())
            .flat_map(|it| &it.targets)
        {
            add(&id.unit, target.from, None);
            add(&id.unit, target.to, None);
        }
        for (name, set) in &cluster.sets {
            let content = set
                .active()
                .and_then(|it| cluster.deployment_content(it))
                .unwrap_or_default();
            content
                .units
                .iter()
                .for_each(|it| add(&it.name, it.hash, Some(name)));
        }
        Owners(owners)
    }

    /// Gives a unit's host names to its owner, unless another has one.
    pub(super) fn claim(
        &mut self,
        requirements: &Requirements,
        owner: &Owner,
    ) -> Result<(), RequestError> {
        for host in requirements.domains.iter().map(|it| it.host()) {
            let present = self
                .0
                .entry(host.to_owned())
                .or_insert_with(|| owner.clone());
            if present != owner {
                return Err(RequestError::conflict(format!(
                    "the domain {host} belongs to {present}: remove it there first, or choose another"
                )));
            }
        }
        Ok(())
    }
}

/// Without a new `set`, a unit keeps its own, and an instance counts for that of its template.
pub(super) fn owner(cluster: &Cluster, unit: &UnitName, set: Option<&str>) -> Owner {
    let stored = |name: &UnitName| cluster.units.get(name)?.set.as_deref();
    Owner::of(
        unit,
        set.or_else(|| stored(unit))
            .or_else(|| stored(&unit.template()?)),
    )
}
