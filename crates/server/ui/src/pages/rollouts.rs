//! The rollout of a service in one paragraph, for the overview and the view of a unit.

use api_types::v2::{Rollout, RolloutUnit};
use maud::{Markup, html};
use model::{Phase, Progress, Verb, format_time_span};

use crate::links::unit_link;
use crate::machine_index::MachineIndex;
use crate::unit_row::is_template;
use crate::widgets::{Health, ago, excerpt, version};

pub(crate) fn is_active(rollout: &Rollout) -> bool {
    !rollout.has_ended()
}

/// The units of a rollout without the template, which does not run.
fn targets(rollout: &Rollout) -> Vec<&RolloutUnit> {
    rollout
        .units
        .iter()
        .filter(|unit| !is_template(&unit.name))
        .collect()
}

/// Says who has started a rollout, how far it is, and why it has failed.
pub(crate) fn summary(rollout: &Rollout, machines: &MachineIndex, now: u64) -> Markup {
    let verb = rollout.verb.known();
    let badge = match (rollout.state.known(), verb) {
        (Some(Phase::Succeeded), Some(verb)) => Health::Good.badge(verb.participle()),
        (Some(Phase::Failed), Some(verb)) => Health::Warning.badge(&format!("{verb} failed")),
        (_, Some(verb)) => Health::Busy.badge(&format!("{verb}ing")),
        (Some(Phase::Succeeded), None) => Health::Good.badge("rolled out"),
        (Some(Phase::Failed), None) => Health::Warning.badge("rolled back"),
        (Some(Phase::Restoring), None) => Health::Warning.badge("rolling back"),
        _ if rollout.paused => Health::Warning.badge("paused"),
        _ => Health::Busy.badge("rolling out"),
    };
    let targets = targets(rollout);
    let updated = targets
        .iter()
        .filter(|unit| unit.state == Progress::Done)
        .count();
    html! {
        (badge) " " b { (unit_link(&rollout.service)) }
        @if let Some(unit) = targets.first().filter(|_| verb.is_none()) { " version " (version(&unit.to)) }
        @if !rollout.author.is_empty() { " by " (rollout.author) }
        " " (ago(rollout.time, now))
        @if let Some(failure) = &rollout.failure {
            p.reason {
                (unit_link(&failure.unit))
                @if !failure.machine_id.is_empty() { " on " (machines.link(&failure.machine_id)) }
                ": " (excerpt(&machines.reason(&failure.reason)))
            }
        } @else if is_active(rollout) {
            progress max=(targets.len()) value=(updated) aria-label="Updated units" {}
            p.reason {
                (updated) " of " (targets.len()) " " (verb.map_or("updated", Verb::participle))
                @if rollout.paused { "; the others wait until the deployment is promoted" }
                @else { "; each must run for " (format_time_span(rollout.settle_seconds)) }
            }
        }
    }
}
