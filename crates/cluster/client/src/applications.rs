//! Gathers the answers from which the crate `application` resolves names and judges an application.

use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::time::Duration;

use api_types::v2::{Deployment, JournalRequest, Recheck};
use application::{Catalog, Facts, Lists, Status, Target};
use futures_util::future::join_all;
use model::Phase;
use model::program_output::last_error;
use tokio::time::timeout;
use unitfile::UnitName;

use crate::{Client, ClientError, JournalEntry, JournalItem};

/// How long a status waits for a list that the machines contribute to. One may have just failed.
const PATIENCE: Duration = Duration::from_secs(5);
/// How far back the errors of running programs are searched, in seconds.
const LOG_SECONDS: u64 = 60;
/// How many entries are read from each machine: enough for a few stack traces.
const LOG_LINES: u64 = 300;
/// How many services have their logs read. Each costs a journalctl on each of its machines.
const MAX_LOGS: usize = 6;
/// On how many machines the error of one service is searched.
const MAX_MACHINES: usize = 3;

/// How much a status asks of the machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// The verdict and its causes.
    Verdict,
    /// Also the errors in the logs.
    Logs,
}

impl Client {
    /// Lists the units and the sets.
    ///
    /// # Errors
    /// If a request fails.
    #[boxed::future]
    pub async fn catalog(&self) -> Result<Catalog, ClientError> {
        let (summaries, files, sets) = tokio::try_join!(
            self.unit_summaries().into_future(),
            self.unit_files(),
            self.brief_sets()
        )?;
        let sets = sets.into_iter().map(|set| set.name);
        Ok(Catalog::new(&summaries, &files, sets))
    }

    /// Reads what the status of any application needs. The machines first repeat their checks of the
    /// units of `recheck`. `now` is in seconds since the Unix epoch.
    ///
    /// # Errors
    /// If the states of the units or the front cannot be read. Other failures become notes.
    #[boxed::future]
    pub async fn lists(
        &self,
        catalog: Catalog,
        recheck: Option<&Target>,
        now: u64,
    ) -> Result<Lists, ClientError> {
        let all = self.namespace().or_all(&[]);
        if let Some(target) = recheck.filter(|target| !target.units.is_empty()) {
            let services = Vec::from_iter(target.services().iter().map(ToString::to_string));
            // the next request reports a failure
            _ = self.problems(&services, None, Some(Recheck::All)).await;
        }
        let (statuses, front, problems, volumes, load, runs, timers) = tokio::join!(
            self.unit_statuses(),
            self.front_with_traffic(&[]).if_supported(),
            patiently(self.problems(&[], None, None).if_supported()),
            patiently(self.volumes().if_supported()),
            patiently(self.load_summary().if_supported()),
            patiently(self.runs(&all, 1).if_supported()),
            patiently(self.timers(&all).if_supported()),
        );
        let mut gaps = Vec::new();
        Ok(Lists {
            catalog,
            statuses: statuses?
                .into_iter()
                .map(|it| (it.name.clone(), it))
                .collect(),
            front: front?.unwrap_or_default(),
            problems: or_gap(problems, "Programs and ports", &mut gaps).problems,
            volumes: or_gap(volumes, "Volumes", &mut gaps).volumes,
            load: or_gap(load, "Disks", &mut gaps),
            runs: or_gap(runs, "Jobs", &mut gaps),
            timers: or_gap(timers, "Timers", &mut gaps).timers,
            gaps,
            now,
        })
    }

