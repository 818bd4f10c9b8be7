//! `/operations`: all work that takes time, the work in progress first.

use api_types::v2::{Operation, OperationStep};
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, html};
use model::operation::{Action, Kind};
use model::{Phase, Progress};

use crate::actions::{self, buttons};
use crate::error::Result;
use crate::links::{set_link, unit_link};
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::paging::{self, more};
use crate::visit::Visit;
use crate::widgets::{Health, ago, excerpt, table};

const PAGE_SIZE: usize = 20;
/// Steps that are listed for each operation, those that need attention first.
const LISTED: usize = 12;

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(parameters): Query<paging::Parameters>,
) -> Result<Page> {
    let (mut all, machines) =
        tokio::try_join!(visit.client.operations(), MachineIndex::read(&visit.client))?;
    all.reverse();
    all.sort_by_key(Operation::has_ended);
    let (shown, pages) = paging::page(&all, PAGE_SIZE, parameters.page, "/operations");
    let body = html! {
        h1 { "Operations" }
        @if shown.is_empty() {
            section { p.muted { "No operations. Deployments, restarts, moves, drains, reboots and backups appear here." } }
        }
        @for operation in shown {
            section {
                (summary(operation, &machines, visit.now))
                (steps(operation, &machines))
                @if !operation.has_ended() && operation.number > 0 {
                    (buttons(&visit, &format!("/operations/{}", operation.number), &[actions::Action::Cancel]))
                }
            }
        }
        (pages)
    };
    Ok(Page::new(Section::Operations, "Operations", body))
}

fn summary(operation: &Operation, machines: &MachineIndex, now: u64) -> Markup {
    let health = match operation.state.known() {
        Some(Phase::Running) => Health::Busy,
        Some(Phase::Succeeded) => Health::Good,
        Some(Phase::Failed) => Health::Warning,
        _ => Health::Idle,
    };
    let subject = match operation.kind.known() {
        Some(Kind::Deploy) => set_link(&operation.subject),
        Some(Kind::Drain) => machines.link(&operation.subject),
        Some(Kind::Reboot | Kind::Rebalance) => html! {},
        _ => unit_link(&operation.subject),
    };
    let detail = operation.detail();
    html! {
        (health.badge(&operation.state.to_string())) " " b { (operation.kind.to_string()) " " (subject) }
        @if !operation.author.is_empty() { " by " (operation.author) }
        " " (ago(operation.time, now))
        p.reason {
            "Operation " (operation.name()) ", " (operation.progress()) " steps done"
            @if !detail.is_empty() { ": " (excerpt(&machines.reason(&detail))) }
        }
    }
}

fn steps(operation: &Operation, machines: &MachineIndex) -> Markup {
    let mut steps = Vec::from_iter(&operation.steps);
    if steps.len() > LISTED {
        steps.sort_by_key(|it| health(it));
    }
    let rows = steps.iter().take(LISTED).map(|step| {
        [
            html! { (step.action.to_string()) " " @if step.action != Action::Reboot { (unit_link(&step.unit)) } },
            health(step).badge(&step.progress.to_string()),
            machines.link(&step.machine_id),
            excerpt(&machines.reason(&step.reason)),
        ]
    });
    html! { (table(["Step", "Progress", "Machine", "Detail"], rows, "")) (more(steps.len(), LISTED, None)) }
}

fn health(step: &OperationStep) -> Health {
    match step.progress.known() {
        Some(Progress::InProgress) => Health::Busy,
        Some(Progress::Done) => Health::Good,
        None | Some(Progress::Waiting | Progress::Skipped) => Health::Idle,
        Some(_) => Health::Warning,
    }
}
