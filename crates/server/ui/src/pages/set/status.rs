//! The answer of `fleetctl status` for an application.

use application::{Cause, State, Status};
use maud::{Markup, html};

use super::LISTED;
use crate::Visit;
use crate::actions::{self, Action};
use crate::links::{set_path, unit_link, unit_path};
use crate::machine_index::MachineIndex;
use crate::paging::more;
use crate::widgets::{Health, excerpt, fact, table};

pub(super) fn badge(state: State) -> Markup {
    health(state).badge(state.as_str())
}

fn health(state: State) -> Health {
    match state {
        State::Working => Health::Good,
        State::Changing => Health::Busy,
        State::Degraded => Health::Warning,
        State::Failing => Health::Bad,
        State::Stopped => Health::Idle,
    }
}

/// The causes, the visitors and the processes.
pub(super) fn section(status: &Status, machines: &MachineIndex, now: u64) -> Markup {
    let visitors = html! {
        @for domain in status.domains.iter().take(LISTED) {
            div { (domain.url) ": " (Status::describe_domain(domain, now)) }
        }
    };
    let processes = html! {
        @for process in status.processes.iter().take(LISTED) {
            div { a href=(unit_path(&process.service)) { (process.name) } ": " (process.describe(now)) }
        }
        (more(status.processes.len(), LISTED, None))
    };
    let others = html! {
        @for other in status.causes.iter().skip(1).take(LISTED) { div { (excerpt(&machines.reason(&other.message))) } }
    };
    let notes = html! { @for note in &status.notes { div.muted { (machines.reason(note)) } } };
    html! {
        section #status {
            div.heading { h2 { "Status" } a href={ (set_path(&status.set)) "/journal" } { "Journal" } }
            @if let Some(first) = status.causes.first() { (cause(first, status.state, machines)) }
            dl { (fact("Also", others)) (fact("Visitors", visitors)) (fact("Processes", processes)) (fact("Notes", notes)) }
        }
    }
}

fn cause(cause: &Cause, state: State, machines: &MachineIndex) -> Markup {
    html! {
        div #cause .notice.(health(state).class()) {
            b { (machines.reason(&cause.message)) }
            @if let Some(quote) = &cause.log { pre { (quote.process) ": " (excerpt(&quote.line)) } }
            p { (cause.remedy) }
        }
    }
}

/// The volumes with their latest backups; nothing if there are none.
pub(super) fn data(visit: &Visit, status: &Status, machines: &MachineIndex) -> Markup {
    let rows = status.volumes.iter().take(LISTED).map(|data| {
        [
            html! { code { (data.volume.name) } },
            html! { @for unit in &data.volume.units { (unit_link(unit)) " " } },
            machines.link(&data.volume.machine_id),
            html! { (data.describe(visit.now)) },
        ]
    });
    html! {
        @if !status.volumes.is_empty() {
            section #data {
                div.heading { h2 { "Data and backups" } (actions::buttons(visit, &set_path(&status.set), &[Action::Backup])) }
                (table(["Volume", "Unit", "Machine", "State"], rows, ""))
            }
        }
    }
}