    /// Visits the domains of an application, and judges it.
    ///
    /// # Errors
    /// If its deployments cannot be read.
    #[boxed::future]
    pub async fn application_status(
        &self,
        lists: &Lists,
        target: Target,
        depth: Depth,
    ) -> Result<Status, ClientError> {
        let mut facts = Facts::new(lists, target);
        if !facts.domains.is_empty() {
            let visited = self.visit_domains(facts.set()).await;
            let visited = or_gap(
                visited.map(Some).map_err(|it| it.to_string()),
                "Domains",
                &mut facts.gaps,
            );
            for domain in &mut facts.domains {
                let same = visited.domains.iter().find(|it| it.url == domain.url);
                domain.visit = same.and_then(|it| it.visit);
            }
        }
        if !facts.set().is_empty() {
            (facts.deployment, facts.last_success) = self.last_deployments(facts.set()).await?;
        }
        if depth == Depth::Logs {
            // after the visit, which may have caused an error
            let suspects = Vec::from_iter(facts.suspects().into_iter().take(MAX_LOGS).cloned());
            let logs = suspects
                .iter()
                .map(|it| patiently(self.recent_log(lists, it)));
            for (log, service) in join_all(logs).await.into_iter().zip(suspects) {
                let lines = or_gap(log, &format!("The logs of {service}"), &mut facts.gaps);
                facts.logs.insert(service, lines);
            }
        }
        Ok(facts.judge())
    }

    /// Returns the latest deployment of a set, and the last successful one with its units. A change
    /// of variables counts as that only if no other is kept.
    ///
    /// # Errors
    /// If a request fails.
    #[boxed::future]
    pub async fn last_deployments(
        &self,
        set: &str,
    ) -> Result<(Option<Deployment>, Option<Deployment>), ClientError> {
        // a set has no deployments if its units were stored without one
        let history = self.deployments(set).if_found().await?.unwrap_or_default();
        let successes = history.iter().filter(|it| it.state == Phase::Succeeded);
        let success = match successes.min_by_key(|it| it.only_variables) {
            Some(success) => Some(self.deployment(set, success.number).await?),
            None => None,
        };
        Ok((history.into_iter().next(), success))
    }

    /// Returns what the programs of a service have logged lately, without the messages of systemd.
    async fn recent_log(
        &self,
        lists: &Lists,
        service: &UnitName,
    ) -> Result<Option<Vec<String>>, ClientError> {
        let copies = lists.catalog.copies(service);
        let statuses = copies.filter_map(|unit| lists.statuses.get(unit.name.as_str()));
        let states = statuses.flat_map(|status| &status.states);
        let machines =
            BTreeSet::from_iter(states.map(|state| (state.is_ready(), &state.machine_id)));
        // Each machine is read by itself: the lines of several would tear the stack traces apart.
        let mut lines = Vec::new();
        for (_, machine) in machines.into_iter().take(MAX_MACHINES) {
            lines.extend(self.log_on(machine, service, lists.now).await?);
            if last_error(&Vec::from_iter(lines.iter().map(String::as_str))).is_some() {
                break;
            }
        }
        Ok(Some(lines))
    }

    async fn log_on(
        &self,
        machine: &str,
        service: &UnitName,
        now: u64,
    ) -> Result<Vec<String>, ClientError> {
        let request = JournalRequest {
            units: vec![service.to_string()],
            machines: vec![machine.to_owned()],
            lines: Some(LOG_LINES),
            fields: ["MESSAGE", "_PID"].map(str::to_owned).into(),
            ..JournalRequest::default()
        };
        let since = Duration::from_secs(now.saturating_sub(LOG_SECONDS));
        let (mut journal, mut lines) = (self.journal(request).await?, Vec::new());
        while let Some(JournalItem::Entry(line)) = journal.next_item().await? {
            let Some(entry) = JournalEntry::parse(&line) else {
                continue;
            };
            let time = entry
                .text("__REALTIME_TIMESTAMP")
                .and_then(|it| it.parse().ok());
            let is_from_systemd = entry.text("_PID").as_deref() == Some("1");
            if !is_from_systemd && time.map(Duration::from_micros) >= Some(since) {
                lines.extend(
                    entry
                        .message()
                        .unwrap_or_default()
                        .lines()
                        .map(str::to_owned),
                );
            }
        }
        Ok(lines)
    }
}

async fn patiently<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, String> {
    match timeout(PATIENCE, request).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err("no answer in time".to_owned()),
    }
}

/// Returns an answer, or notes that `subject` is not checked.
fn or_gap<T: Default>(
    answer: Result<Option<T>, String>,
    subject: &str,
    gaps: &mut Vec<String>,
) -> T {
    let answer = answer.map_err(|error| gaps.push(format!("{subject} are not checked: {error}.")));
    answer.ok().flatten().unwrap_or_default()
}
