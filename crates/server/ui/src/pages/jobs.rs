//! `/jobs`: the last run of each job, failures first.

use std::collections::HashSet;

use api_types::v2::{Timer, UnitRun};
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, Render, html};
use model::DesiredState;
use model::run::RunResult;
use model::text::duration;

use crate::error::Result;
use crate::links::unit_link;
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::widgets::{Health, excerpt, table, time};
use crate::{Visit, paging, unit_row};

const PAGE_SIZE: usize = 100;

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(parameters): Query<paging::Parameters>,
) -> Result<Page> {
    let (mut latest, machines) =
        tokio::try_join!(visit.client.runs(&[], 1), MachineIndex::read(&visit.client))?;
    latest.sort_by_key(|it| !it.run.result.is_failure());
    let (shown, pages) = paging::page(&latest, PAGE_SIZE, parameters.page, "/jobs");
    let units = visit.client.unit_statuses().await?;
    let has_run: HashSet<&str> = latest.iter().map(|it| it.unit.as_str()).collect();
    let new = units.iter().filter(|unit| {
        unit.job && unit.desired_state != DesiredState::Inactive && !has_run.contains(&*unit.name)
    });
    let new = unit_row::rows(new, visit.now);
    // the runs are worth a page even without the timers
    let timers = visit.client.timers(&[]).await.unwrap_or_default().timers;
    let body = html! {
        div.title { h1 { "Jobs" } p.muted { "The last run of each job" } }
        section { (runs(shown, &machines)) (pages) }
        (next_runs(&timers, &machines))
        @if !new.is_empty() {
            section {
                h2 { "No run yet" }
                (unit_row::table(&new[..new.len().min(PAGE_SIZE)], &machines, visit.now, ""))
                (paging::more(new.len(), PAGE_SIZE, None))
            }
        }
    };
    Ok(Page::new(Section::Jobs, "Jobs", body))
}

/// Shows when timers elapse next; nothing if there are none.
pub(crate) fn next_runs(timers: &[Timer], machines: &MachineIndex) -> Markup {
    let rows = timers.iter().take(PAGE_SIZE);
    let rows = rows.map(|timer| {
        [
            unit_link(&timer.unit),
            time(timer.next),
            machines.link(&timer.machine_id),
        ]
    });
    html! {
        @if !timers.is_empty() {
            section #timers {
                h2 { "Next runs" }
                (table(["Timer", "Time", "Machine"], rows, ""))
                (paging::more(timers.len(), PAGE_SIZE, None))
            }
        }
    }
}

/// Shows what `fleetctl runs` prints.
pub(crate) fn runs(runs: &[UnitRun], machines: &MachineIndex) -> Markup {
    let rows = runs.iter().map(
        |UnitRun {
             unit,
             machine_id,
             run,
         }| {
            let health = match run.result {
                RunResult::Failed | RunResult::Lost => Health::Bad,
                RunResult::Running => Health::Busy,
                RunResult::Succeeded => Health::Good,
                RunResult::Skipped => Health::Idle,
            };
            let duration = run.duration().map(duration).unwrap_or_default();
            [
                unit_link(unit),
                health.badge(run.result.as_str()),
                time(run.started),
                machines.link(machine_id),
                duration.render(),
                excerpt(&run.message()),
            ]
        },
    );
    let empty = "No runs. They are recorded for services with Type=oneshot or a timer.";
    table(
        [
            "Unit", "Result", "Started", "Machine", "Duration", "Message",
        ],
        rows,
        empty,
    )
}
