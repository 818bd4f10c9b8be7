//! Checks that the latest backup of each unit is where a restore would look for it.
//!
//! A round reads a few records. The further steps differ in their cost:
//!
//! | step | cost | when |
//! |---|---|---|
//! | find the backup's file | milliseconds | an operator asks |
//! | search as a restore would | a second | the file is not found, a record has changed, or the result is old |
//! | `restic check` | grows with the repository | in the background, after a change or an old result |
//!
//! The *target* is the place for backups outside of the cluster. Without one, machines store the
//! backups, and this file calls them *keepers*. An *inspection* is a run of `restic check`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::{Result, ensure};
use api_types::v2::BackupTarget;
use futures_util::{StreamExt, stream};
use model::condition::{Condition, Subject};
use model::volume::{BackupCheck, BackupRecord};
use model::{Cluster, MachineId};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use unitfile::UnitName;
use volume_plan::backups::check_interval;

use crate::machine::Lock;
use crate::progress::ProgressSender;
use crate::task::{Report, Repository, ResticTask};
use crate::{Volumes, unix_time};

const ROUND_INTERVAL: Duration = Duration::from_secs(15);

/// For how long a new backup waits until a failed check has been repeated.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(10);

const CONCURRENT_CHECKS: usize = 4;

/// For how long a search on a server also answers the requests of operators.
const SERVER_PAUSE: Duration = Duration::from_secs(10);

/// How many other members may be asked for a backup at the target.
const MAX_PEERS: usize = 3;

/// The records on which the result of a check depends.
#[derive(Clone, PartialEq)]
struct Inputs {
    /// The ID and the time of the latest backup.
    latest: (String, u64),
    target: BackupTarget,
    online_keepers: Vec<MachineId>,
    /// Other machines, at least one of which must also find the backup at the target.
    peers: Vec<MachineId>,
}

/// The latest check of a unit's backup.
struct Checked {
    inputs: Inputs,
    /// When the latest search has ended.
    searched: Instant,
    /// When the next search is due, even if the inputs stay the same.
    expires: Instant,
    inspection: Option<Inspection>,
    /// The repository of the next inspection, if one is due.
    to_inspect: Option<Repository>,
}

impl Checked {
    /// Enters the outcome of a finished inspection in `result`. If it could not run, the next
    /// search becomes due soon, which starts another inspection.
    fn collect_inspection(&mut self, result: &mut BackupCheck, now: Instant) {
        let Some(running) = &mut self.inspection else {
            return;
        };
        let Ok(outcome) = running.reports.try_recv() else {
            return;
        };
        self.inspection = None;
        let Ok(mut reports) = outcome else {
            self.expires = now + ROUND_INTERVAL;
            return;
        };
        match reports.pop() {
            // keep the first report of damage, because restic names another file each time
            Some(Report::Damage(error)) => _ = result.damage.get_or_insert(error),
            _ => result.damage = None,
        }
    }
}

/// A run of `restic check`, which ends when this is dropped.
struct Inspection {
    reports: oneshot::Receiver<Result<Vec<Report>>>,
    _task: AbortOnDropHandle<()>,
}

impl Volumes {
    /// Checks the backups of the volumes that this machine holds, and notes the conditions.
    /// Concurrent calls share one check, which continues if they stop waiting.
    #[boxed::future]
    pub async fn check_backups(&self) {
        if !self.units_with_data().is_empty() {
            self.backup_checks.is_forced.store(true, SeqCst);
            self.backup_checks.ask_and_wait().await;
        }
    }

    /// Updates the condition after restic has stored and listed a backup.
    pub(super) async fn note_new_backup(&self, unit: &UnitName) {
        let (own, subject) = (
            self.registry.own_conditions(),
            Subject::Backup(unit.clone()),
        );
        if own.get(&subject).is_some_and(|found| found.is_false()) {
            _ = timeout(RECHECK_TIMEOUT, self.backup_checks.ask_and_wait()).await;
        } else {
            own.set(subject, Condition::passed());
        }
    }

