//! `/rollouts`: the latest update of each service, those in progress first.

use std::cmp::Reverse;
use std::collections::HashMap;

use api_types::v2::{Rollout, RolloutUnit};
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, html};
use model::rollout::{RolloutPhase, TargetState};
use model::{Verb, format_time_span};

use crate::Visit;
use crate::error::Result;
use crate::links::unit_link;
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::paging::{self, more};
use crate::unit_row::{is_template, natural_order};
use crate::widgets::{Health, ago, command, excerpt, table, version};

const PAGE_SIZE: usize = 20;
/// Targets that are listed for each rollout, those that are being updated first.
const LISTED: usize = 12;

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(parameters): Query<paging::Parameters>,
) -> Result<Page> {
    let (mut rollouts, machines) = tokio::try_join!(
        visit.client.rollouts(None),
        MachineIndex::read(&visit.client)
    )?;
    rollouts.sort_by_key(|rollout| Reverse((is_active(rollout), rollout.time)));
    let (shown, pages) = paging::page(&rollouts, PAGE_SIZE, parameters.page, "/rollouts");
    let units = visit.client.unit_summaries().await?;
    let hashes: HashMap<&str, &str> = units.iter().map(|it| (&*it.name, &*it.hash)).collect();
    let body = html! {
        h1 { "Rollouts" }
        @if shown.is_empty() {
            section { p.muted { "No rollouts. " (command("apply", &["DIR"])) " starts one when the file of a running unit has changed." } }
        }
        @for rollout in shown { section { (summary(rollout, &machines, visit.now)) (details(rollout, &hashes, &machines)) } }
        (pages)
    };
    Ok(Page::new(Section::Rollouts, "Rollouts", body))
}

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
        (Some(RolloutPhase::Succeeded), Some(verb)) => Health::Good.badge(verb.participle()),
        (Some(RolloutPhase::Failed), Some(verb)) => {
            Health::Warning.badge(&format!("{verb} failed"))
        }
        (_, Some(verb)) => Health::Busy.badge(&format!("{verb}ing")),
        (Some(RolloutPhase::Succeeded), None) => Health::Good.badge("rolled out"),
        (Some(RolloutPhase::Failed), None) => Health::Warning.badge("rolled back"),
        (Some(RolloutPhase::Restoring), None) => Health::Warning.badge("rolling back"),
        _ if rollout.paused => Health::Warning.badge("paused"),
        _ => Health::Busy.badge("rolling out"),
    };
    let targets = targets(rollout);
    let updated = targets
        .iter()
        .filter(|unit| health(unit) == Health::Good)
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

/// Lists the targets. `hashes` has the present version of each unit: one that is down is updated without a
/// rollout.
fn details(rollout: &Rollout, hashes: &HashMap<&str, &str>, machines: &MachineIndex) -> Markup {
    let mut targets = targets(rollout);
    targets.sort_by_key(|unit| (health(unit), natural_order(&unit.name)));
    let rows = targets.iter().take(LISTED).map(|unit| {
        let state = match (unit.state.known(), hashes.get(&*unit.name)) {
            (_, None) => Health::Idle.badge("destroyed"),
            (Some(TargetState::Waiting), _) if rollout.failure.is_some() => {
                Health::Idle.badge("untouched")
            }
            (Some(TargetState::Updated), Some(hash)) if !is_active(rollout) && *hash != unit.to => {
                html! { (Health::Idle.badge("replaced")) " with " (version(hash)) }
            }
            _ => badge(rollout, unit),
        };
        let versions = html! {
            @if unit.from != unit.to { (version(&unit.from)) " → " }
            (version(&unit.to))
        };
        [
            unit_link(&unit.name),
            state,
            machines.link(&unit.machine_id),
            versions,
        ]
    });
    html! { (table(["Unit", "State", "Machine", "Version"], rows, "")) (more(targets.len(), LISTED, None)) }
}

fn badge(rollout: &Rollout, unit: &RolloutUnit) -> Markup {
    let has_failed = rollout
        .failure
        .as_ref()
        .is_some_and(|it| it.unit == unit.name);
    match (unit.state.known(), rollout.verb.known()) {
        (Some(TargetState::Updating), Some(_)) if has_failed => Health::Warning.badge("failed"),
        (Some(TargetState::Updating), Some(verb)) if is_active(rollout) => {
            Health::Busy.badge(&format!("{verb}ing"))
        }
        (Some(TargetState::Updating | TargetState::Updated), Some(verb)) => {
            Health::Good.badge(verb.participle())
        }
        _ => health(unit).badge(&unit.state.to_string()),
    }
}

fn health(unit: &RolloutUnit) -> Health {
    match unit.state.known() {
        Some(TargetState::Pending | TargetState::Restored) => Health::Warning,
        Some(TargetState::Updating | TargetState::Restoring) => Health::Busy,
        Some(TargetState::Updated) => Health::Good,
        _ => Health::Idle,
    }
}
