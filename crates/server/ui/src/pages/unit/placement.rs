//! Why a unit is on its machine, or on none.

use std::collections::BTreeMap;

use api_types::v2::MachineFit;
use maud::{Markup, html};
use model::format_time_span;

use crate::paging::more;
use crate::unit_row::natural_order;
use crate::unit_view::UnitView;
use crate::widgets::fact;

/// Groups of machines, and machines of each group, that are named.
const LISTED: usize = 6;

/// Options that fleetctl writes. The unit file below shows them.
const HASHES: [&str; 3] = ["CredentialVersion=", "FilesVersion=", "ImageVersion="];

/// Shows what `fleetctl why` prints.
pub(super) fn explain(unit: &UnitView) -> Markup {
    let explanation = &unit.explanation;
    let mut groups: BTreeMap<_, Vec<&MachineFit>> = BTreeMap::new();
    let mut fits = Vec::from_iter(&explanation.machines);
    fits.sort_by_cached_key(|fit| natural_order(unit.machines.name(&fit.machine_id)));
    for fit in fits {
        groups
            .entry((!fit.scheduled, fit.refusals.len(), fit.status()))
            .or_default()
            .push(fit);
    }
    let closest = explanation
        .machines
        .iter()
        .find(|fit| fit.machine_id == explanation.closest_machine_id);
    let mut options = Vec::from_iter(&explanation.requirements);
    options.retain(|line| !HASHES.iter().any(|it| line.starts_with(it)));
    html! {
        dl {
            (fact("[X-Fleet]", html! {
                @for line in &options { code { (line) } " " }
                @if options.is_empty() { "no options" }
            }))
            @if let Some(fit) = closest {
                (fact("Remedy", html! { (unit.machines.link(&fit.machine_id)) ": " (fit.remedy()) }))
            }
            (fact("Drain", &explanation.drain_blocked))
            @if let Some(wait) = &explanation.stop_wait {
                (fact("Stop", html! { "The " (wait.cause) " waits for " (wait.awaited) }))
            }
            @if let Some(claim) = &explanation.claim {
                (fact("Fence", html! {
                    (unit.machines.link(&claim.machine_id)) " may still run the unit, for at most " (format_time_span(claim.expiry_seconds))
                    @if !claim.fence_failure.is_empty() { "; fence_command has failed " (claim.fence_failure) }
                }))
            }
            (fact("Warning", &explanation.fence_problem))
            (fact("Machines", html! {
                @for ((_, _, status), group) in groups.iter().take(LISTED) {
                    div {
                        @for (index, fit) in group.iter().take(LISTED).enumerate() {
                            @if index > 0 { ", " }
                            (unit.machines.link(&fit.machine_id))
                        }
                        @if group.len() > LISTED { " and " (group.len() - LISTED) " more" }
                        ": " (status)
                    }
                }
                (more(groups.len(), LISTED, None))
            }))
        }
    }
}
