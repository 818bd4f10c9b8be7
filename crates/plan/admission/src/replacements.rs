//! The guard of `Replaces=`.

use api_types::warning::{Finding, WarningKind};
use model::glob;
use model::graph::Graph;
use model::text::names;

use crate::effects::{Effects, options};

/// A new unit file would close a circle of units that replace each other, which fleet 1.0 forbids.
pub(crate) fn circles(effects: &Effects<'_>) -> Vec<Finding> {
    let patterns = |unit| {
        options(&effects.after, unit)
            .map(|it| &it.replaces)
            .filter(|it| !it.is_empty())
    };
    if !effects
        .new_files
        .keys()
        .any(|unit| patterns(*unit).is_some())
    {
        return Vec::new();
    }
    let units = effects
        .after
        .units
        .keys()
        .filter(|unit| !unit.is_template());
    let units = Vec::from_iter(units.filter_map(|unit| Some((unit, patterns(unit)?))));
    let mut graph = Graph::new(units.len());
    for (from, (_, patterns)) in units.iter().enumerate() {
        for (to, (unit, _)) in units.iter().enumerate() {
            if patterns.iter().any(|it| glob::matches(it, unit.as_str())) {
                graph.add(from, to);
            }
        }
    }
    let is_new = |node: &usize| effects.new_files.contains_key(units[*node].0);
    let circles = graph.components().into_iter();
    let circles = circles.filter(|nodes| nodes.len() > 1 && nodes.iter().any(is_new));
    let describe = |mut nodes: Vec<usize>| {
        nodes.sort_unstable();
        let circle = Vec::from_iter(nodes.iter().map(|node| units[*node].0.as_str()));
        Finding::from(WarningKind::UnitFile.says(format!(
            "Replaces= forms a circle of {}, so none of them has precedence; remove it from one",
            names(&circle)
        )))
    };
    circles.map(describe).collect()
}