    pub(crate) async fn keep_checking_backups(&self) -> Infallible {
        let requests = &self.backup_checks;
        let (mut changes, mut asked) = (self.changes(), requests.asked.subscribe());
        let mut known: BTreeMap<UnitName, Option<Checked>> = BTreeMap::new();
        loop {
            // requests are counted, and this round serves all that were made before it
            let serving = *asked.borrow_and_update();
            let is_forced = requests.is_forced.swap(false, SeqCst);
            let units = self.units_with_data();
            let mut checks = Vec::new();
            for unit in units.clone() {
                let mut checked = known.remove(&unit).flatten();
                checks.push(async move {
                    if let Err(error) = self.check_if_due(&unit, &mut checked, is_forced).await {
                        tracing::debug!(%unit, %error, "cannot read the records about a backup");
                        let is_outdated =
                            |last: &Checked| is_forced || last.expires <= Instant::now();
                        if checked.as_ref().is_none_or(is_outdated) {
                            checked = None;
                            self.withdraw_success(&unit);
                        }
                    }
                    (unit, checked)
                });
            }
            // only the units whose volumes have left this machine are still in `known`
            for departed in known.into_keys() {
                self.registry
                    .own_conditions()
                    .remove(&Subject::Backup(departed));
            }
            known = stream::iter(checks)
                .buffer_unordered(CONCURRENT_CHECKS)
                .collect()
                .await;
            requests.served.send_replace(serving);
            tokio::select! {
                _ = asked.changed() => {}
                () = changes.until(|| self.units_with_data() != units) => {}
                () = sleep(ROUND_INTERVAL), if !units.is_empty() => {}
            }
        }
    }

    /// The units whose volumes this machine holds, including the last user of an unused volume.
    fn units_with_data(&self) -> BTreeSet<UnitName> {
        let (records, mut units) = (self.records.borrow().clone(), BTreeSet::new());
        for (name, record) in records.all.iter() {
            if record.machine == self.machine && !record.ended {
                let users = self.users_of(name).into_iter();
                units.extend(users.map(|user| user.version.spec.names.record.clone()));
                units.extend(self.ledger.get(name).unit);
            }
        }
        units
    }

    /// Removes the condition of a unit's backup if it says that the check has passed. A failure
    /// stands until a check passes.
    fn withdraw_success(&self, unit: &UnitName) {
        let (own, subject) = (
            self.registry.own_conditions(),
            Subject::Backup(unit.clone()),
        );
        if own.get(&subject).is_some_and(|found| found.is_true()) {
            own.remove(&subject);
        }
    }

    /// Does one round for a unit: collects the result of a finished inspection, searches for the
    /// latest backup if that is due, publishes the result, and starts the next inspection.
    /// `checked` carries the state between rounds, and `is_forced` means that an operator has
    /// asked.
    async fn check_if_due(
        &self,
        unit: &UnitName,
        checked: &mut Option<Checked>,
        is_forced: bool,
    ) -> Result<()> {
        let record = self.registry.backup_record(unit).await?;
        if record.backup.time == 0 {
            if checked.take().is_some() {
                self.registry
                    .own_conditions()
                    .remove(&Subject::Backup(unit.clone()));
            }
            return self
                .record_check(unit, &record, BackupCheck::default())
                .await;
        }
        let (inputs, keepers) = self.read_inputs(&record).await?;
        let has_new_target = checked
            .as_ref()
            .is_some_and(|last| last.inputs.target != inputs.target);
        if has_new_target {
            *checked = None;
            self.withdraw_success(unit);
        }
        let (mut result, now) = (record.check.clone(), Instant::now());
        // take the state out, so that the next round starts over after an error
        let mut last = checked.take().unwrap_or_else(|| Checked {
            inputs: inputs.clone(),
            searched: now,
            expires: now,
            inspection: None,
            to_inspect: None,
        });
        let is_due = last.inputs != inputs || last.expires <= now;
        last.inputs = inputs;
        last.collect_inspection(&mut result, now);
        let must_search =
            is_due || (is_forced && !self.is_search_current(unit, &record, &last).await);
        if must_search {
            match self
                .search_latest(unit, &record, &last.inputs, keepers)
                .await?
            {
                Ok(repository) => {
                    let was_missing = result.missing.take().is_some();
                    if was_missing || is_due {
                        last.to_inspect = Some(repository);
                    }
                }
                Err(reason) => {
                    (last.inspection, last.to_inspect) = (None, None);
                    result.missing = Some(reason);
                    // wait for a removal in progress, which deletes the backup before it changes
                    // the record
                    drop(self.lock([Lock::Packs(unit.clone())]).await);
                }
            }
            last.searched = Instant::now();
        }
        self.record_check(unit, &record, result.clone()).await?;
        let interval = self.publish_check(unit, &result);
        if is_due || result != record.check {
            last.expires = Instant::now() + interval;
        }
        if last.inspection.is_none()
            && let Some(repository) = last.to_inspect.take()
        {
            last.inspection = Some(self.inspect(unit, repository));
        }
        *checked = Some(last);
        Ok(())
    }

