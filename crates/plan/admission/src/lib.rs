//! What a request really affects, and what its author should know about that.
//!
//! ```text
//! Change -> effects -> guards -> findings -> policy -> done with warnings, or refused
//! ```
//!
//! | file | content |
//! |---|---|
//! | `change` | a request, in one form for all routes |
//! | `effects` | the units that would move, found by the scheduler on a snapshot of the records |
//! | `disruption`, `dependencies` | the units that systemd would then stop or start |
//! | `data` | guards: data that stays behind, is at risk, or lacks room |
//! | `closed_volumes` | guard: processes outside of a volume's units that write to it |
//! | `neighbors` | guards: units that the request does not name, and their volumes, names and ports |
//! | `removals` | guards: domains and dependencies that the request takes away |
//! | `replacements` | guard: a circle of `Replaces=` |
//! | `harmless` | the everyday changes that cannot have findings, and need no plan |
//!
//! The policy is [`WarningPolicy::verdict`](api_types::warning::WarningPolicy::verdict). The files of a
//! deployment have further guards in `unit-directory`.
//!
//! The crate is pure: no clock, no randomness, no I/O.

mod change;
mod closed_volumes;
mod data;
mod dependencies;
mod disruption;
mod effects;
mod harmless;
mod neighbors;
mod removals;
mod replacements;
#[cfg(test)]
mod tests;

use api_types::warning::Finding;
use model::Cluster;
use scheduler::{PlanContext, Simulator};
use unitfile::{UnitFile, UnitName};

pub use change::{Change, Edit, Source};
pub use closed_volumes::ClosedVolume;
use effects::Effects;
pub use harmless::is_harmless;

const GUARDS: [fn(&Effects<'_>) -> Vec<Finding>; 15] = [
    data::local_data_left_behind,
    data::sticky_units_moved,
    data::only_copies_on_drained_machines,
    data::data_on_forgotten_machines,
    data::backups_on_leaving_machines,
    data::sizes_without_room,
    neighbors::shared_resources,
    neighbors::stopped_or_started_units,
    neighbors::threatened_units,
    neighbors::excluded_units,
    neighbors::claimed_volumes,
    neighbors::touched_volumes,
    removals::lost_domains,
    removals::lost_dependencies,
    replacements::circles,
];

/// What the records show about a change.
#[derive(Debug)]
pub struct Judgment {
    /// What all guards find.
    pub findings: Vec<Finding>,
    /// The volumes that the change closes. Only their machines know which processes that affects.
    pub closed_volumes: Vec<ClosedVolume>,
}

/// Judges a change. The simulator must have [noted](Simulator::note) how `cluster` has changed since
/// the previous call.
pub fn judge(
    simulator: &mut Simulator,
    cluster: &Cluster,
    change: &Change,
    context: &PlanContext,
) -> Judgment {
    let effects = Effects::of(simulator, cluster, change, context);
    Judgment {
        findings: GUARDS.iter().flat_map(|guard| guard(&effects)).collect(),
        closed_volumes: closed_volumes::find(&effects),
    }
}

/// The file of a unit.
fn file<'a>(cluster: &'a Cluster, unit: &UnitName) -> Option<&'a UnitFile> {
    Some(&cluster.files.get(&cluster.units.get(unit)?.hash)?.file)
}
