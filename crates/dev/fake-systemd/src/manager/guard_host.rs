//! The simulated machine as the crate `fence-guard` sees it. That guard ends fenced units when the
//! machine's lease ends. The machine has no volumes.

use std::sync::{Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use fence_guard::{Host, Resource};
use unitfile::UnitName;

use super::Manager;
use super::jobs::JobType;
use crate::unit::{Event, Failure};
use crate::{SIGKILL, lock};

pub(crate) struct GuardHost(pub(crate) Weak<Mutex<Manager>>);

impl GuardHost {
    fn with_unit<T>(
        &self,
        resource: &Resource,
        action: impl FnOnce(&mut Manager, &UnitName) -> T,
    ) -> Option<T> {
        let (Resource::Unit(name), Some(manager)) = (resource, self.0.upgrade()) else {
            return None;
        };
        let mut manager = lock(&manager);
        let result = action(&mut manager, name);
        manager.dispatch();
        Some(result)
    }
}

fn has_processes(manager: &mut Manager, name: &UnitName) -> bool {
    manager
        .units
        .get(name)
        .is_some_and(|unit| unit.invocation.is_some())
}

#[async_trait]
impl Host for GuardHost {
    fn uptime(&self) -> Duration {
        self.0
            .upgrade()
            .map_or(Duration::MAX, |manager| lock(&manager).uptime())
    }

    /// Nothing is paused, because only the units of a volume can be.
    async fn pause(&self, _: &Resource) {}

    async fn keep_paused(&self, _: &Resource) -> bool {
        false
    }

    async fn resume(&self, _: &Resource) -> bool {
        true
    }

    async fn stop(&self, resource: &Resource) {
        let job = self.with_unit(resource, |manager, name| {
            manager.enqueue(name, JobType::Stop).ok()?;
            Some(manager.jobs.subscribe(name))
        });
        if let Some(job) = job.flatten() {
            job.result().await;
        }
    }

    async fn has_processes(&self, resource: &Resource) -> bool {
        self.with_unit(resource, has_processes) == Some(true)
    }

    async fn lock_out(&self, resource: &Resource) {
        self.with_unit(resource, |manager, _| {
            manager.guard_files.remove_grant(resource)
        });
    }

    async fn kill(&self, resource: &Resource) {
        self.with_unit(resource, |manager, name| {
            if has_processes(manager, name) {
                manager.end_invocation(name);
                let killed = Event::ProcessEnded(Some(Failure::Signal(SIGKILL)));
                manager.expect(name, killed, Some(Duration::ZERO));
            }
        });
    }
}
