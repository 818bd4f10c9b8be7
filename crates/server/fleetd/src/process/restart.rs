//! Keeps a restart of fleetd from looking like a failure of the machine; see [`lease`].
//!
//! Three parties renew the machine's lease in turn, with overlaps:
//!
//! ```text
//!                       ends       reaches the     has          has confirmed
//!                        |         records         registered   its claims
//!                        |            |               |            |
//! old fleetd          ===#            |               |            |
//! fleet:lease.service ...#============================#............|......
//! new fleetd: early renewal           #============================#
//! new fleetd: daemon                                  #===================
//!
//! = renews the lease     . runs, and waits for the end of fleetd
//! ```
//!
//! When the new fleetd has registered, it replaces the lease service with one of its own release. A
//! fleetd that stops for good dismisses the service first, so that the lease ends with it.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use address::AddressFiles;
use front::RouteKeeper;
use model::Machine;
use model::condition::{Condition, Subject};
use model::own_service::LEASE;
use records::{OwnConditions, RecordKind, Registry};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::Process;
use crate::config::Config;
use crate::daemon::Daemon;
use crate::embedded_store::EmbeddedStore;
use crate::lease::{self, Grants, Handoff, LeaseService, MAX_ABSENCE};

/// How long the agent may take to confirm the claims of the units that it has adopted.
const CONFIRMATION_TIME: Duration = Duration::from_secs(10);

/// The time until a start of the lease service is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// For how long a restart waits for a lease service that is being started.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum time to read the claims before a restart.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(1);

/// The preparation for a restart. The lease service takes over when this is dropped.
pub(super) struct Restart {
    task: AbortOnDropHandle<()>,
    /// Locked while the previous lease service is ending, and the next one does not run yet.
    replacing_service: Arc<Mutex<()>>,
    has_begun: bool,
}

impl Restart {
    /// Call this when systemd restarts fleetd. In a cluster of two, it lets the other machine vote if
    /// anything depends on a lease: none could be renewed while the only voter is down.
    pub(super) async fn begin(&mut self, store: Option<&EmbeddedStore>, registry: &Registry) {
        self.has_begun = true;
        // wait for a lease service that is just being started
        let _ = timeout(REPLACEMENT_TIMEOUT, self.replacing_service.lock()).await;
        let Some(store) = store else { return };
        let claims = timeout(CLAIMS_TIMEOUT, registry.snapshot(&[RecordKind::Claims])).await;
        if matches!(claims, Ok(Ok(cluster)) if !cluster.claims.is_empty()) {
            store.store().hand_over_vote().await;
        }
    }

    /// Lets the lease end with fleetd, if that stops for any other reason than a restart.
    pub(super) fn dismiss_unless_begun(&mut self) {
        if !self.has_begun {
            self.task.abort();
            LeaseService::dismiss();
        }
    }
}

/// Starts the lease service, and again whenever it has ended. Meanwhile the status says that it is
/// missing.
async fn keep_service_running(
    handoff: &Handoff,
    replacing_service: &Mutex<()>,
    conditions: &OwnConditions,
) -> Infallible {
    let subject = Subject::Helper(LEASE.name.to_owned());
    loop {
        let locked = replacing_service.lock().await;
        let started = LeaseService::start(handoff).await;
        drop(locked);
        match started {
            // dropping `service` tells the lease service that fleetd has ended
            Ok(service) => {
                service.attend(|| conditions.remove(&subject)).await;
                tracing::warn!("{} has ended: starting it again", LEASE.name);
                conditions.set(subject.clone(), Condition::failed("it is stopped"));
            }
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn Error,
                    "cannot start the service that keeps the lease in a restart"
                );
                conditions.set(subject.clone(), Condition::failed("it does not start"));
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

impl Process {
    /// Renews the lease and the routes of the previous fleetd until the result is dropped. The rest of
    /// the start waits for systemd, which may take long.
    pub(super) fn begin_early_renewal(
        &self,
        registry: &Registry,
        machine: &Machine,
    ) -> AbortOnDropHandle<()> {
        let directories = &self.paths.directories;
        let grants = Grants {
            guard: self.paths.guard_files(),
            addresses: AddressFiles::new(&directories.addresses),
            uptime: Arc::new(os::time::boot_time),
        };
        let names = directories.names.clone();
        let routes = names
            .filter(|_| !LeaseService::is_requested())
            .map(|names| {
                let (identity, receipts) =
                    (self.paths.identity.clone(), directories.receipts.clone());
                RouteKeeper::new(machine.clone(), names, identity, receipts)
            });
        let keep_routes = async move {
            if let Some(routes) = routes {
                routes.run().await;
            }
        };
        let (registry, machine) = (registry.clone(), machine.clone());
        AbortOnDropHandle::new(os::task::spawn(async move {
            if machine.rejoined {
                let keep_lease = timeout(
                    MAX_ABSENCE,
                    lease::renew_inherited(&registry, &machine, &grants),
                );
                let _ = tokio::join!(keep_lease, keep_routes);
            }
        }))
    }

    /// Starts the lease service once the machine has joined, and ends the `early_renewal` once the agent
    /// has taken it over.
    pub(super) fn prepare_restart(
        &self,
        daemon: &Daemon,
        config: &Config,
        machine: &Machine,
        has_store: bool,
        early_renewal: AbortOnDropHandle<()>,
    ) -> Restart {
        let guard = daemon.agent().fence().guard_files().clone();
        let handoff = (!config.systemd_user)
            .then(|| Handoff::new(&self.paths, config, machine, has_store, guard));
        let mut memberships = daemon.memberships();
        // the agent's first list of the users of volumes shows that it has adopted the units
        let mut adopted = daemon.agent().volumes().users.subscribe();
        let end_early_renewal = async move {
            let _ = adopted.wait_for(Option::is_some).await;
            sleep(CONFIRMATION_TIME).await;
            drop(early_renewal);
        };
        let replacing_service = Arc::new(Mutex::new(()));
        let lock = Arc::clone(&replacing_service);
        let conditions = daemon.conditions().clone();
        let start_service = async move {
            let _ = memberships.wait_for(Option::is_some).await;
            if let Some(handoff) = &handoff {
                keep_service_running(handoff, &lock, &conditions).await;
            }
        };
        let task = os::task::spawn(async {
            tokio::join!(end_early_renewal, start_service);
        });
        Restart {
            task: AbortOnDropHandle::new(task),
            replacing_service,
            has_begun: false,
        }
    }
}
