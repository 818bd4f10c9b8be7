//! The guards of what a request takes away from units that run: their domains and dependencies.

use std::collections::BTreeSet;

use api_types::warning::{Finding, WarningKind};
use model::domain::Domain;
use model::{Cluster, DesiredState, Unit};
use unit_directory::lost_dependency;

use crate::effects::Effects;
use crate::file;

/// A launched unit has a domain, and no unit would have it afterwards. A unit that only stops keeps
/// its domain.
pub(crate) fn lost_domains(effects: &Effects<'_>) -> Vec<Finding> {
    let remaining = Vec::from_iter(domains(&effects.after));
    let remains = |lost: &Domain| {
        remaining.iter().any(|(unit, domain)| {
            // `example.com` replaces `example.com/api` only if the request changes its unit too
            let rest = lost.path().strip_prefix(domain.path());
            let widens = |rest: &str| rest.starts_with('/') && effects.named.contains(&unit.name);
            domain.host() == lost.host() && rest.is_some_and(|it| it.is_empty() || widens(it))
        })
    };
    let served = domains(effects.present).filter(|(unit, _)| {
        unit.desired == DesiredState::Launched && effects.named.contains(&unit.name)
    });
    let lost = BTreeSet::from_iter(served.map(|(_, domain)| domain).filter(|it| !remains(it)));
    let warning = |domain| {
        WarningKind::LostDomain.says(format!(
            "{domain} is no longer served after this change, because no unit has it in Domain="
        ))
    };
    lost.into_iter().map(warning).map(Finding::from).collect()
}

/// The domains of all units that can serve them for good: neither templates nor stand-ins.
fn domains(cluster: &Cluster) -> impl Iterator<Item = (&Unit, &Domain)> {
    let units = cluster.units.values();
    units
        .filter(|unit| !unit.name.is_template() && !cluster.stand_ins.contains(&unit.name))
        .flat_map(|unit| {
            let domains = unit.requirements.iter().flat_map(|it| &it.domains);
            domains.map(move |domain| (unit, domain))
        })
}

/// A launched unit would stay, and needs one that is destroyed.
pub(crate) fn lost_dependencies(effects: &Effects<'_>) -> Vec<Finding> {
    let (mut removed, after) = (effects.change.destroyed(), &effects.after);
    removed.retain(|unit| effects.present.units.contains_key(*unit));
    if removed.is_empty() {
        return Vec::new();
    }
    let units = after.units.values();
    units
        .filter(|unit| unit.desired == DesiredState::Launched)
        .filter_map(|unit| lost_dependency(&unit.name, file(after, &unit.name)?, &removed))
        .map(Finding::from)
        .collect()
}
