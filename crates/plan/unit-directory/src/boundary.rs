//! Finds the paths, ports and names that new units share with units of other namespaces or sets.
//!
//! For example, `db.service` and its *copy* `staging--db.service` may both write to `/srv/db`. Each
//! unit is reduced to the resources that it uses, however its file spells them. A unit *claims* a
//! resource if it creates it, writes to it or answers on it. [`Boundary::judge`] decides how
//! serious it is that two units use one resource.
//!
//! From the weakest to the strongest, the kinds of [`Usage`] are `MayName`, `Names`, `MayWrite` and
//! `Claims`. In this file, `own` is a unit that is about to be stored, and `other` a stored unit.
//!
//! | file | content |
//! |---|---|
//! | `resource` | names, paths and ports, and when two of them overlap |
//! | `footprint` | the resources that a unit takes from systemd and podman |
//! | `mentions` | the resources that any of its words may refer to |
//! | `declared` | the resources that two namespaces could never share |
//! | `tenant` | a unit with its resources |

mod declared;
mod footprint;
mod mentions;
mod resource;
mod tenant;

use std::collections::{BTreeMap, BTreeSet};

use api_types::warning::{Finding, WarningKind};
use model::credentials::used_credentials;
use model::{Cluster, DesiredState, Namespace, Requirements};
use quadlet::{NAMES_NETWORK, QuadletKind, QuadletName};
use unitfile::{UnitFile, UnitName};

use footprint::Usage;
use resource::Resource;
use tenant::{Tenant, Use, add_names_of_copies, share_networks};

/// Units that are about to be stored in a cluster.
pub struct Boundary<'a> {
    /// The units, with the prefixes of their namespace.
    pub(crate) units: BTreeMap<&'a UnitName, &'a UnitFile>,
    /// Their set. Its other units may share anything with them.
    pub(crate) set: Option<&'a str>,
    /// The values of their credentials, as far as they are known.
    pub(crate) credentials: &'a BTreeMap<String, Vec<u8>>,
    /// The cluster before the change.
    pub(crate) cluster: &'a Cluster,
    /// Whether the operator accepts all that they share with other namespaces.
    pub(crate) allow_shared: bool,
    /// Whether the units come from a directory. Only then is a clash forbidden, because earlier
    /// releases accept it in an undo and in a single unit.
    pub(crate) is_directory: bool,
}

/// What it means that two units use one resource, with a description. The worst comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Overlap {
    /// Both units declare the resource, and nothing in their files keeps them apart. A directory
    /// with a new clash is refused.
    Clash(String),
    /// One unit would take the resource from the other. A new use counts as a change of that unit.
    Harm(String),
    /// The units may share the resource on purpose, or may never meet. This is at most a warning.
    Doubt(String),
}

impl<'a> Boundary<'a> {
    /// Checks units that are stored without a directory.
    pub fn check_units(units: BTreeMap<&UnitName, &UnitFile>, cluster: &Cluster) -> Vec<Finding> {
        let credentials = &BTreeMap::new();
        Boundary {
            units,
            set: None,
            credentials,
            cluster,
            allow_shared: false,
            is_directory: false,
        }
        .check()
    }

    /// Compares the units with the others of the cluster.
    pub(crate) fn check(&self) -> Vec<Finding> {
        let (own, others) = self.tenants();
        let mut index: BTreeMap<&Resource, Vec<Use<'_>>> = BTreeMap::new();
        for used in others
            .iter()
            .flat_map(Tenant::uses)
            .filter(|used| used.usage >= Usage::MayWrite)
        {
            index.entry(used.resource).or_default().push(used);
        }
        let has_namespaces = own
            .iter()
            .chain(&others)
            .any(|tenant| tenant.namespace.is_some());
        let claimed = BTreeSet::from_iter(own.iter().flat_map(|tenant| tenant.footprint.claims()));
        let mut findings = BTreeSet::new();
        for used in own.iter().flat_map(Tenant::uses) {
            // if another new unit claims the resource, that unit gets the finding
            if used.usage < Usage::Claims && claimed.contains(used.resource) {
                continue;
            }
            // with namespaces, a resource also meets those that it overlaps: `/srv` and `/srv/db`
            let rivals = if has_namespaces && used.resource.has_extent() {
                Vec::from_iter(
                    index
                        .iter()
                        .filter(|(resource, _)| used.resource.overlaps(resource))
                        .map(|(_, users)| users),
                )
            } else {
                Vec::from_iter(index.get(used.resource))
            };
            let rivals = rivals.into_iter().flatten();
            let mut overlaps = Vec::from_iter(
                rivals.filter_map(|other| Some((self.judge(used, *other)?, other.unit))),
            );
            overlaps.sort_by(|(a, _), (b, _)| a.cmp(b));
            findings.extend(self.findings(used, overlaps));
        }
        Vec::from_iter(findings)
    }

