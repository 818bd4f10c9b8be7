//! Keeps this machine a member of the cluster: registers it, renews its lease, and registers it
//! again when the lease was lost.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use agent::OwnUnits;
use model::Machine;
use records::{Backoff, JoinError, LeaseExpired, Membership, Registry};
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until};

use crate::machine::postgres_versions;
use crate::notify;

/// The lease for `agent_ttl=auto`. Addresses and fenced units end with it, so it must outlast the
/// pause between two renewals plus two rounds of an election in the store.
const TTL: Duration = Duration::from_secs(6);
/// etcd takes longer to elect a leader, and a renewal may have to try several servers.
const TTL_WITH_ETCD: Duration = Duration::from_secs(9);

/// Delay before the second attempt to join. It grows with every further one.
const MIN_JOIN_DELAY: Duration = Duration::from_millis(200);
const MAX_JOIN_DELAY: Duration = Duration::from_secs(15);

/// How often the installed versions of PostgreSQL are listed.
const PACKAGE_INTERVAL: Duration = Duration::from_secs(5);

/// What fleet 1.0 logs when it loses etcd. Operators' alerts look for this text.
const HEARTBEAT_LOST: &str =
    "Server monitor triggered: Monitor timed out before successful heartbeat";

/// The current membership, or `None` while the machine is not a member.
pub(crate) type MembershipReceiver = watch::Receiver<Option<Membership>>;

/// What this machine registers.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Registration {
    pub(crate) machine: Machine,
    /// Time to live of the machine's lease.
    pub(crate) ttl: Duration,
}

impl Registration {
    /// Chooses the lease. `agent_ttl` is none for `auto`, and only then may other members end the
    /// lease early: an operator who sets a time relies on all of it.
    pub(crate) fn new(
        mut machine: Machine,
        agent_ttl: Option<Duration>,
        registry: &Registry,
    ) -> Self {
        machine.early_expiry = agent_ttl.is_none();
        let ttl = match agent_ttl {
            Some(ttl) => ttl,
            None if registry.is_external() => TTL_WITH_ETCD,
            None => TTL,
        };
        Registration { machine, ttl }
    }
}

/// Keeps the machine registered. When it stops, the lease stays until it expires.
#[derive(Clone)]
pub(crate) struct MembershipKeeper {
    pub(crate) registry: Registry,
    /// Where the records are, for messages.
    pub(crate) servers: String,
    /// What to do if the records are unavailable.
    pub(crate) remedy: &'static str,
    /// Whether the machine may have no cluster yet: it has no certificate, and `fleet.conf` names no
    /// records.
    pub(crate) may_have_no_cluster: bool,
    /// Whether the machine has been a member since it booted.
    pub(crate) was_member: bool,
    /// Changes when the configuration is reloaded.
    pub(crate) registration: watch::Receiver<Registration>,
    /// The units that the agent refuses because of their names.
    pub(crate) own_units: watch::Receiver<OwnUnits>,
    /// Whether the packages of this host belong to the machine.
    pub(crate) has_real_machine: bool,
    /// The version of podman.
    pub(crate) podman: watch::Receiver<Option<String>>,
    /// The machine's part of the cluster's network.
    pub(crate) network: watch::Receiver<Option<model::network::NetworkState>>,
    pub(crate) membership: watch::Sender<Option<Membership>>,
}

impl MembershipKeeper {
    async fn postgres_changed(has_real_machine: bool, registered: BTreeSet<u16>) {
        if !has_real_machine {
            return std::future::pending().await;
        }
        while postgres_versions() == registered {
            sleep(PACKAGE_INTERVAL).await;
        }
    }

    pub(crate) async fn run(mut self) -> Result<(), Infallible> {
        let registry = self.registry.clone();
        // the membership whose lease must be renewed while its registration is being updated
        let mut still_valid = None;
        // After a stall, the machine is no member for a moment, and then joins with the same lease.
        // Its addresses keep following the renewals of the previous membership.
        let mut previous = self.membership.borrow().clone();
        loop {
            let mut membership = tokio::select! {
                membership = self.join() => membership,
                never = renew_while_valid(&registry, still_valid.take()) => match never {},
            };
            if let Some(previous) = &previous {
                membership.adopt_renewals(previous);
            }
            previous = Some(membership.clone());
            self.publish(&membership);
            // every branch leads to a new registration, on the same lease if that is still valid
            tokio::select! {
                LeaseExpired = membership.keep_alive() => {
                    tracing::warn!("lease expired: joining again, units keep running");
                    self.membership.send_replace(None);
                }
                never = log_missed_renewals(&membership) => match never {},
                () = membership.registration_overwritten() => {
                    tracing::warn!("registration was overwritten: joining again, units keep running");
                    self.membership.send_replace(None);
                }
                () = self.registry.required_epoch_after(membership.machine.min_epoch) => {
                    tracing::warn!(
                        "the store lost records or was restored from a backup: the leader schedules \
                         again, units keep running"
                    );
                }
                Ok(()) = self.registration.changed() => still_valid = Some(membership.clone()),
                Ok(()) = self.network.changed() => still_valid = Some(membership.clone()),
                Ok(()) = self.podman.changed() => still_valid = Some(membership.clone()),
                () = Self::postgres_changed(self.has_real_machine, membership.machine.postgres.clone()) => {
                    still_valid = Some(membership.clone());
                }
                Ok(()) = self.own_units.changed() => still_valid = Some(membership.clone()),
            }
        }
    }

