//! `/`: is anything wrong, what is moving, what has changed lately, and may another machine fail?

use std::collections::HashSet;

use api_types::v1;
use api_types::v2::{
    ClusterStatus, Deployment, Load, Orphan, ProblemKind, Rollout, Severity, UnitRun, UnitStatus,
};
use axum::Extension;
use diagnosis::overview::{failed_deployments, failed_rollouts, failed_runs};
use maud::{Markup, html};
use model::text::{names, unit_count};

use super::machines::{self, Tile};
use super::{events, rollouts, sets, store};
use crate::error::Result;
use crate::links::{set_link, unit_link};
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::paging::more;
use crate::unit_row::{self, UnitRow};
use crate::widgets::{Health, ago, command, count, excerpt};
use crate::{Visit, min_ready};

/// Entries of one kind that a list shows.
const LISTED: usize = 6;
/// Machines that the map shows, those with problems first.
const MAPPED: usize = 12;

/// Entries of a list. Only the first ones of each kind are rendered.
#[derive(Default)]
struct Findings {
    count: usize,
    groups: Vec<Markup>,
}

impl Findings {
    /// Adds entries of one kind. `address` is the view that has all of them.
    fn add<T>(
        &mut self,
        items: impl Iterator<Item = T>,
        address: Option<&str>,
        render: impl Fn(&T) -> Markup,
    ) {
        let items: Vec<T> = items.collect();
        self.count += items.len();
        self.groups.push(html! {
            @for item in items.iter().take(LISTED) { li { (render(item)) } }
            @if items.len() > LISTED { li { (more(items.len(), LISTED, address)) } }
        });
    }

    fn list(&self, empty: &str) -> Markup {
        html! {
            @if self.count == 0 { p.muted { (empty) } } @else { ul.list { @for group in &self.groups { (group) } } }
        }
    }
}

/// The state of the whole cluster.
struct Overview<'a> {
    statuses: &'a [UnitStatus],
    units: &'a [UnitRow<'a>],
    machines: &'a MachineIndex,
    rollouts: &'a [Rollout],
    /// The latest one of each set.
    deployments: &'a [Deployment],
    /// The last run of each job.
    runs: &'a [UnitRun],
    now: u64,
}

pub(crate) async fn get(Extension(visit): Extension<Visit>) -> Result<Page> {
    let Visit { client, now, .. } = &visit;
    let latest = [("lines", LISTED.to_string())];
    let (statuses, machines, rollouts, events) = tokio::try_join!(
        client.unit_statuses(),
        MachineIndex::read(client),
        client.rollouts(None),
        client.events(&latest),
    )?;
    let (orphans, duplicates) = tokio::try_join!(client.orphans(), client.duplicate_machines())?;
    let (runs, load) = tokio::try_join!(client.runs(&[], 1), client.load_summary())?;
    // a cluster without certificates has no status
    let status = client.recent_diagnosis().await.ok();
    let sets = client.sets().await.unwrap_or_default();
    let deployments = Vec::from_iter(sets.into_iter().filter_map(|set| set.deployment));
    let units = unit_row::rows(&statuses, *now);
    let overview = Overview {
        statuses: &statuses,
        units: &units,
        machines: &machines,
        rollouts: &rollouts,
        deployments: &deployments,
        runs: &runs,
        now: *now,
    };
    let mut problems = overview.problems();
    problems.add(
        min_ready::notices(&statuses, machines.offline()).into_iter(),
        None,
        Markup::clone,
    );
    add_cluster_problems(&mut problems, status.as_ref(), &machines, &orphans);
    add_duplicates(&mut problems, &duplicates, &machines);
    add_shortages(&mut problems, &load, &machines);
    let (health, title) = match problems.count {
        0 => (Health::Good, "No problems".to_owned()),
        number => (Health::Bad, count(number, "problem")),
    };
    let tiles = machines::tiles(&machines, &units);
    let body = html! {
        div.title { h1.verdict.(health.class()) { (title) } p.muted { (overview.totals()) } }
        @if problems.count > 0 { section #problems aria-label="Problems" { (problems.list("")) } }
        @if statuses.is_empty() {
            section { p { "The cluster has no units yet. Start a directory of unit files with " (command("apply", &["DIR"])) "." } }
        }
        div.columns.overview {
            div {
                section #progress { h2 { "In progress" } (overview.progress(&tiles).list("No unit is starting, stopping or moving.")) }
                section #tolerance { h2 { "Fault tolerance" } (store::tolerance(status.as_ref(), &machines)) }
            }
            section #events {
                div.heading { h2 { "Latest changes" } a href="/events" { "All events" } }
                (events::list(&events, &machines))
            }
        }
        div.heading { h2 { "Machines" } a href="/machines" { "All machines" } }
        (machines::map(&tiles[..tiles.len().min(MAPPED)], &load))
        (more(tiles.len(), MAPPED, Some("/machines")))
    };
    Ok(Page::new(Section::Overview, title, body))
}

