//! Handles the results of background tasks.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use fleet::Ending;
use systemd::Systemd;
use unitfile::UnitName;

use super::Reconciler;
use crate::failure::Failure;
use crate::file_batch::{FileChange, PreparedBatch};
use crate::task_result::TaskResult;
use crate::unit::ManagedUnit;

impl<S: Systemd> Reconciler<S> {
    /// Handles a result and all others that have arrived. Returns whether a reconciliation is
    /// necessary.
    pub(super) fn handle_results(&mut self, first: TaskResult) -> bool {
        let mut must_reconcile = false;
        let mut next = Some(first);
        while let Some(result) = next {
            // these change what is published, not what must be done
            must_reconcile |= !matches!(
                result,
                TaskResult::StartEnded(..)
                    | TaskResult::CrashExplained(..)
                    | TaskResult::AddressesChecked(..)
                    | TaskResult::Probe(..)
            );
            self.handle_result(result);
            next = self.tasks.arrived_result();
        }
        must_reconcile
    }

    fn handle_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::Stopped(name, result) => {
                self.update_unit(&name, |unit| {
                    unit.stopped(result?);
                    Ok(())
                });
                self.check_dependents_of(&name);
            }
            TaskResult::FilesPrepared { batch, starts } => self.start_prepared(batch, &starts),
            TaskResult::StartQueued(name, result) => {
                self.agent.systemd.changes().push(name.clone());
                self.update_unit(&name, |unit| {
                    result?;
                    unit.start_queued();
                    Ok(())
                });
                self.check_lease_since_start(&name);
            }
            TaskResult::StartEnded(name, result) => {
                if let Some(unit) = self.units.get_mut(&name) {
                    unit.start_ended(&name, &result);
                    if let Some(dependency) = unit.awaited_dependency() {
                        // it may be up again already
                        self.agent.systemd.changes().push(dependency.clone());
                    }
                }
                // systemd may have reported the failure before its job ended
                self.count_failure(&name);
                self.explain_failure(&name);
                self.publish(&name);
            }
            TaskResult::CrashExplained(name, reason) => {
                if let Some(unit) = self.units.get_mut(&name) {
                    unit.crash_monitor.explain(reason);
                }
                self.publish(&name);
            }
            TaskResult::HandoversChecked(states) => self.handovers.update(&states),
            TaskResult::JobsStopped(names) => self.finishing_jobs.stopped(&names),
            TaskResult::FenceChecked(unclaimable) => self.stop_unclaimable(unclaimable),
            TaskResult::AddressesChecked(name) => self.publish(&name),
            // the one who asks may be gone
            TaskResult::Probe(reply) => drop(reply.send(())),
        }
    }

    /// Records changed unit files, and starts their units.
    fn start_prepared(&mut self, batch: PreparedBatch, starts: &BTreeSet<UnitName>) {
        self.changing_files = false;
        // a lease that expired before these starts does not affect them
        self.handle_lease_expiry();
        let PreparedBatch {
            changes,
            mut start_blockers,
            finished_jobs,
        } = batch;
        let is_written = |change: &Result<_, _>| matches!(change, Ok(FileChange::Written { .. }));
        if changes.values().any(is_written) {
            self.end_pauses_for_missing_units();
        }
        for (name, change) in changes {
            let blocker = start_blockers.remove(&name);
            let start = starts.contains(&name) && change.is_ok() && blocker.is_none();
            self.update_unit(&name, |unit| match (change, blocker) {
                (Err(failure), _) => {
                    unit.file_failed();
                    Err(failure)
                }
                (Ok(change), Some(blocker)) => {
                    unit.file_changed(change);
                    Err(blocker)
                }
                (Ok(change), None) => {
                    unit.file_prepared(change, start);
                    Ok(())
                }
            });
            self.agent.systemd.changes().push(name.clone());
            if finished_jobs.contains(&name) {
                tracing::info!(unit = %name, "job has finished already");
                let marked = self.agent.files.mark_ended(&name, &Ending::Finished);
                self.update_unit(&name, |unit| {
                    marked?;
                    unit.finished_earlier();
                    Ok(())
                });
            } else if start {
                self.start_unit(name);
            }
        }
    }

    /// Updates a unit after an operation, or notes why the operation failed, and publishes the
    /// unit.
    fn update_unit(
        &mut self,
        name: &UnitName,
        update: impl FnOnce(&mut ManagedUnit) -> Result<(), Failure>,
    ) {
        let Some(unit) = self.units.get_mut(name) else {
            return;
        };
        if let Err(failure) = update(unit) {
            self.agent.counters.failures.fetch_add(1, Relaxed);
            unit.operation_failed(name, failure);
        }
        self.publish(name);
    }
}
