//! The addresses of the units on this machine (`Address=`).
//!
//! systemd runs a service for each address, which has the address only while this machine is granted
//! it: see the crate `address`. The agent claims the addresses that units need, renews the grants with
//! the machine's lease, and releases the claim of an address when the machine does not have it any more.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use address::{AddressFiles, Grant};
use agent_plan::{Failure, Wait};
use model::address::{UnitAddress, address_of_service, address_service, gone_after};
use model::{Assignment, MachineId};
use records::{ClaimOutcome, Membership, Registry};
use systemd::Systemd;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use crate::failure::with_causes;
use crate::fence::{Fence, claim_backoff, unaware_of_rollback};
use crate::publisher::Publisher;
use crate::task_result::TaskResult;

mod granted;
mod problems;
mod service;

use granted::GrantedAddress;
use problems::Problems;
use service::AddressService;

/// Pause between attempts to read the claims of an earlier agent.
const READ_PAUSE: Duration = Duration::from_secs(5);
/// Pause between two checks of a service that is about to add or remove its address.
const CHECK_PAUSE: Duration = Duration::from_millis(10);
/// Pause between two checks of an address that cannot be added for the time being.
const PROBLEM_CHECK_PAUSE: Duration = Duration::from_millis(500);
/// How long a unit may wait for another machine to release its address before that is a problem.
const PATIENCE: Duration = Duration::from_secs(3);

/// An address that a unit on this machine needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NeededAddress {
    pub(crate) address: UnitAddress,
    pub(crate) unit: UnitName,
    pub(crate) assignment: Option<Assignment>,
    pub(crate) start_first: bool,
    /// Whether the unit is starting while its previous machine is expected to keep the address.
    pub(crate) is_before_handover: bool,
}

pub(crate) type NeededAddresses = BTreeMap<IpAddr, NeededAddress>;

/// The addresses that the units need, and those that this machine may have.
#[derive(Debug)]
pub(crate) struct Addresses<S> {
    registry: Registry,
    systemd: Arc<S>,
    publisher: Arc<Publisher>,
    /// Has the membership under which claims are released.
    fence: Arc<Fence<S>>,
    files: AddressFiles,
    /// None until the agent has adopted the units.
    needed: watch::Sender<Option<NeededAddresses>>,
    granted: Mutex<BTreeMap<IpAddr, GrantedAddress>>,
    pub(crate) problems: Problems,
}

impl<S: Systemd> Addresses<S> {
    pub(crate) fn new(
        directory: &Path,
        registry: Registry,
        systemd: Arc<S>,
        publisher: Arc<Publisher>,
        fence: Arc<Fence<S>>,
    ) -> Self {
        Addresses {
            registry,
            systemd,
            publisher,
            fence,
            files: AddressFiles::new(directory),
            needed: watch::Sender::default(),
            granted: Mutex::default(),
            problems: Problems::new(AddressFiles::new(directory)),
        }
    }

    pub(crate) fn set_needed(&self, needed: NeededAddresses) {
        self.needed.send_if_modified(|known| {
            let is_new = known.as_ref() != Some(&needed);
            *known = Some(needed);
            is_new
        });
    }

    fn granted(&self) -> MutexGuard<'_, BTreeMap<IpAddr, GrantedAddress>> {
        self.granted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the service of an address that a unit needs it, before this machine has claimed it.
    fn write_need(&self, needed: &NeededAddress) {
        if self.files.read_grant(needed.address.ip()).is_some() {
            return;
        }
        let need = Grant {
            address: needed.address.clone(),
            start_first: needed.start_first,
            until: Duration::ZERO,
        };
        if let Err(error) = self.files.grant(&need) {
            tracing::warn!(address = %need.address, %error, "cannot ask for an address");
        }
    }

    /// Writes the grant of an address, which ends with the machine's lease. Does nothing if the grant
    /// was revoked.
    fn write_grant(&self, ip: IpAddr) -> Result<(), Failure> {
        // the lock keeps a grant that is being revoked from being written again
        let granted = self.granted();
        granted
            .get(&ip)
            .map_or(Ok(()), |it| self.files.grant(&it.grant()))
            .map_err(|error| Failure::transient(format!("cannot grant {ip}: {error}")))
    }

    /// Returns the addresses that the units of this machine need, and whether the machine has them.
    pub(crate) fn states(&self) -> BTreeMap<IpAddr, bool> {
        let needed = self.needed.borrow();
        let addresses = needed.iter().flat_map(BTreeMap::keys);
        addresses
            .map(|ip| (*ip, self.files.report(*ip).added))
            .collect()
    }

