//! What the machines check, and which problems follow from their results.
//!
//! The leader lists the checks, the crate `machine-checks` carries them out on each machine, and [`problems`]
//! judges the resulting [conditions](model::condition). A missing result is never good news.
//!
//! | file | question |
//! |---|---|
//! | `lists` | Which machine checks what? |
//! | `probes` | Which ports are tried, and from where? |
//! | `machines` | Do the store and Flotilla's own services work on each machine? |
//! | `units` | Has each unit what it needs, and does it answer? |
//! | `sites` | Do visitors reach each front, and does each domain work, on several machines? |
//! | `dependencies` | Does a unit lack one that it starts after? |
//! | `backends` | Does the front reach an instance? Updates depend on that. |
//! | `open_ports` | Does a unit listen in public without having said so? |
//! | `spread` | Are all instances of a service on one machine? |
//! | `lost_writes` | Has a failover lost writes, or a unit left them behind? |
//! | `failover` | Would each unit work again after the failure of its machine? |
//! | `volumes` | What would that failure leave of each volume? |
//! | [`status`] | Is the cluster writable, and which machines may fail? |
//! | [`overview`] | Which jobs, services and deployments need attention? |
//! | [`alarms`] | Which of all that is worth a message? |

pub mod alarms;
mod backends;
mod dependencies;
mod failover;
mod lists;
mod lost_writes;
mod machines;
mod open_ports;
pub mod overview;
mod probes;
#[cfg(test)]
mod protection_tests;
mod sites;
mod spread;
pub mod status;
#[cfg(test)]
mod tests;
mod units;
mod volumes;

use std::time::Duration;

use api_types::v2::Problem;
use model::text::names;
use model::{Cluster, MachineId};
use scheduler::Explainer;
use unitfile::UnitName;

pub use backends::{Backends, Reach};
pub use failover::problems_after_moves;
pub use lists::{machine_checks, needs_of, shared_checks};
pub use units::silent_backends;
pub use volumes::volumes;

use crate::probes::Probes;

/// Returns the problems that the records and the conditions show for the machines and the selected units,
/// the faults first.
///
/// `failures` is the number of machines whose simultaneous failure the units should survive, and `now`
/// the time since the Unix epoch.
pub fn problems(
    cluster: &Cluster,
    explainer: &mut Explainer,
    is_selected: &dyn Fn(&UnitName) -> bool,
    failures: usize,
    now: Duration,
) -> Vec<Problem> {
    let probes = Probes::around(cluster, is_selected);
    let mut problems = machines::problems(cluster);
    problems.extend(units::unmet_needs(cluster, is_selected));
    problems.extend(lost_writes::of_failovers(cluster));
    problems.extend(lost_writes::left_behind(cluster));
    problems.extend(volumes::outside_links(cluster));
    problems.extend(open_ports::problems(cluster));
    problems.extend(units::down_units(cluster));
    problems.extend(dependencies::stopped(cluster));
    problems.extend(units::slow_starts(cluster, now));
    problems.extend(
        probes
            .endpoints()
            .iter()
            .filter_map(|probe| units::judge_endpoint(cluster, probe, now)),
    );
    problems.extend(sites::problems(cluster, &probes, now));
    if failures > 0 && cluster.machines.len() > 1 {
        problems.extend(failover::missing_engines(cluster, failures));
        problems.extend(failover::stranded_units(
            cluster,
            explainer,
            is_selected,
            failures,
        ));
        problems.extend(failover::blocked_ports(cluster, &probes.paths()));
        problems.extend(spread::of_templates(cluster, &probes));
    }
    let is_named = |unit: &String| unit.parse().is_ok_and(|unit| is_selected(&unit));
    problems.retain(|problem| problem.units.is_empty() || problem.units.iter().any(is_named));
    problems.sort();
    problems.dedup();
    problems
}

/// Names a machine in a message, as in `machine 1f8dd964`. Clients look for this form, and replace
/// the ID by the machine's name.
fn machine(id: &MachineId) -> String {
    format!("machine {}", id.short())
}

fn listed(items: impl IntoIterator<Item: ToString>) -> String {
    let texts = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    names(&Vec::from_iter(texts.iter().map(String::as_str)))
}
