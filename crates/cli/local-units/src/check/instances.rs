//! The instances as which systemd checks the templates of a directory. A template need not be valid
//! by itself: `%i` may be a port, and `ExecStart=` may be in the drop-in of each instance.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use model::DesiredState;
use unitfile::UnitName;

use super::Units;
use super::places::Places;

/// How many instances of a template are checked that differ only in their names.
const MAX_ALIKE: usize = 5;

/// The instances that the directory describes. For a template without any, those in the cluster.
pub(super) async fn to_check(client: &Client, places: &Places<'_>, desired: &Units) -> Vec<String> {
    let templates_with_instances =
        BTreeSet::from_iter(desired.keys().filter_map(UnitName::template));
    let mut names = Vec::from_iter(desired.keys().cloned());
    if names
        .iter()
        .any(|name| name.is_template() && !templates_with_instances.contains(name))
    {
        // if the server does not answer, the check itself says so
        let mut units = client.unit_summaries().await.unwrap_or_default();
        units.retain(|unit| unit.desired_state != DesiredState::Inactive);
        let present = units.iter().flat_map(|unit| UnitName::parse(&unit.name));
        names.extend(present.filter(|name| {
            name.template()
                .is_some_and(|template| !templates_with_instances.contains(&template))
        }));
    }
    let mut alike: BTreeMap<UnitName, usize> = BTreeMap::new();
    names.retain(|name| {
        let Some(template) = name
            .template()
            .filter(|its_template| desired.contains_key(its_template))
        else {
            return false;
        };
        if places.has_own(name) {
            return true;
        }
        let count = alike.entry(template).or_default();
        *count += 1;
        *count <= MAX_ALIKE
    });
    names.iter().map(ToString::to_string).collect()
}