impl Overview<'_> {
    fn totals(&self) -> String {
        let running = self.units.iter().filter(|unit| unit.health == Health::Good);
        let online = self.machines.iter().filter(|machine| machine.summary.live);
        let machines = count(self.machines.iter().len(), "machine");
        format!(
            "{} running, {} of {machines} online",
            unit_count(running.count()),
            online.count()
        )
    }

    fn problems(&self) -> Findings {
        let mut problems = Findings::default();
        let lost = self.machines.iter().filter(|machine| !machine.summary.live);
        problems.add(lost, Some("/machines"), |machine| {
            html! { (machine.badge()) " " b { (machine.link()) } " " (machines::absence(machine, self.now)) }
        });
        let live = self.machines.iter().filter(|machine| machine.summary.live);
        let unstable = live.filter(|machine| machine.summary.unstable.is_some());
        problems.add(unstable, Some("/machines"), |machine| {
            html! { (machine.badge()) " " b { (machine.link()) } (machines::instability(machine)) }
        });
        let units = self.units.iter().filter(|unit| unit.health.is_problem());
        problems.add(units, Some("/units?state=problem"), |unit| self.unit(unit));
        // a job that is idle again is not among those units, but its last run may have failed
        let idle = self
            .units
            .iter()
            .filter(|unit| unit.health == Health::Idle && !unit.is_global);
        let idle: HashSet<&str> = idle.map(|unit| unit.name).collect();
        let runs = failed_runs(self.statuses, self.runs).into_iter();
        let runs = runs.filter(|last| idle.contains(&*last.unit));
        problems.add(runs, Some("/jobs"), |UnitRun { unit, run, .. }| {
            html! {
                (Health::Bad.badge(&format!("run {}", run.result.as_str()))) " " b { (unit_link(unit)) }
                " " (ago(run.started / 1000, self.now))
                p.reason { (excerpt(&run.message())) }
            }
        });
        let failed = failed_rollouts(self.rollouts, self.now);
        problems.add(failed, Some("/operations"), |rollout| {
            rollouts::summary(rollout, self.machines, self.now)
        });
        let failed = failed_deployments(self.deployments, self.rollouts, self.now);
        problems.add(failed, Some("/sets"), |it| self.deployment(it));
        problems
    }

    fn deployment(&self, deployment: &Deployment) -> Markup {
        html! { b { (set_link(&deployment.set)) } " " (sets::summary(deployment, self.now)) }
    }

    fn progress(&self, tiles: &[Tile<'_>]) -> Findings {
        let mut progress = Findings::default();
        let deployments = self.deployments.iter().filter(|it| !it.has_ended());
        progress.add(deployments, Some("/sets"), |it| self.deployment(it));
        let active = self.rollouts.iter().filter(|it| rollouts::is_active(it));
        progress.add(active, Some("/operations"), |rollout| {
            rollouts::summary(rollout, self.machines, self.now)
        });
        let draining = tiles.iter().filter(|tile| tile.units_to_drain() > 0);
        progress.add(draining, Some("/machines"), |tile| {
            html! { (Health::Busy.badge("draining")) " " b { (tile.machine.link()) } " " (unit_count(tile.units_to_drain())) " left" }
        });
        let units = self.units.iter().filter(|unit| unit.health == Health::Busy);
        progress.add(units, Some("/units?state=changing"), |unit| self.unit(unit));
        progress
    }

    fn unit(&self, unit: &UnitRow<'_>) -> Markup {
        // if a timer has started a job, only the job's run says why it has failed
        let mut runs = self.runs.iter().filter(|it| it.run.result.is_failure());
        let reason = match runs.find(|it| it.unit == unit.name && it.machine_id == unit.machine) {
            Some(last) if unit.reason.is_empty() => last.run.message(),
            _ => self.machines.reason(unit.reason),
        };
        html! {
            (unit.badge()) " " b { (unit_link(unit.name)) }
            @if !unit.machine.is_empty() { " on " (self.machines.link(unit.machine)) }
            " " (ago(unit.since, self.now))
            p.reason { (excerpt(&reason)) }
        }
    }
}

