//! Decides who may use a host name in `Domain=`.
//!
//! A host name belongs to one owner: a set, or a service that is in no set. Two owners may share it
//! during a handover: if the set `new-shop` has `DomainFrom=shop`, both may use the host name.

use std::collections::{BTreeMap, BTreeSet};

use model::domain::Owner;
use model::requirements::{DOMAIN, SECTION};
use model::{Cluster, Namespace, Requirements, Rollout};
use unitfile::{Hash, UnitName};

use super::RequestError;

/// The owners of all host names.
pub(super) struct Owners(BTreeMap<String, Vec<Claim>>);

/// What one owner has asked for.
#[derive(Clone)]
struct Claim {
    owner: Owner,
    namespace: Option<Namespace>,
    /// `DomainFrom=`.
    predecessor: Option<String>,
}

impl Claim {
    fn new(owner: Owner, options: &Requirements) -> Claim {
        Claim {
            owner,
            namespace: options.namespace.clone(),
            predecessor: options.domain_from.clone(),
        }
    }

    fn may_share_with(&self, other: &Claim) -> bool {
        self.owner == other.owner || self.succeeds(other) || other.succeeds(self)
    }

    /// Whether this claim names the other one's owner in `DomainFrom=`. Both must be in the same
    /// namespace, because staging may run the same files as production.
    fn succeeds(&self, other: &Claim) -> bool {
        let name = match &other.owner {
            Owner::Set(name) => name.as_str(),
            Owner::Service(name) => name.as_str(),
        };
        self.namespace == other.namespace && self.predecessor.as_deref() == Some(name)
    }

    fn add_to(&self, claims: &mut Vec<Claim>) {
        match claims.iter_mut().find(|claim| claim.owner == self.owner) {
            Some(claim) => {
                claim.predecessor = claim.predecessor.take().or(self.predecessor.clone())
            }
            None => claims.push(self.clone()),
        }
    }
}

impl Owners {
    /// Collects the present owners. It includes the versions that deployments and rollouts are yet
    /// to store, or may return to. It leaves out the `changed` services, which may move to another
    /// set.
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
            let is_stand_in = cluster.stand_ins.contains(unit);
            let Some(requirements) = requirements.filter(|_| !is_stand_in) else {
                return;
            };
            for domain in &requirements.domains {
                if !changed.contains(&Rollout::service(unit)) {
                    let claims = owners.entry(domain.host().to_owned()).or_default();
                    Claim::new(owner(cluster, unit, set), &requirements).add_to(claims);
                }
            }
        };
        cluster
            .units
            .values()
            .for_each(|unit| add(&unit.name, unit.hash, None));
        for (id, target) in cluster
            .rollouts
            .values()
            .filter(|rollout| rollout.is_active())
            .flat_map(|rollout| &rollout.targets)
        {
            add(&id.unit, target.from, None);
            add(&id.unit, target.to, None);
        }
        for (name, set) in &cluster.sets {
            let content = set
                .active()
                .and_then(|deployment| cluster.deployment_content(deployment))
                .unwrap_or_default();
            content
                .units
                .iter()
                .for_each(|unit| add(&unit.name, unit.hash, Some(name)));
        }
        Owners(owners)
    }

    /// Gives a unit's host names to its owner, unless another has one.
    pub(super) fn claim(
        &mut self,
        requirements: &Requirements,
        owner: &Owner,
    ) -> Result<(), RequestError> {
        let claim = Claim::new(owner.clone(), requirements);
        for host in requirements.domains.iter().map(|domain| domain.host()) {
            let claims = self.0.entry(host.to_owned()).or_default();
            if let Some(rival) = claims.iter().find(|other| !claim.may_share_with(other)) {
                return Err(RequestError::conflict(format!(
                    "the domain {host} belongs to {}: remove it there first, or choose another",
                    rival.owner
                )));
            }
            claim.add_to(claims);
        }
        Ok(())
    }
}

/// Returns the owner of a unit's host names. Its set is the requested `set`, or else the unit's
/// stored set, or else the set of its template.
pub(super) fn owner(cluster: &Cluster, unit: &UnitName, set: Option<&str>) -> Owner {
    let stored = |name: &UnitName| cluster.units.get(name)?.set.as_deref();
    Owner::of(
        unit,
        set.or_else(|| stored(unit))
            .or_else(|| stored(&unit.template()?)),
    )
}
