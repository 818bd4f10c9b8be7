//! What units wait for: the ends of processes, timers, connections and files.

use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use unitfile::UnitName;

use super::Manager;
use super::guard_host::GuardHost;
use crate::lock;
use crate::subscription::Subscription;
use crate::unit::{Event, Failure};

/// The connection of a simulated process to its systemd.
#[derive(Debug, Clone)]
pub struct Notifier {
    manager: Weak<Mutex<Manager>>,
    unit: UnitName,
    subscription: u64,
}

impl Notifier {
    /// The unit that the process belongs to.
    pub fn unit(&self) -> &UnitName {
        &self.unit
    }

    /// Reports that the service has started (`READY=1`).
    pub fn ready(&self) {
        self.send(Event::Ready);
    }

    fn send(&self, event: Event) {
        if let Some(manager) = self.manager.upgrade() {
            let mut manager = lock(&manager);
            manager.events.push_back((self.clone(), event));
            manager.dispatch();
        }
    }
}

/// The process of services with `Type=notify`. The end of its future is a failure.
#[derive(Clone)]
pub(crate) struct Program(pub(crate) Arc<dyn Fn(Notifier) -> BoxFuture<'static, ()> + Send + Sync>);

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Program")
    }
}

impl Manager {
    /// Schedules an event for a unit, in place of the event that it has waited for. `after` is
    /// measured by the machine's clock. With `None`, the event never happens.
    pub(crate) fn expect(&mut self, name: &UnitName, event: Event, after: Option<Duration>) {
        let notifier = self.subscribe(name);
        let after = match (event, after) {
            (Event::ProcessEnded(_), Some(Duration::ZERO)) => Some((self.latency)(name)),
            (Event::RestartDue, Some(after)) => {
                Some(after.mul_f64(self.clock_scale) + (self.latency)(name))
            }
            _ => after.map(|after| after.mul_f64(self.clock_scale)),
        };
        match after {
            None => {}
            Some(Duration::ZERO) => self.events.push_back((notifier, event)),
            Some(after) => {
                let elapsed = tokio::time::sleep(after);
                self.spawn(notifier, elapsed, event);
            }
        }
    }

    /// Runs a program as the process of a unit.
    pub(crate) fn run_program(&mut self, name: &UnitName, program: &Program) {
        let notifier = self.subscribe(name);
        let process = program.0(notifier.clone());
        let failed = Event::ProcessEnded(Some(Failure::ExitStatus(1)));
        self.spawn(notifier, process, failed);
    }

    /// Runs the real guard as the process of a unit.
    pub(crate) fn run_guard(&mut self, name: &UnitName) {
        let notifier = self.subscribe(name);
        let host = Arc::new(GuardHost(self.this.clone()));
        self.spawn(
            notifier,
            fence_guard::watch(self.guard_files.clone(), host),
            Event::ProcessEnded(None),
        );
    }

    /// Handles the next event. Returns false if there is none.
    pub(crate) fn handle_event(&mut self) -> bool {
        let Some((from, event)) = self.events.pop_front() else {
            return false;
        };
        let (name, unit) = (&from.unit, self.units.get(&from.unit));
        let expected = unit.and_then(|unit| unit.subscription.as_ref());
        if expected.is_some_and(|it| it.id == from.subscription) {
            match event {
                Event::ProcessEnded(failure) => self.process_ended(name, failure),
                Event::Ready => self.service_ready(name),
                Event::RestartDue => self.restart_service(name),
                Event::Triggered => self.trigger(name),
            }
        }
        true
    }

    fn subscribe(&mut self, name: &UnitName) -> Notifier {
        let id = self.next_id();
        self.unit(name).subscription = Some(Subscription { id, task: None });
        Notifier {
            manager: self.this.clone(),
            unit: name.clone(),
            subscription: id,
        }
    }

    fn spawn(
        &mut self,
        notifier: Notifier,
        work: impl Future<Output = ()> + Send + 'static,
        then: Event,
    ) {
        if let Some(subscription) = &mut self.unit(&notifier.unit).subscription {
            let task = tokio::spawn(async move {
                work.await;
                notifier.send(then);
            });
            subscription.task = Some(task.abort_handle());
        }
    }
}