/// Adds the problems that belong to no unit and to no machine of the cluster.
fn add_cluster_problems(
    problems: &mut Findings,
    status: Option<&ClusterStatus>,
    machines: &MachineIndex,
    orphans: &[Orphan],
) {
    let name = |id: &str| machines.name(id).to_owned();
    let faults = status
        .iter()
        .flat_map(|status| diagnosis::status::faults(status, name));
    problems.add(faults, None, |fault| {
        html! { (Health::Bad.badge("cluster")) " " (machines.reason(&fault.message)) }
    });
    // a unit that fails its health check is listed already
    let risks = status.iter().flat_map(|status| &status.diagnosis);
    let risks =
        risks.filter(|it| it.severity == Severity::Risk && it.kind != ProblemKind::Endpoint);
    problems.add(risks, None, |risk| {
        html! { (Health::Warning.badge("risk")) " " (machines.reason(&risk.message)) }
    });
    let orphans: Vec<&str> = orphans.iter().map(|orphan| orphan.name.as_str()).collect();
    // all orphans together are one problem
    problems.add(orphans.iter().take(1), None, |_| {
        html! {
            (Health::Warning.badge("orphaned")) " " (names(&orphans))
            p.reason { "The cluster's store has lost running units. " (command("import --from-machines", &[])) " writes them back." }
        }
    });
}

/// Adds the disks that are nearly full, and the units at their memory limit.
fn add_shortages(problems: &mut Findings, load: &Load, machines: &MachineIndex) {
    problems.add(load.nearly_full_disks(), None, |(machine, disk)| {
        html! {
            (Health::Warning.badge("disk nearly full")) " " b { (machines.link(machine)) }
            p.reason { code { (disk.path) } " has " (disk.room_text()) "." }
        }
    });
    let units = load.units().filter(|(_, unit)| unit.is_at_memory_limit());
    problems.add(units, None, |(machine, unit)| {
        html! {
            (Health::Warning.badge("memory limit")) " " b { (unit_link(&unit.unit)) } " on " (machines.link(machine))
            p.reason { "It uses " (unit.memory_text()) ". At the limit, the kernel slows it down or kills it." }
        }
    });
}

/// Adds the machines that are kept out because they have the ID of another one.
fn add_duplicates(problems: &mut Findings, duplicates: &[v1::Machine], machines: &MachineIndex) {
    problems.add(duplicates.iter(), None, |machine| {
        html! {
            (Health::Bad.badge("duplicate")) " " (machine.primary_ip)
            p.reason { "Machine " (machines.link(&machine.id)) " has the same ID, " (machine.id) ". Give this one a new /etc/machine-id." }
        }
    });
}

#[cfg(test)]
mod tests {
    use api_types::v2::{Disk, MachineLoad, MemoryLimit, Space, UnitLoad};

    use super::*;

    #[test]
    fn a_nearly_full_disk_and_a_reached_limit_are_problems() {
        let disk = |path: &str, free_bytes| Disk {
            path: path.to_owned(),
            current: Space {
                used_bytes: 95,
                free_bytes,
            },
            ..Disk::default()
        };
        let unit = |name: &str, reached| UnitLoad {
            unit: name.to_owned(),
            memory_limit: Some(MemoryLimit { bytes: 9, reached }),
            ..UnitLoad::default()
        };
        let machine = MachineLoad {
            disks: vec![disk("/", 50), disk("/srv/<b>", 5)],
            units: vec![unit("db.service", true), unit("web.service", false)],
            ..MachineLoad::default()
        };
        let load = Load {
            machines: vec![machine],
            ..Load::default()
        };
        let mut problems = Findings::default();
        add_shortages(&mut problems, &load, &MachineIndex::new(vec![], vec![]));
        let list = problems.list("").0;
        assert_eq!(problems.count, 2, "{list}");
        assert!(list.contains("/srv/&lt;b&gt;") && list.contains("db.service"));
    }
}
