//! Gives this machine's Caddy the sites that it accepts, and reports the outcome.
//!
//! A *site* is a host name. Its *directives* are lines of a Caddyfile, which Caddy *adapts* to
//! JSON. A *part* is the certificate or the directives of one site. A part that Caddy refuses is
//! left out, so that the other sites keep working.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::WebUi;
use dns::NameFiles;
use front_plan::caddy::{Edition, Part, configuration};
use front_plan::{Front, Key, Report, Sites};
use members::Vault;
use model::MachineId;
use model::condition::{Condition, Subject};
use os::pace::Pace;
use records::OwnConditions;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::caddy::Program;
use crate::{INTERVAL, PATIENCE, caddy, guard};

/// How long Caddy rests after new sites. The changes in that time share one reload.
const PACE: Pace = Pace {
    factor: 2,
    shortest: Duration::ZERO,
    longest: Duration::from_secs(2),
};

/// What the [router](crate::router) asks of the server. The router sends it again in each of its
/// rounds, which drives all retries here.
#[derive(Clone, Default)]
pub(crate) struct Duty {
    pub(crate) task: Task,
    /// The current records. `None` while they are out of reach, so that no report can be written.
    pub(crate) records: Option<Arc<Front>>,
}

#[derive(Clone, Default)]
pub(crate) enum Task {
    /// Caddy is not started. If it runs, [`guard`] stops it when the routes expire.
    #[default]
    Wait,
    Serve(Arc<Sites>),
    Uninstall,
}

#[derive(Default)]
struct Server {
    /// The outcome of the latest attempt. An empty `problem` means success.
    report: Report,
    /// When Caddy was last given the sites, whether or not that worked.
    checked: Option<Instant>,
    /// The version and the machines of the sites on the disk.
    saved: (String, BTreeSet<MachineId>),
    program: Option<Program>,
    /// Which fields of a configuration the installed Caddy knows.
    edition: Option<Edition>,
    /// What this program has made of directives, by their text.
    adapted: BTreeMap<String, Value>,
}

pub(crate) async fn run(
    machine: &MachineId,
    vault: &Vault,
    conditions: &OwnConditions,
    names: Option<&NameFiles>,
    web_ui: Option<&WebUi>,
    mut duty: watch::Receiver<Duty>,
) {
    let mut server = Server::default();
    if caddy::saved_sites().is_some() {
        server.examine_program().await;
    }
    while duty.changed().await.is_ok() {
        let Duty { task, records } = duty.borrow_and_update().clone();
        let mut rest = Duration::ZERO;
        let report = match task {
            Task::Wait => continue,
            Task::Serve(sites) => {
                server.save(&sites).await;
                let started = Instant::now();
                let is_reload = sites.version != server.report.version && caddy::is_running();
                server.reconcile(&sites, names).await;
                if is_reload {
                    rest = PACE.pause_after(started.elapsed());
                }
                server.report.without_web_ui = sites.without_web_ui(web_ui);
                let serves = server.report.problem.is_empty();
                let ports = if serves {
                    sites.public_ports()
                } else {
                    Vec::new()
                };
                announce_ports(conditions, &ports);
                Some(&server.report)
            }
            Task::Uninstall => {
                server = Server::default();
                announce_ports(conditions, &[]);
                caddy::uninstall().await;
                None
            }
        };
        if records.is_some_and(|front| front.records.reports.get(machine.as_str()) != report) {
            // ignore a failure: the next round writes the report again
            let name = Key::Report(machine.as_str()).name();
            _ = timeout(
                PATIENCE,
                vault.update(&name, |stored| *stored = report.cloned()),
            )
            .await;
        }
        if !rest.is_zero() {
            sleep(rest).await;
        }
    }
}

/// Tells the leader which ports the other machines should try.
fn announce_ports(conditions: &OwnConditions, ports: &[u16]) {
    let is_former =
        |subject: &&Subject| matches!(subject, Subject::FrontPort(port) if !ports.contains(port));
    for former in conditions.read(|all| Vec::from_iter(all.keys().filter(is_former).cloned())) {
        conditions.remove(&former);
    }
    for port in ports {
        conditions.set(Subject::FrontPort(*port), Condition::passed());
    }
}

impl Server {
    /// Finds Caddy's edition while the machine joins, so that the front opens sooner after a boot.
    async fn examine_program(&mut self) {
        if let Ok(program) = Program::find() {
            self.edition = program.edition().await.ok();
            self.program = Some(program);
        }
    }

    async fn save(&mut self, sites: &Sites) {
        let next = (sites.version.clone(), sites.machines.clone());
        if next != self.saved {
            match caddy::save_sites(sites).await {
                Ok(()) => self.saved = next,
                Err(error) => tracing::warn!(%error, "cannot save the sites of the front"),
            }
        }
    }

