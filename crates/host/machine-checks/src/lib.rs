//! Carries out the checks of one machine, and publishes the results as [conditions](model::condition).
//!
//! A subject is checked when the leader adds it to a list, when an operator asks, and slowly otherwise.
//!
//! | file | content |
//! |---|---|
//! | `timetable` | when each subject is due |
//! | `needs` | looks for programs, files, accounts and services |
//! | `ports` | tries TCP ports, unnoticed by their programs |
//! | `sites` | finds out whether the requests of the front reach an instance |
//! | `listeners` | finds the ports on which units listen |
//! | `helpers` | asks systemd about Flotilla's own services |
//!
//! A *subject* is one thing to check, such as a program, an account or a port. The leader keeps one
//! list of subjects for all machines, and one for each machine.

mod helpers;
mod listeners;
mod needs;
mod ports;
mod sites;
mod timetable;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt, stream};
use model::ActiveState;
use model::condition::{Checker, Checks, Condition, ENGINES, Subject};
use parking_lot::Mutex;
use records::{Membership, Registry};
use systemd::Systemd;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use unitfile::UnitName;

use crate::listeners::ListenerCheck;
use crate::timetable::Timetable;

pub use helpers::Helper;

/// How many subjects of one list are checked at a time.
const CONCURRENT_CHECKS: usize = 64;

/// A check of another component, which notes its own result.
pub type Check = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The checks of this machine.
pub struct Inspector {
    registry: Registry,
    systemd: Arc<dyn Systemd>,
    helpers: Vec<Helper>,
    added: Mutex<Vec<Check>>,
    listeners: tokio::sync::Mutex<ListenerCheck>,
    timetable: Mutex<Timetable>,
    rescheduled: Notify,
}

impl Inspector {
    /// Prepares the checks. `helpers` are the services of Flotilla that the machine may have, and
    /// `receipts` has a file for each of its units.
    pub fn new(
        registry: Registry,
        systemd: Arc<dyn Systemd>,
        helpers: Vec<Helper>,
        receipts: PathBuf,
    ) -> Arc<Self> {
        Arc::new(Inspector {
            registry,
            systemd,
            helpers,
            added: Mutex::default(),
            listeners: ListenerCheck::new(receipts).into(),
            timetable: Mutex::default(),
            rescheduled: Notify::new(),
        })
    }

    /// Checks and publishes for as long as one registration of the machine lasts. Nothing is
    /// published while the shared list is missing: its existence shows that the releases of all
    /// machines can read conditions.
    #[boxed::future]
    pub async fn run(self: Arc<Self>, membership: Membership) -> Infallible {
        // find the listeners first: publishing would otherwise delete their records, on which a
        // drain relies
        self.check_listeners().await;
        let mut shared_list = self.registry.watch_checks(&Checker::All);
        let mut own_list = self
            .registry
            .watch_checks(&Checker::Machine(membership.machine.id.clone()));
        let (mut shared, mut own) = (None, None);
        let mut publisher = std::pin::pin!(membership.publish_conditions());
        let mut machine = std::pin::pin!(self.watch_machine());
        let mut running = JoinSet::new();
        loop {
            let next = self.timetable.lock().next_due();
            // a subject is due when it is new in a list, or when its time has come
            let due = tokio::select! {
                never = &mut publisher, if shared.is_some() => return never,
                never = &mut machine => return never,
                list = shared_list.changed() => update_list(&mut shared, list),
                list = own_list.changed() => update_list(&mut own, list),
                () = sleep_until(next) => self.timetable.lock().take_due(),
                () = self.rescheduled.notified() => continue,
                Some(_) = running.join_next() => continue,
            };
            let is_listed = |subject: &Subject| {
                shared
                    .iter()
                    .chain(&own)
                    .any(|list| list.subjects.contains(subject))
            };
            let mut timetable = self.timetable.lock();
            timetable.add(&due, Instant::now());
            for subject in timetable.remove_unwanted(is_listed) {
                self.registry.own_conditions().remove(&subject);
            }
            running.spawn(self.clone().check_all(due));
        }
    }

    /// Checks subjects, Flotilla's services and the listeners at once.
    #[boxed::future]
    pub async fn check_now(self: Arc<Self>, checks: Checks) {
        self.timetable
            .lock()
            .add(&checks.subjects, Instant::now() + timetable::KEEP_REQUESTED);
        tokio::join!(
            self.check_machine(),
            self.clone().check_all(checks.subjects)
        );
    }

    /// Runs a check now, and from then on together with those of Flotilla's services.
    pub async fn add_check(&self, check: Check) {
        self.added.lock().push(Arc::clone(&check));
        check().await;
    }

    /// Makes the checks that no list has to ask for.
    async fn check_machine(&self) {
        let added = join_all(self.added.lock().iter().map(|check| check()));
        tokio::join!(self.check_helpers(), self.check_listeners(), added);
    }

    async fn watch_machine(&self) -> Infallible {
        loop {
            self.check_machine().await;
            sleep(timetable::INTERVAL).await;
        }
    }

    async fn check_all(self: Arc<Self>, subjects: BTreeSet<Subject>) {
        stream::iter(subjects)
            .for_each_concurrent(CONCURRENT_CHECKS, |subject| self.check(subject))
            .await;
    }

    /// Whether a unit is a container engine that has failed or is restarting. A stopped engine is
    /// fine, because it starts with the unit that requires it.
    async fn is_failed_engine(&self, name: &UnitName) -> bool {
        if !ENGINES.contains(&name.as_str()) {
            return false;
        }
        let statuses = self
            .systemd
            .status(std::slice::from_ref(name))
            .await
            .unwrap_or_default();
        statuses.values().any(|status| {
            matches!(
                status.active_state(),
                ActiveState::Failed | ActiveState::Restarting
            )
        })
    }

    async fn check_endpoint(&self, address: SocketAddr) -> Condition {
        let found = ports::check_endpoint(address).await;
        if found.is_true() && ports::is_own(address) {
            self.identify_listener(address.port()).await;
        }
        found
    }

    async fn check(&self, subject: Subject) {
        let Some(turn) = self.timetable.lock().turn(&subject) else {
            return;
        };
        let began = Instant::now();
        let condition = match subject {
            Subject::Endpoint(address) => self.check_endpoint(address).await,
            Subject::Site(ref site) => match self.check_endpoint(site.address).await {
                port if port.is_true() => sites::check(site).await,
                failure => failure,
            },
            Subject::Path(address) => ports::check_path(address).await,
            Subject::Unit(ref name) if self.is_failed_engine(name).await => {
                Condition::failed("has failed")
            }
            _ if subject.is_need() => needs::check(&subject, turn).await,
            _ => Condition::unknown("cannot be checked by this release"),
        };
        let mut timetable = self.timetable.lock();
        // drop the result if a later check has overtaken it, or the subject is no longer wanted
        let is_current = timetable.note_result(&subject, &condition, began);
        if is_current {
            self.registry.own_conditions().set(subject, condition);
            self.rescheduled.notify_one();
        }
    }
}

/// Replaces a list, and returns the subjects that are new in it.
fn update_list(list: &mut Option<Checks>, next: Option<Checks>) -> BTreeSet<Subject> {
    let previous = std::mem::replace(list, next).unwrap_or_default();
    list.iter()
        .flat_map(|list| list.subjects.difference(&previous.subjects))
        .cloned()
        .collect()
}