    /// Reads the inputs of a check, and the registrations of the machines that keep backups of the
    /// unit.
    async fn read_inputs(&self, record: &BackupRecord) -> Result<(Inputs, Cluster)> {
        let cluster = self.cluster.as_ref().filter(|_| record.keeper().is_none());
        let mut peers = cluster.map_or_else(Vec::new, |cluster| {
            cluster.members_after(&self.machine, MAX_PEERS)
        });
        let machines = [&record.machines[..], &peers].concat();
        let mut online = self
            .registry
            .machines_with_conditions(&machines, &[])
            .await?;
        peers.retain(|id| {
            online
                .machines
                .get(id)
                .is_some_and(|machine| !machine.witness)
        });
        online.machines.retain(|id, _| record.machines.contains(id));
        let inputs = Inputs {
            latest: (record.history.latest.clone(), record.backup.time),
            target: self.backup_target().await?,
            online_keepers: online.machines.keys().cloned().collect(),
            peers,
        };
        Ok((inputs, online))
    }

    /// Whether the latest search still answers the request of an operator. For a target on a
    /// server, it does for a few seconds. In a directory, looking for the backup's file is cheap,
    /// so the search stands if it has succeeded and the file is still found.
    async fn is_search_current(
        &self,
        unit: &UnitName,
        record: &BackupRecord,
        last: &Checked,
    ) -> bool {
        let is_on_server =
            record.keeper().is_none() && !last.inputs.target.repository.starts_with('/');
        if is_on_server {
            return last.searched.elapsed() < SERVER_PAUSE;
        }
        let on_keeper =
            self.why_latest_is_missing_on(record.keeper().unwrap_or(&self.machine), unit);
        let on_peers = self.why_latest_is_missing_on_all(&last.inputs.peers, unit);
        record.check.missing.is_none()
            && matches!(tokio::join!(on_keeper, on_peers), (Ok(None), None))
    }

    /// Returns the repository of the latest backup, or why a restore would not find the backup. The
    /// outer error means that the search itself has failed, and says nothing about the backup.
    async fn search_latest(
        &self,
        unit: &UnitName,
        record: &BackupRecord,
        inputs: &Inputs,
        keepers: Cluster,
    ) -> Result<Result<Repository, String>> {
        let progress = ProgressSender::default();
        let search = async {
            if !record.outside && record.machines.is_empty() {
                // search everywhere: a restore has found the backup of a lost cluster without
                // recording its place
                return self.catalog(unit, &progress).await;
            }
            Ok(self
                .search(
                    unit,
                    inputs.target.clone(),
                    record.clone(),
                    keepers,
                    &progress,
                )
                .await)
        };
        let (catalog, elsewhere) = tokio::join!(
            search,
            self.why_latest_is_missing_on_all(&inputs.peers, unit)
        );
        Ok(match (catalog?.repository_of_latest(), elsewhere) {
            (Err(error), _) => Err(format!("{error:#}")),
            (Ok(repository), Some(reason)) if self.keeper_of(repository).is_none() => Err(reason),
            (Ok(repository), _) => Ok(repository.clone()),
        })
    }

    fn inspect(&self, unit: &UnitName, repository: Repository) -> Inspection {
        let (volumes, packs) = (self.clone(), Lock::Packs(unit.clone()));
        let (sender, reports) = oneshot::channel();
        let task = os::task::spawn(async move {
            let _turn = volumes.backup_checks.inspection_turn.lock().await;
            let _packs = volumes.lock([packs]).await;
            _ = sender.send(repository.task(ResticTask::Check).run().await);
            volumes.backup_checks.ask();
        });
        Inspection {
            reports,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Writes a changed result. Fails if the volume has left, or another backup is now the latest.
    async fn record_check(
        &self,
        unit: &UnitName,
        checked: &BackupRecord,
        result: BackupCheck,
    ) -> Result<()> {
        if result == checked.check {
            return Ok(());
        }
        let note = |record: &mut BackupRecord| {
            let is_current = record.history.latest == checked.history.latest
                && self.units_with_data().contains(unit);
            ensure!(is_current, "the check is outdated");
            record.check = result;
            Ok(())
        };
        self.update_backup_record(unit, None, note).await?
    }

    /// Sets the condition, and returns for how long the result stands.
    fn publish_check(&self, unit: &UnitName, result: &BackupCheck) -> Duration {
        let (own, subject) = (
            self.registry.own_conditions(),
            Subject::Backup(unit.clone()),
        );
        let failure = result.missing.as_ref().or(result.damage.as_ref());
        own.set(
            subject.clone(),
            failure.map_or_else(Condition::passed, Condition::failed),
        );
        check_interval(
            &own.get(&subject).unwrap_or_default(),
            unix_time().as_secs(),
        )
    }
}