    /// Whether Caddy should get the same sites again.
    fn is_retry_due(&self) -> bool {
        let has_interval_passed = self.checked.is_none_or(|time| time.elapsed() >= INTERVAL);
        let has_failed = !self.report.problem.is_empty();
        if has_failed {
            return has_interval_passed;
        }
        if !caddy::is_running() {
            return true;
        }
        // retry refused directives from time to time, because a file that they name may appear
        has_interval_passed && !self.report.refused.is_empty()
    }

    /// Gives Caddy the sites if they or the program have changed, or if a retry is due.
    async fn reconcile(&mut self, sites: &Sites, names: Option<&NameFiles>) {
        let program = Program::find().ok();
        let is_retry_due = self.is_retry_due();
        if program != self.program {
            (self.program, self.edition) = (program, None);
            self.adapted.clear();
        } else if sites.version == self.report.version && !is_retry_due {
            return;
        }
        let mut outcome = self.serve(sites, names).await;
        // try once more: a reload of systemd, as for the unit of a new domain, can break a
        // transient service
        let is_first_failure = outcome.is_err() && self.report.problem.is_empty();
        if is_first_failure {
            outcome = self.serve(sites, names).await;
        }
        let problem = outcome
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();
        if !problem.is_empty() && problem != self.report.problem {
            tracing::error!(problem, "cannot serve the domains");
        }
        self.report.version.clone_from(&sites.version);
        self.report.problem = problem;
        self.checked = Some(Instant::now());
    }

    async fn serve(&mut self, sites: &Sites, names: Option<&NameFiles>) -> io::Result<()> {
        let names = names.ok_or_else(|| {
            io::Error::other(
                "the front needs the cluster's DNS names; remove dns=false from fleet.conf",
            )
        })?;
        let program = Program::find()?;
        let edition = match self.edition {
            Some(known) => known,
            None => *self.edition.insert(program.edition().await?),
        };
        self.report.refused.clear();
        let parts = self.parts(sites).await?;
        let accepted = self.accepted(sites, &parts, edition).await?;
        guard::start(names).await?;
        program
            .serve(
                &configuration(sites, &accepted, edition),
                sites.settings.ports(),
            )
            .await
    }

    /// Returns the parts with their host names, except directives that Caddy cannot adapt.
    async fn parts<'a>(&mut self, sites: &'a Sites) -> io::Result<Vec<(&'a str, Part)>> {
        let (mut parts, mut adapted) = (Vec::new(), BTreeMap::new());
        for (host, site) in &sites.hosts {
            if site.certificate.is_some() {
                parts.push((host.as_str(), Part::Certificate));
            }
            if site.directives.is_empty() {
                continue;
            }
            let handler = match self.adapted.get(&site.directives) {
                Some(known) => Ok(known.clone()),
                None => caddy::adapt(&site.directives).await?,
            };
            match handler {
                Ok(handler) => {
                    adapted.insert(site.directives.clone(), handler.clone());
                    parts.push((host, Part::Directives(handler)));
                }
                Err(error) => self.refuse(host, &error),
            }
        }
        self.adapted = adapted;
        Ok(parts)
    }

    /// Returns the parts that Caddy accepts. Caddy takes a configuration whole or not at all, so
    /// the refused parts are found by bisection.
    async fn accepted<'a>(
        &mut self,
        sites: &Sites,
        parts: &[(&'a str, Part)],
        edition: Edition,
    ) -> io::Result<Vec<(&'a str, Part)>> {
        let (mut accepted, mut untried) = (Vec::new(), vec![parts]);
        while let Some(batch) = untried.pop().filter(|batch| !batch.is_empty()) {
            let candidate = [&accepted, batch].concat();
            // `?` ends the search if Caddy cannot be run at all
            let verdict = caddy::validate(&configuration(sites, &candidate, edition)).await?;
            match (verdict, batch) {
                (Ok(()), _) => accepted = candidate,
                (Err(error), [(host, _)]) => {
                    // check without the site too: it is not to blame if Caddy refuses everything
                    caddy::validate(&configuration(sites, &accepted, edition))
                        .await?
                        .map_err(io::Error::other)?;
                    self.refuse(host, &error);
                }
                // split the batch; `rev` makes `pop` return its first half first
                (Err(_), _) => untried.extend(batch.chunks(batch.len().div_ceil(2)).rev()),
            }
        }
        Ok(accepted)
    }

    fn refuse(&mut self, host: &str, error: &str) {
        tracing::error!(
            host,
            error,
            "Caddy refuses the directives or the certificate of a site"
        );
        self.report.refused.insert(host.to_owned());
    }
}