    /// Registers the machine. Retries until it succeeds.
    async fn join(&mut self) -> Membership {
        let mut backoff = Backoff::new(MIN_JOIN_DELAY, MAX_JOIN_DELAY);
        loop {
            let mut registration = self.registration.borrow_and_update().clone();
            registration.machine.rejoined = self.was_member;
            registration.machine.own_units = self.own_units.borrow_and_update().clone();
            registration.machine.network = self.network.borrow_and_update().clone().map(Box::new);
            let podman = self.podman.borrow_and_update().clone();
            registration.machine.podman = podman
                .as_deref()
                .and_then(model::quadlet::PodmanVersion::parse);
            if self.has_real_machine {
                registration.machine.postgres = postgres_versions();
            }
            let joined = self
                .registry
                .join(&registration.machine, registration.ttl)
                .await;
            match joined {
                Ok(membership) => {
                    self.was_member = true;
                    return membership;
                }
                Err(error @ JoinError::Taken { .. }) => {
                    report_refusal(&registration.machine, &error);
                    self.publish_duplicate(&registration).await;
                }
                Err(error @ (JoinError::TooOld(_) | JoinError::TooNew { .. })) => {
                    report_refusal(&registration.machine, &error);
                }
                Err(error) => self.report_unreachable(&error),
            }
            tokio::select! {
                () = self.registry.back_off(&mut backoff) => {}
                Ok(()) = self.registration.changed() => {}
            }
        }
    }

    /// Publishes that this machine cannot join, for `fleetctl list-machines`. The record expires
    /// some time after the next attempt.
    async fn publish_duplicate(&self, registration: &Registration) {
        // cover the pause and the next attempt, which may observe the other machine's lease for
        // twice its time; the third `ttl` is a margin
        let ttl = registration.ttl * 3 + MAX_JOIN_DELAY;
        let published = self.registry.report_duplicate(&registration.machine, ttl);
        if let Err(error) = published.await {
            tracing::debug!(%error, "publishing the duplicate machine-id failed");
        }
    }

    fn report_unreachable(&self, error: &JoinError) {
        let refusal = match error {
            JoinError::Registry(error)
                if error.is_out_of_space() && self.registry.is_external() =>
            {
                Some("compact the history of etcd, defragment it and disarm its alarm")
            }
            JoinError::Registry(error) if error.is_denied() => {
                Some("check the etcd user, and grant it readwrite on etcd_key_prefix")
            }
            _ => None,
        };
        let (servers, remedy, cause) = (
            &self.servers,
            refusal.unwrap_or(self.remedy),
            root_cause(error),
        );
        tracing::warn!(servers, cause, remedy, "waiting for the cluster's store");
        notify::status(&format!("Waiting for {servers}: {cause}"));
        if self.may_have_no_cluster {
            // "fleetctl cluster init" or "join" comes next
            notify::ready();
        }
    }

    fn publish(&self, membership: &Membership) {
        let machine = &membership.machine;
        let is_known = self.membership.borrow().as_ref().is_some_and(|current| {
            (current.lease, current.generation) == (membership.lease, membership.generation)
        });
        if is_known {
            tracing::info!(id = %machine.id, "updated the registration");
        } else {
            self.membership.send_replace(Some(membership.clone()));
            tracing::info!(id = %machine.id, address = machine.address, "joined the cluster");
        }
        notify::status(&format!("Member of the cluster as {}", machine.id));
        notify::ready();
    }
}

/// Renews the lease while the registration is updated, which waits for the disks of the store.
async fn renew_while_valid(registry: &Registry, membership: Option<Membership>) -> Infallible {
    if let Some(membership) = membership {
        tokio::select! {
            LeaseExpired = membership.keep_alive() => {}
            () = membership.registration_overwritten() => {}
            () = registry.required_epoch_after(membership.machine.min_epoch) => {}
        }
    }
    std::future::pending().await
}

fn report_refusal(machine: &Machine, error: &JoinError) {
    let cause = root_cause(error);
    tracing::error!(id = %machine.id, address = machine.address, cause, "cannot join the cluster");
    notify::status(&format!("Cannot join the cluster: {cause}"));
    // only an operator can change that, and the boot of the machine must not wait for it
    notify::ready();
}

/// Logs a loss of etcd once, when most of the lease's time has passed without a renewal.
async fn log_missed_renewals(membership: &Membership) -> Infallible {
    let mut renewals = membership.renewals();
    loop {
        let last_renewal = *renewals.borrow_and_update();
        sleep_until(last_renewal + membership.exclusive_for()).await;
        if !membership.is_overdue() {
            continue;
        }
        tracing::error!("{HEARTBEAT_LOST}");
        if renewals.changed().await.is_err() {
            return std::future::pending().await;
        }
        tracing::info!("lease renewals succeed again");
    }
}

/// The error and its root cause in one line. The errors between them only repeat both.
fn root_cause(error: &JoinError) -> String {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    match causes.last() {
        Some(root) => format!("{error}: {root}"),
        None => error.to_string(),
    }
}

/// Returns the current membership. Waits until there is one.
pub(crate) async fn next_membership(receiver: &mut MembershipReceiver) -> Membership {
    loop {
        if let Some(membership) = receiver.borrow_and_update().clone() {
            return membership;
        }
        membership_changed(receiver).await;
    }
}

/// Waits until the membership changes.
pub(crate) async fn membership_changed(receiver: &mut MembershipReceiver) {
    if receiver.changed().await.is_err() {
        // the daemon is stopping, and will stop the caller as well
        std::future::pending::<()>().await;
    }
}
