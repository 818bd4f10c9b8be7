//! The health of the cluster's store: which machines may fail, and what to do in an outage.

use api_types::v2::{ClusterStatus, Member, Severity, StoreRole};
use diagnosis::status::{
    exceptions, faults, tolerated_failures, units_that_need_their_machine, verdict,
};
use maud::{Markup, Render, html};

use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::widgets::{Health, count, table};

/// How many limits and unchecked subjects the overview names.
const MAX_NOTES: usize = 5;

/// Says whether the cluster can lose another machine.
pub(crate) fn tolerance(status: Option<&ClusterStatus>, machines: &MachineIndex) -> Markup {
    let Some(status) = status else {
        return html! { p { "These machines have no certificates of a cluster, so their fault tolerance is unknown." } };
    };
    let (waiting, emptied) = units_that_need_their_machine(status);
    html! {
        @match tolerated_failures(status) {
            Some(0) => p { (Health::Warning.badge("no machine may fail")) },
            Some(spare) if waiting.len() + emptied.len() > 0 => p { (Health::Warning.badge(&format!("{} may fail, but not all data would follow", count(spare, "machine")))) },
            Some(spare) if !exceptions(status).is_empty() => p { (Health::Warning.badge(&format!("{} may fail, but not all units may recover", count(spare, "machine")))) },
            Some(spare) => p { (Health::Good.badge(&format!("{} may fail", count(spare, "machine")))) },
            None => {},
        }
        p.muted { (verdict(status, |id| machines.name(id).to_owned())) }
        @for note in status.diagnosis.iter().filter(|problem| !problem.is_fault()).take(MAX_NOTES) {
            p.muted {
                @if note.severity == Severity::Risk { (Health::Warning.badge("risk")) " " }
                (machines.reason(&note.message))
            }
        }
    }
}

/// The view that replaces all others while the store does not answer.
pub(crate) fn outage(status: Option<&ClusterStatus>) -> Page {
    let title = "The cluster's store does not answer";
    let body = html! {
        h1.verdict.bad { (title) }
        section {
            @match status.filter(|status| !status.writable || !status.problems.is_empty()) {
                Some(status) => (voters(status)),
                None => p { "Running units continue, apart from addresses and fenced units. If this lasts, see " code.command { "journalctl -u fleet" } " on a machine." },
            }
        }
    };
    Page::new(Section::Overview, title, body)
}

fn voters(status: &ClusterStatus) -> Markup {
    let machines = MachineIndex::new(
        status.members.iter().map(Member::summary).collect(),
        Vec::new(),
    );
    let voters = status
        .members
        .iter()
        .filter(|member| member.store_role == Some(StoreRole::Voter));
    let rows = voters.map(|member| {
        let state = match member.online {
            Some(true) => Health::Good.badge("online"),
            Some(false) => Health::Bad.badge(if member.behind { "behind" } else { "no answer" }),
            None => Health::Idle.badge("unknown"),
        };
        [
            machines.name(&member.machine_id).render(),
            state,
            member.address.render(),
        ]
    });
    html! {
        p { (verdict(status, |id| machines.name(id).to_owned())) }
        @for problem in faults(status, |id| machines.name(id).to_owned()) {
            p { (Health::Bad.badge("member")) " " (machines.reason(&problem.message)) }
        }
        p.muted { "Run these commands on " (machines.name(&status.machine_id)) ", which serves this page." }
        (table(["Voter", "State", "Address"], rows, ""))
    }
}