    /// Gives this machine the addresses that its units need, and gives up all others. Never returns.
    pub(crate) async fn run(
        self: &Arc<Self>,
        mut memberships: watch::Receiver<Membership>,
        results: mpsc::UnboundedSender<TaskResult>,
    ) {
        let mut needed = self.needed.subscribe();
        // the sender belongs to `self`
        let _ = needed.wait_for(Option::is_some).await;
        let (mut tasks, mut in_progress) = (JoinSet::new(), BTreeSet::new());
        // an earlier agent may have claimed addresses that no unit needs any more
        let mut unchecked = true;
        loop {
            let membership = memberships.borrow_and_update().clone();
            let mut addresses = Vec::new();
            if unchecked && let Ok(claims) = membership.claims().await {
                addresses.extend(claims.keys().filter_map(address_of_service));
                unchecked = false;
            }
            addresses.extend(
                needed
                    .borrow_and_update()
                    .iter()
                    .flatten()
                    .map(|(ip, _)| *ip),
            );
            for ip in addresses {
                if in_progress.insert(ip) {
                    let address = AddressTask {
                        ip,
                        needed: needed.clone(),
                        memberships: memberships.clone(),
                        results: results.clone(),
                    };
                    tasks.spawn(Arc::clone(self).keep_address(address));
                }
            }
            tokio::select! {
                Ok(()) = needed.changed() => {}
                Some(Ok(ip)) = tasks.join_next() => drop(in_progress.remove(&ip)),
                Ok(()) = memberships.changed() => unchecked = true,
                () = sleep(READ_PAUSE), if unchecked => {}
            }
        }
    }

    /// Claims an address and grants it for as long as a unit needs it. Then releases it.
    async fn keep_address(self: Arc<Self>, mut task: AddressTask) -> IpAddr {
        let ip = task.ip;
        let mut backoff = claim_backoff();
        let mut waiting_since = None;
        loop {
            let needed = task.needed.borrow_and_update().clone();
            let Some(needed) = needed.and_then(|mut needed| needed.remove(&ip)) else {
                break;
            };
            let membership = task.memberships.borrow_and_update().clone();
            self.write_need(&needed);
            let claimed = self.claim_address(&needed, &membership).await;
            if matches!(claimed, Ok(Claimed::Held)) {
                waiting_since = None;
            }
            let event = async {
                match claimed {
                    Ok(Claimed::HeldBy(service, _)) if needed.is_before_handover => {
                        self.problems.clear(ip, &task.results);
                        membership.wait_until_unclaimed(&service).await;
                    }
                    Ok(Claimed::Held) => self.serve_address(ip, &membership, &task.results).await,
                    Ok(Claimed::HeldBy(service, machine)) => {
                        let released = membership.wait_until_unclaimed(&service);
                        let since = *waiting_since.get_or_insert_with(Instant::now);
                        let complain = async {
                            sleep((since + PATIENCE).saturating_duration_since(Instant::now()))
                                .await;
                            let wait = Wait::Address(ip, machine);
                            self.problems.set(&needed, wait.into(), &task.results);
                            std::future::pending::<()>().await;
                        };
                        tokio::select! {
                            () = released => {}
                            () = complain => {}
                        }
                    }
                    Err(failure) => {
                        self.problems.set(&needed, failure, &task.results);
                        self.registry.back_off(&mut backoff).await;
                    }
                }
            };
            tokio::select! {
                () = event => {}
                Ok(()) = task.needed.changed() => {}
                Ok(()) = task.memberships.changed() => {}
            }
        }
        self.problems.clear(ip, &task.results);
        self.release_address(ip).await;
        ip
    }

    /// Claims an address, unless this machine holds the claim since it became a member.
    async fn claim_address(
        &self,
        needed: &NeededAddress,
        membership: &Membership,
    ) -> Result<Claimed, Failure> {
        let ip = needed.address.ip();
        let rollback = self.registry.last_rollback();
        let is_current = |granted: &GrantedAddress| {
            let lease = (granted.membership.lease, granted.membership.generation);
            lease == (membership.lease, membership.generation) && granted.rollback == rollback
        };
        if let Some(granted) = self.granted().get_mut(&ip).filter(|it| is_current(it)) {
            granted.needed = needed.clone();
            return Ok(Claimed::Held);
        }
        let service = address_service(ip).ok_or_else(|| Failure::permanent("invalid address"))?;
        let gone_after = gone_after(membership.ttl);
        let claim = membership.claim_address(
            &service,
            &needed.unit,
            needed.assignment.as_ref(),
            gone_after,
        );
        let outcome = claim.await;
        let wait = match outcome {
            Ok(ClaimOutcome::Held(_)) => {
                let noticed_after = unaware_of_rollback(membership.ttl) + gone_after;
                let may_be_elsewhere = rollback.is_some_and(|it| it.elapsed() < noticed_after);
                let grant = self.files.read_grant(ip);
                let was_granted = grant.is_some_and(|grant| !grant.until.is_zero());
                if !may_be_elsewhere || was_granted {
                    let is_reported = self.granted().get(&ip).map(|it| it.is_reported);
                    let granted = GrantedAddress {
                        needed: needed.clone(),
                        membership: membership.clone(),
                        rollback,
                        is_reported: is_reported.unwrap_or_else(|| self.files.report(ip).added),
                    };
                    self.granted().insert(ip, granted);
                    return Ok(Claimed::Held);
                }
                Wait::AddressAfterRollback(ip)
            }
            Ok(ClaimOutcome::HeldBy(machine)) => {
                self.revoke_address(ip).await;
                self.write_need(needed);
                return Ok(Claimed::HeldBy(service, machine));
            }
            Ok(ClaimOutcome::Malformed(key)) => Wait::MalformedAddressClaim(ip, key),
            Ok(ClaimOutcome::NotAssigned) => Wait::Reassigned,
            Err(error) => return Err(Failure::transient(with_causes(&error))),
        };
        Err(wait.into())
    }

