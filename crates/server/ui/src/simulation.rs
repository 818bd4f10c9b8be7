//! What the scheduler would do, as `fleetctl what-if` reports it.

use std::collections::BTreeSet;

use api_types::v2::Simulation;
use maud::{Markup, html};
use model::text::unit_count;

use crate::links::unit_link;
use crate::machine_index::MachineIndex;
use crate::paging::more;
use crate::widgets::{excerpt, table};

/// Units that each list names.
const LISTED: usize = 50;

/// Lists the units that would not run or not move, then those that would get a machine.
pub(crate) fn outcome(simulation: &Simulation, machines: &MachineIndex) -> Markup {
    let pending = simulation
        .pending
        .iter()
        .filter(|(unit, _)| !simulation.already_pending.contains(unit));
    let retained = simulation.retained.iter().map(|it| (&it.unit, &it.reason));
    // the simulation also has the move that follows when the lost machine is given up
    let kept = BTreeSet::from_iter(simulation.retained.iter().map(|it| &it.unit));
    let moves: Vec<_> = simulation
        .moves
        .iter()
        .filter(|it| !it.to.is_empty() && !kept.contains(&it.unit))
        .collect();
    let rows = moves.iter().take(LISTED).map(|moved| {
        let from = html! { @if !moved.from.is_empty() { (machines.link(&moved.from)) " → " } };
        [
            unit_link(&moved.unit),
            html! { (from) (machines.link(&moved.to)) },
        ]
    });
    html! {
        @if !simulation.outage.is_empty() { p.notice.bad { (simulation.outage) } }
        @for problem in simulation.problems.iter().take(LISTED) { p.notice.bad { (machines.reason(&problem.message)) } }
        @if !simulation.data_at_risk.is_empty() {
            h2.verdict.warning { "Data at risk" }
            ul.list { @for line in simulation.data_at_risk.iter().take(LISTED) { li { (machines.reason(line)) } } }
            (more(simulation.data_at_risk.len(), LISTED, None))
        }
        (reasons("No machine could run", pending))
        (reasons("The lost machine would keep", retained))
        (reasons("The drain could not move", simulation.drain_blocked.iter()))
        @if !moves.is_empty() { h2 { "The leader would place " (unit_count(moves.len())) } }
        (table(["Unit", "Machine"], rows, "No unit would move."))
        (more(moves.len(), LISTED, None))
    }
}

/// Lists units with a reason each, below a heading that ends in their number. Nothing if there are none.
pub(crate) fn reasons<'a>(
    heading: &str,
    units: impl Iterator<Item = (&'a String, &'a String)>,
) -> Markup {
    let units: Vec<_> = units.collect();
    let rows = units
        .iter()
        .take(LISTED)
        .map(|(unit, reason)| [unit_link(unit), excerpt(reason)]);
    html! {
        @if !units.is_empty() {
            h2.verdict.warning { (heading) " " (unit_count(units.len())) }
            (table(["Unit", "Reason"], rows, ""))
            (more(units.len(), LISTED, None))
        }
    }
}