    /// Turns the `overlaps` of one use, sorted worst first, into findings. Only the first overlap
    /// can give a warning. The others only record which further units a new use affects.
    fn findings(&self, used: Use<'_>, overlaps: Vec<(Overlap, &Tenant<'_>)>) -> Vec<Finding> {
        // a use that the stored version already has must not block the unit's updates
        let is_new = !overlaps.is_empty() && self.is_new(used);
        let findings = overlaps
            .into_iter()
            .enumerate()
            .filter_map(|(index, (overlap, other))| {
                let is_worst = index == 0;
                let is_same_namespace = used.unit.namespace == other.namespace;
                let kind = if !is_worst {
                    None
                } else if is_same_namespace {
                    is_new.then_some(WarningKind::SharedResource)
                } else {
                    Some(WarningKind::OutsideNamespace)
                };
                match overlap {
                    Overlap::Clash(text) if is_new && self.is_directory && is_worst => {
                        Some(Finding::forbidden(text))
                    }
                    Overlap::Clash(text) | Overlap::Harm(text) if is_new => {
                        Some(Finding::changes(other.name.as_str(), text, kind))
                    }
                    Overlap::Clash(text) | Overlap::Harm(text) | Overlap::Doubt(text) => {
                        Some(kind?.says(text).into())
                    }
                }
            });
        findings.collect()
    }

    /// Returns the units to be stored, and those that stay beside them.
    fn tenants(&self) -> (Vec<Tenant<'a>>, Vec<Tenant<'a>>) {
        let others = self.cluster.units.values().filter(|unit| {
            (self.set.is_none() || unit.set.as_deref() != self.set)
                && !self.units.contains_key(&unit.name)
        });
        let mut others = Vec::from_iter(
            others.filter_map(|unit| Some(Tenant::new(&unit.name, self.stored(&unit.name)?))),
        );
        if others.is_empty() {
            // there is nothing to compare the units with
            return (Vec::new(), others);
        }
        let own = self.units.iter();
        let mut own = Vec::from_iter(own.map(|(name, file)| Tenant::new(name, file)));
        if own.iter().all(|tenant| tenant.namespace.is_none()) {
            return (own, others);
        }
        share_networks(&mut own);
        add_names_of_copies(&mut own, &others);
        for unit in own.iter_mut().chain(&mut others) {
            self.add_mentions(unit);
        }
        (own, others)
    }

    fn add_mentions(&self, unit: &mut Tenant<'_>) {
        unit.footprint
            .add_mentions(&model::expanded(unit.name, unit.file));
        let used = used_credentials(unit.file);
        for value in used
            .iter()
            .filter_map(|credential| self.credentials.get(&credential.name))
        {
            let text = String::from_utf8_lossy(value);
            unit.footprint.add_peers(&text);
            if QuadletName::of(unit.file).is_none() {
                let may_write = false;
                unit.footprint.add_places(&text, may_write);
            }
        }
    }

    /// Decides on two uses of resources that overlap. `None` if they do no harm.
    fn judge(&self, own: Use<'_>, other: Use<'_>) -> Option<Overlap> {
        let is_copy = own.unit.written_name() == other.unit.written_name();
        let both_claim = own.usage == Usage::Claims && other.usage == Usage::Claims;
        let is_same_namespace = own.unit.namespace == other.unit.namespace;
        if is_same_namespace && both_claim {
            return self.judge_in_namespace(own, other);
        }
        if is_same_namespace || self.allow_shared {
            return None;
        }
        if both_claim {
            return self.judge_claims(own, other, is_copy);
        }
        // a weaker use matters only if it reaches out of a namespace
        let is_in_namespace = own.unit.namespace.is_some();
        if !is_in_namespace {
            return None;
        }
        if other.usage == Usage::Claims {
            return self.judge_reference(own, other);
        }
        // for example, `db` and `staging--db` both get `/srv/db` as an argument
        let copies_may_write =
            is_copy && own.resource == other.resource && own.usage != Usage::Names;
        copies_may_write.then(|| Overlap::Doubt(self.describe_unseparated(own, other)))
    }

    /// Judges two claims of units that are in the same namespace, or both in none.
    fn judge_in_namespace(&self, own: Use<'_>, other: Use<'_>) -> Option<Overlap> {
        if self.set.is_none() || !self.are_certain(own, other) {
            return None;
        }
        let both = |rest| self.describe_sharing(own, other) + rest;
        Some(match own.resource {
            Resource::Container(_) if self.must_share_machine(own.unit, other.unit) => self.harm(
                own,
                other,
                both(", and would replace each other's container: rename one"),
            ),
            Resource::Container(_) => Overlap::Doubt(both(
                "; on one machine they replace each other's container: rename one",
            )),
            Resource::Volume(_) => Overlap::Doubt(both("; on one machine they share its data")),
            Resource::Host { network, .. } if network != NAMES_NETWORK => {
                Overlap::Doubt(both("; on one machine they share its requests"))
            }
            _ => return None,
        })
    }

    /// Judges two claims from different namespaces. `is_copy` says that the units have the same
    /// name apart from their prefixes.
    fn judge_claims(&self, own: Use<'_>, other: Use<'_>, is_copy: bool) -> Option<Overlap> {
        let would_collide = match own.resource {
            // the API refuses an address twice, even with `--allow-shared`
            Resource::Address(_) => return None,
            Resource::Port { .. } | Resource::Subnet(_)
                if self.must_share_machine(own.unit, other.unit)
                    || self.has_no_room_for_both(own.unit, other.unit) =>
            {
                true
            }
            // the scheduler keeps declared ports apart
            Resource::Port { number, .. } if declares_port(own.unit, *number) => return None,
            Resource::Port { .. } | Resource::Subnet(_) => false,
            Resource::Path(_) => (is_copy && own.resource == other.resource) || other.is_data(),
            // containers join `NAMES_NETWORK` without asking, and few use their names in it
            Resource::Host { network, .. } => {
                let both_have_aliases =
                    has_network_alias(own.unit) && has_network_alias(other.unit);
                network != NAMES_NETWORK && (is_copy || both_have_aliases)
            }
            _ => true,
        };
        let text = self.describe_unseparated(own, other);
        let is_harmful = would_collide
            && own.is_certain()
            && other.is_certain()
            && self.may_meet(own.unit, other.unit);
        Some(if is_harmful {
            self.harm(own, other, text)
        } else {
            Overlap::Doubt(text)
        })
    }

    /// Classifies a harmful overlap: a clash if both units declare the resource and are certain to
    /// collide, and otherwise only harm.
    fn harm(&self, own: Use<'_>, other: Use<'_>, text: String) -> Overlap {
        let is_clash = match own.resource {
            Resource::Port { .. } => self.must_share_machine(own.unit, other.unit),
            Resource::Path(_) => {
                own.resource == other.resource
                    && own.unit.written_name() == other.unit.written_name()
            }
            _ => true,
        };
        if is_clash && own.is_declared() && other.is_declared() && self.are_certain(own, other) {
            Overlap::Clash(text)
        } else {
            Overlap::Harm(text)
        }
    }

    /// Whether two units can come to one machine.
    fn may_meet(&self, unit: &Tenant<'_>, other: &Tenant<'_>) -> bool {
        !unit.selects_other_machines(other)
            || !unit
                .machines(self.cluster)
                .is_disjoint(&other.machines(self.cluster))
    }

    /// Whether the present machines leave the scheduler no way to keep a unit from one that is placed.
    fn has_no_room_for_both(&self, unit: &Tenant<'_>, other: &Tenant<'_>) -> bool {
        let mut taken = other.machines(self.cluster);
        if !other.requirements().global {
            taken.retain(|machine| self.cluster.targets.get(other.name) == Some(machine));
        }
        let wanted = unit.machines(self.cluster);
        let may_meet = !wanted.is_disjoint(&taken);
        // a global unit runs on all machines that it wants; any other needs only one that is free
        may_meet && (unit.requirements().global || wanted.is_subset(&taken))
    }

    /// Whether both units do use the resource now, and their files do not keep them apart.
    fn are_certain(&self, own: Use<'_>, other: Use<'_>) -> bool {
        let is_placed = self
            .cluster
            .units
            .get(other.unit.name)
            .is_some_and(|unit| unit.desired != DesiredState::Inactive);
        own.is_certain()
            && other.is_certain()
            && is_placed
            && !own.unit.selects_other_machines(other.unit)
    }

    /// Judges a unit in a namespace that refers to a resource which a unit outside of it claims.
    /// Joining a network, or writing the other namespace's prefix, counts as intended.
    fn judge_reference(&self, own: Use<'_>, other: Use<'_>) -> Option<Overlap> {
        let (name, namespace) = (own.unit.name, own.unit.namespace.as_ref()?);
        let is_explicit =
            |namespace: &Namespace| own.resource.to_string().contains(&namespace.prefixed(""));
        let is_network =
            QuadletName::of(other.unit.file).is_some_and(|name| name.kind == QuadletKind::Network);
        if is_network || other.unit.namespace.as_ref().is_some_and(is_explicit) {
            return None;
        }
        let verb = if own.usage == Usage::MayName {
            "may use"
        } else {
            "uses"
        };
        let copy = namespace.prefixed(other.unit.written_name());
        let has_copy = self.units.keys().any(|name| name.as_str() == copy);
        let (what, remedy) = match other.resource {
            // a unit that mentions its own host name usually means its program or its database
            Resource::Host { .. } if copy == name.as_str() => return None,
            Resource::Host { network, .. } if has_copy => (
                format!("{} of {}", other.resource, other.unit.name),
                format!(
                    "connect it to {copy} with a .network of the directory in place of {network}"
                ),
            ),
            Resource::Unit(_) => (
                other.resource.to_string(),
                "apply that unit in the namespace too".to_owned(),
            ),
            resource => (
                format!("{resource} of {}", other.unit.name),
                "set it with --var".to_owned(),
            ),
        };
        Some(Overlap::Doubt(format!(
            "{name} {verb} {what}, which is not in the namespace {namespace}: {remedy}, {}",
            self.allow_shared_hint()
        )))
    }

    fn describe_sharing(&self, own: Use<'_>, other: Use<'_>) -> String {
        let set = self
            .cluster
            .units
            .get(other.unit.name)
            .and_then(|unit| unit.set.as_ref());
        let set = set
            .map(|set| format!(" of the set {set:?}"))
            .unwrap_or_default();
        format!(
            "{} and {}{set} both have {}",
            own.unit.name, other.unit.name, own.resource
        )
    }

    fn describe_unseparated(&self, own: Use<'_>, other: Use<'_>) -> String {
        format!(
            "{}, which a namespace does not separate: {}, {}",
            self.describe_sharing(own, other),
            own.resource.remedy(),
            self.allow_shared_hint()
        )
    }

    fn allow_shared_hint(&self) -> &'static str {
        match self.set {
            Some(_) => "or accept this with --allow-shared",
            None => "or use \"fleetctl apply --allow-shared\"",
        }
    }

    /// Whether the scheduler cannot keep the two units apart.
    fn must_share_machine(&self, unit: &Tenant<'_>, other: &Tenant<'_>) -> bool {
        let (own, machine) = (unit.requirements(), self.cluster.targets.get(other.name));
        let is_there =
            |id: &String| machine.is_some_and(|machine| machine.as_str().starts_with(id));
        let runs_everywhere = |requirements: &Requirements| {
            requirements.global
                && requirements.selector.metadata.is_empty()
                && requirements.selector.constraints.is_empty()
        };
        let is_pinned_beside_other = own.machine_id.as_ref().is_some_and(is_there);
        let has_no_other_machine =
            own.machine_id.is_none() && machine.is_some() && self.cluster.machines.len() == 1;
        is_pinned_beside_other
            || has_no_other_machine
            || runs_everywhere(&own)
            || runs_everywhere(&other.requirements())
    }

    /// Whether the version in the cluster lacks this use.
    fn is_new(&self, used: Use<'_>) -> bool {
        self.stored(used.unit.name).is_none_or(|file| {
            let mut stored = Tenant::new(used.unit.name, file);
            if stored.footprint.networks.is_empty() {
                stored
                    .footprint
                    .networks
                    .clone_from(&used.unit.footprint.networks);
            }
            self.add_mentions(&mut stored);
            let stored_usage = stored.footprint.resources.get(used.resource);
            stored_usage.is_none_or(|usage| *usage < used.usage)
        })
    }

    fn stored(&self, unit: &UnitName) -> Option<&'a UnitFile> {
        let hash = self.cluster.units.get(unit)?.hash;
        Some(&self.cluster.files.get(&hash)?.file)
    }
}

fn declares_port(unit: &Tenant<'_>, number: u16) -> bool {
    let requirements = unit.requirements();
    requirements.ports.iter().any(|port| port.number == number)
}

fn has_network_alias(unit: &Tenant<'_>) -> bool {
    let options = unit.file.read_options();
    options.iter().any(|option| option.name == "NetworkAlias")
}