    /// Renews the grant of an address with the machine's lease, and checks its service. Returns when the
    /// address must be claimed again.
    async fn serve_address(
        &self,
        ip: IpAddr,
        membership: &Membership,
        results: &mpsc::UnboundedSender<TaskResult>,
    ) {
        let mut renewals = membership.renewals();
        let mut service = AddressService::new(&*self.systemd, &self.files, ip);
        loop {
            renewals.borrow_and_update();
            let Some(granted) = self.granted().get(&ip).cloned() else {
                return;
            };
            if granted.rollback != self.registry.last_rollback() {
                return;
            }
            if self.files.has_expired(ip) {
                self.report(ip, Some("the machine's lease was not renewed in time"));
            }
            let problem = match self.write_grant(ip) {
                Ok(()) => service.check(|| self.granted().contains_key(&ip)).await,
                Err(failure) => failure.problem,
            };
            let report = self.files.report(ip);
            let is_added = problem.is_empty() && report.added;
            if is_added {
                self.report(ip, None);
            } else if !report.added && !report.problem.is_empty() {
                self.report(ip, Some(&report.problem));
            }
            if problem.is_empty() {
                self.problems.clear(ip, results);
            } else {
                self.problems
                    .set(&granted.needed, Failure::transient(problem), results);
            }
            tokio::select! {
                Ok(()) = renewals.changed() => {}
                () = sleep(PROBLEM_CHECK_PAUSE), if !is_added => {}
            }
        }
    }

    /// Records an event if the machine has got or lost an address since the previous one. `loss` is the
    /// reason for which it does not have the address.
    fn report(&self, ip: IpAddr, loss: Option<&str>) {
        let event = self.granted().get_mut(&ip).and_then(|it| it.event(loss));
        if let Some(event) = event {
            self.publisher.push_event(event);
        }
    }

    /// Renews the grants of all addresses, for a machine that leaves the cluster. Never returns.
    pub(crate) async fn renew_granted(&self) {
        let (results, _) = mpsc::unbounded_channel();
        let granted = self.granted().clone();
        let renewals = granted
            .iter()
            .map(|(ip, granted)| self.serve_address(*ip, &granted.membership, &results));
        futures_util::future::join_all(renewals).await;
        std::future::pending().await
    }

    /// Releases the addresses of a unit that is down, or runs on another machine.
    pub(crate) async fn release_of(&self, unit: &UnitName) {
        let granted = self.granted().clone();
        for (ip, granted) in granted {
            if granted.needed.unit == *unit {
                self.release_address(ip).await;
            }
        }
    }

    /// Takes an address away from this machine, and then releases the claim. Repeats that until etcd
    /// answers.
    async fn release_address(&self, ip: IpAddr) {
        self.revoke_address(ip).await;
        let Some(service) = address_service(ip) else {
            return;
        };
        let mut backoff = claim_backoff();
        loop {
            let problem = match self.fence.membership() {
                Ok(membership) => match membership.release(&service).await {
                    Ok(()) => return,
                    Err(error) => with_causes(&error),
                },
                Err(failure) => failure.problem,
            };
            tracing::warn!(%ip, problem, "cannot release the claim of an address yet");
            self.registry.back_off(&mut backoff).await;
        }
    }

    /// Revokes the grant of an address and waits until the machine does not have the address.
    async fn revoke_address(&self, ip: IpAddr) {
        self.granted().remove(&ip);
        let files = &self.files;
        while !files.revoke(ip).unwrap_or(false) || !files.is_gone(ip) {
            sleep(CHECK_PAUSE).await;
        }
        files.forget(ip);
    }
}

/// What the task that keeps one address follows.
struct AddressTask {
    ip: IpAddr,
    needed: watch::Receiver<Option<NeededAddresses>>,
    memberships: watch::Receiver<Membership>,
    results: mpsc::UnboundedSender<TaskResult>,
}

/// The outcome of an attempt to claim an address.
enum Claimed {
    /// This machine may have it.
    Held,
    /// Another machine may still have it: the name of the claim, and the machine.
    HeldBy(UnitName, MachineId),
}
