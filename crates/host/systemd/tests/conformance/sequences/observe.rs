//! What a client does to either systemd, and what it sees of it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::UNIX_EPOCH;

use futures_util::future::{BoxFuture, FutureExt, MaybeDone, maybe_done};
use model::Ending;
use systemd::{Job, JobResult, RunEnd, Systemd, SystemdError};
use unitfile::{UnitName, UnitType};

use super::generate::{Operation, Sequence, set_file};

/// The reply to an operation, and the machine when it has come to rest afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) reply: String,
    /// A line for each unit, and for each job that the client has queued.
    pub(super) observation: Vec<String>,
}

pub(super) struct Client<'a, S> {
    pub(super) systemd: S,
    sequence: &'a Sequence,
    directory: &'a Path,
    jobs: Vec<(String, MaybeDone<BoxFuture<'static, JobResult>>)>,
}

impl<'a, S: Systemd> Client<'a, S> {
    /// Installs the units of a sequence in `directory`.
    pub(super) fn new(systemd: S, sequence: &'a Sequence, directory: &'a Path) -> Self {
        sequence.install(directory);
        Client {
            systemd,
            sequence,
            directory,
            jobs: Vec::new(),
        }
    }

    /// Carries out an operation that is the same for both, and returns the reply.
    pub(super) async fn call(&mut self, operation: &Operation) -> String {
        let systemd = &self.systemd;
        let job = match operation {
            Operation::Start(unit) => systemd.start(unit).await.map(Some),
            Operation::Stop(unit) => systemd.stop(unit).await.map(Some),
            Operation::TryRestart(unit) => systemd.try_restart(unit).await.map(|()| None),
            Operation::ResetFailed(unit) => systemd.reset_failed(unit).await.map(|()| None),
            Operation::Reload => systemd.reload().await.map(|()| None),
            Operation::ReadEnding(unit) => return self.ending(unit).await,
            Operation::SetFile(unit, text) => {
                set_file(&self.directory.join(unit.as_str()), text.as_deref());
                Ok(None)
            }
            Operation::SetFlag(flag, exists) => {
                self.sequence.set_flag(flag, *exists);
                Ok(None)
            }
            Operation::Crash(_) | Operation::Finish(_) | Operation::Connect => Ok(None),
        };
        match job {
            Ok(job) => {
                let follow =
                    |job: Job| (format!("{operation:?}"), maybe_done(job.result().boxed()));
                self.jobs.extend(job.map(follow));
                String::new()
            }
            Err(SystemdError::Refused { name, .. }) => name,
            Err(error) => error.to_string(),
        }
    }

    async fn ending(&self, unit: &UnitName) -> String {
        let units = BTreeMap::from([(unit.clone(), UNIX_EPOCH)]);
        let end = self.systemd.endings(&units).await.unwrap().remove(unit);
        let ending = end.map(|end| match end {
            RunEnd::Seen(ending)
            | RunEnd::Unseen {
                otherwise: ending, ..
            } => ending,
        });
        match ending {
            // the time between two operations tells them apart
            Some(Ending::DependencyStopped(_) | Ending::Stopped) => "stopped".to_owned(),
            ending => format!("{ending:?}"),
        }
    }

    /// Describes the machine. `queued` has the type of each job in systemd.
    pub(super) async fn observe(&mut self, queued: &BTreeMap<UnitName, String>) -> Vec<String> {
        let (systemd, units) = (&self.systemd, self.sequence.units());
        let status = systemd.status(&units).await.unwrap();
        let in_memory = systemd.in_memory(&units).await.unwrap();
        let mut services = Vec::from_iter(in_memory.keys().cloned());
        services.retain(|unit| unit.unit_type() == UnitType::Service);
        let outdated = systemd.need_reload(&services).await.unwrap();
        let restarts = systemd.restarts(&services).await.unwrap();
        services.retain(|unit| self.sequence.is_job(unit) && status[unit].load == "loaded");
        let runs = systemd.latest_runs(&services).await.unwrap();
        let mut lines = Vec::new();
        for (unit, status) in &status {
            // whether a path unit counts as running depends on unrelated files in its directory
            let is_path = unit.unit_type() == UnitType::Path;
            let sub = match status.sub.as_str() {
                _ if is_path => "-",
                "start-pre" => "start",
                sub => sub,
            };
            let words = [
                Some(format!("{unit} {} {} {sub}", status.load, status.active)),
                status.starting.then(|| "starting".to_owned()),
                queued.get(unit).map(|job| format!("job={job}")),
                in_memory.contains_key(unit).then(|| "in-memory".to_owned()),
                outdated.contains(unit).then(|| "needs-reload".to_owned()),
                restarts.get(unit).map(|count| format!("restarts={count}")),
                runs.get(unit).map(|run| format!("run={:?}", run.result)),
            ];
            lines.push(Vec::from_iter(words.into_iter().flatten()).join(" "));
        }
        for (index, (operation, job)) in self.jobs.iter_mut().enumerate() {
            (&mut *job).now_or_never();
            if let MaybeDone::Done(result) = job {
                lines.push(format!("job {index} {operation}: {result:?}"));
            }
        }
        lines
    }
}
