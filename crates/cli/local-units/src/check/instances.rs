//! The instances as which systemd checks the templates of a directory. A template need not be valid
//! by itself: `%i` may be a port, and `ExecStart=` may be in the drop-in of each instance.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use model::DesiredState;
use unit_directory::{FileKind, SourceFile};
use unitfile::UnitName;

use super::Units;

/// How many instances of a template are checked that differ only in their names.
const MAX_ALIKE: usize = 5;

/// The instances that the directory describes. For a template without any, those in the cluster.
pub(super) async fn to_check(
    client: &Client,
    files: &[SourceFile],
    desired: &Units,
) -> Vec<String> {
    let mut templates: BTreeSet<&UnitName> = desired.keys().filter(|it| it.is_template()).collect();
    let mut instances = instances_of(&templates, desired.keys().cloned());
    templates.retain(|template| !instances.contains_key(*template));
    if !templates.is_empty() {
        // if the server does not answer, the check itself says so
        let mut units = client.unit_summaries().await.unwrap_or_default();
        units.retain(|unit| unit.desired_state != DesiredState::Inactive);
        let names = units.iter().filter_map(|it| UnitName::parse(&it.name).ok());
        instances.extend(instances_of(&templates, names));
    }
    let with_drop_ins: BTreeSet<&str> = files.iter().filter_map(drop_in_target).collect();
    let selected = instances.into_values().flat_map(|instances| {
        let has_drop_in = |instance: &String| with_drop_ins.contains(instance.as_str());
        let (distinct, alike): (Vec<_>, Vec<_>) = instances.into_iter().partition(has_drop_in);
        distinct
            .into_iter()
            .chain(alike.into_iter().take(MAX_ALIKE))
    });
    selected.collect()
}

/// The units that are instances of these templates, by template.
fn instances_of(
    templates: &BTreeSet<&UnitName>,
    units: impl Iterator<Item = UnitName>,
) -> BTreeMap<UnitName, Vec<String>> {
    let mut instances: BTreeMap<UnitName, Vec<String>> = BTreeMap::new();
    for unit in units {
        if let Some(template) = unit.template().filter(|it| templates.contains(it)) {
            instances
                .entry(template)
                .or_default()
                .push(unit.to_string());
        }
    }
    instances
}

fn drop_in_target(file: &SourceFile) -> Option<&str> {
    match &file.kind {
        FileKind::DropIn { target, .. } => Some(target),
        _ => None,
    }
}
