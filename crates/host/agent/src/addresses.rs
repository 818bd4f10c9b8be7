//! The addresses of the units on this machine (`Address=`).
//!
//! systemd runs a service for each address, which has the address only while this machine is granted
//! it: see the crate `address`. The agent grants the addresses that it has claimed, renews the grants
//! with the machine's lease, and releases a claim when the machine does not have the address any more.
//!
//! A *claim* is the record that reserves an address for one machine of the cluster. A *grant* is a
//! local file that tells the service until when it may keep the address. A *need* is a grant that
//! is not valid yet, and only tells the service to wait. A *tenure* is the time in which a claim is
//! certain: until the machine joins again, or the records are restored.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use address::{AddressFiles, Grant};
use agent_plan::{Claim, Failure, Subject, Wait};
use model::Assignment;
use model::address::address_service;
use records::OwnClaim;
use systemd::Systemd;
use tokio::time::sleep;
use unitfile::UnitName;

use crate::claims::{Claims, Tenure};
use crate::publisher::Publisher;

mod granted;
mod service;

use granted::{GrantedAddress, Problem};
use parking_lot::Mutex;
use service::{AddressService, CHECK_PAUSE};

/// Pause between two checks of an address that cannot be added for the time being.
const PROBLEM_CHECK_PAUSE: Duration = Duration::from_millis(500);

/// The addresses that units need. The value is `None` until this machine has claimed the address.
type Needed = BTreeMap<IpAddr, Option<GrantedAddress>>;

/// The addresses that the units need, and those that this machine may have.
#[derive(Debug)]
pub(crate) struct Addresses {
    claims: Arc<Claims>,
    systemd: Arc<dyn Systemd>,
    publisher: Arc<Publisher>,
    files: AddressFiles,
    needed: Mutex<Needed>,
}

impl Addresses {
    pub(crate) fn new(
        directory: &Path,
        claims: Arc<Claims>,
        systemd: Arc<dyn Systemd>,
        publisher: Arc<Publisher>,
    ) -> Self {
        Addresses {
            claims,
            systemd,
            publisher,
            files: AddressFiles::new(directory),
            needed: Mutex::default(),
        }
    }

    /// Calls `f` under the lock, so that the grant cannot be revoked meanwhile. Returns `None` if
    /// the address is not granted.
    fn with_grant<T>(&self, ip: IpAddr, f: impl FnOnce(&mut GrantedAddress) -> T) -> Option<T> {
        self.needed.lock().get_mut(&ip)?.as_mut().map(f)
    }

    /// Returns the addresses that the units of this machine need, and whether the machine has them.
    pub(crate) fn states(&self) -> BTreeMap<IpAddr, bool> {
        let state = |ip: &IpAddr| (*ip, self.files.report(*ip).added);
        self.needed.lock().keys().map(state).collect()
    }

    /// Returns why the machine does not have an address that it has claimed.
    pub(crate) fn problem(&self, ip: IpAddr) -> Option<String> {
        let problem = self.with_grant(ip, |granted| granted.problem.clone())??;
        // ask the service again: systemd starts the unit as soon as the service has solved its
        // problem, before the next check
        let is_solved = problem.is_from_service && self.files.report(ip).problem.is_empty();
        (!is_solved).then_some(problem.text)
    }

    /// Claims an address. [`serve`](Self::serve) then gives it to the machine.
    pub(crate) async fn acquire(
        &self,
        claim: &Claim,
        assignment: Option<&Assignment>,
    ) -> Result<(), Failure> {
        let Subject::Address {
            address,
            start_first,
        } = claim.subject.clone()
        else {
            return Err(Failure::permanent("only an address can be granted"));
        };
        let ip = address.ip();
        let need = Grant {
            address,
            start_first,
            until: Duration::ZERO,
        };
        self.write_need(&need);
        let tenure = self.claims.tenure()?;
        // write the claim unless it is current, in which case only the unit or the options of the
        // address have changed
        let has_current_claim =
            self.with_grant(ip, |granted| self.claims.is_current(&granted.tenure)) == Some(true);
        if !has_current_claim {
            self.write_claim(&tenure, claim, assignment, &need).await?;
        }
        // carry over what was last reported, so that events and warnings are not repeated
        let earlier = self.with_grant(ip, |granted| (granted.is_reported, granted.problem.take()));
        let (is_reported, problem) = earlier.unwrap_or((self.files.report(ip).added, None));
        let granted = GrantedAddress {
            need,
            unit: claim.unit.clone(),
            tenure: tenure.clone(),
            is_reported,
            problem,
        };
        self.needed.lock().insert(ip, Some(granted));
        self.claims.confirm(claim, tenure);
        Ok(())
    }

    /// Writes the claim on an address. Fails while another machine may have the address.
    async fn write_claim(
        &self,
        tenure: &Tenure,
        claim: &Claim,
        assignment: Option<&Assignment>,
        need: &Grant,
    ) -> Result<(), Failure> {
        let ip = need.address.ip();
        let written = self
            .claims
            .write(tenure, claim, assignment, OwnClaim::None)
            .await;
        if let Err(failure) = written {
            let is_claimed_elsewhere = matches!(failure.wait(), Some(Wait::Address(..)));
            if is_claimed_elsewhere {
                // give the address up, and let the service wait
                self.revoke(ip).await;
                self.write_need(need);
            }
            return Err(failure);
        }
        // If m1 has the address and restored records lack its claim, the claim of m2 succeeds. m2
        // must then wait until m1 has given the address up. m1 has a grant, and need not wait.
        let grant = self.files.read_grant(ip);
        let is_first_grant = grant.is_none_or(|grant| grant.until.is_zero());
        if is_first_grant {
            self.claims.check_rollback(claim)?;
        }
        Ok(())
    }

    /// Tells the service of an address that a unit needs it, before this machine has claimed it.
    fn write_need(&self, need: &Grant) {
        let ip = need.address.ip();
        self.needed.lock().entry(ip).or_default();
        if self.files.read_grant(ip).is_none()
            && let Err(error) = self.files.grant(need)
        {
            tracing::warn!(address = %need.address, %error, "cannot ask for an address");
        }
    }

    /// Renews the grant of an address with the machine's lease, and checks its service. Calls
    /// `on_problem` when its [problem](Self::problem) changes. Returns when the address must be claimed
    /// again.
    pub(crate) async fn serve(&self, ip: IpAddr, on_problem: impl Fn()) {
        let Some(tenure) = self.with_grant(ip, |granted| granted.tenure.clone()) else {
            return;
        };
        let mut renewals = tenure.membership.renewals();
        let service = AddressService::new(&*self.systemd, &self.files, ip);
        while self.claims.is_current(&tenure) {
            renewals.borrow_and_update();
            if self.files.has_expired(ip) {
                self.record_event(ip, Some("the machine's lease was not renewed in time"));
            }
            let is_granted = || self.with_grant(ip, |_| ()).is_some();
            let renewed = self.with_grant(ip, |granted| self.files.grant(&granted.grant()));
            // empty if the machine has the address, or is about to get it
            let problem = match renewed {
                None => return,
                Some(Ok(())) => service.check(is_granted).await,
                Some(Err(error)) => format!("cannot grant {ip}: {error}"),
            };
            let report = self.files.report(ip);
            let is_added = problem.is_empty() && report.added;
            if is_added {
                self.record_event(ip, None);
            } else if !report.added && !report.problem.is_empty() {
                self.record_event(ip, Some(&report.problem));
            }
            let problem = (!problem.is_empty()).then(|| Problem {
                is_from_service: report.problem == problem,
                text: problem,
            });
            let has_changed = self.with_grant(ip, |granted| granted.set_problem(problem));
            if has_changed == Some(true) {
                on_problem();
            }
            tokio::select! {
                Ok(()) = renewals.changed() => {}
                () = sleep(PROBLEM_CHECK_PAUSE), if !is_added => {}
                else => return,
            }
        }
    }

    /// Records an event if the machine has got or lost an address since the previous one. `loss` is the
    /// reason for which it does not have the address.
    fn record_event(&self, ip: IpAddr, loss: Option<&str>) {
        if let Some(event) = self.with_grant(ip, |granted| granted.event(loss)).flatten() {
            self.publisher.push_event(event);
        }
    }

    /// Renews the grants of all addresses, for a machine that leaves the cluster. Never returns.
    pub(crate) async fn renew_granted(&self) {
        let addresses = Vec::from_iter(self.needed.lock().keys().copied());
        let renewals = addresses.into_iter().map(|ip| self.serve(ip, || ()));
        futures_util::future::join_all(renewals).await;
        std::future::pending().await
    }

    /// Releases the addresses of a unit that is down, or runs on another machine.
    pub(crate) async fn release_of(&self, unit: &UnitName) {
        let addresses = Vec::from_iter(self.needed.lock().keys().copied());
        for ip in addresses {
            if self.with_grant(ip, |granted| granted.unit == *unit) == Some(true) {
                self.release(ip).await;
            }
        }
    }

    /// Takes an address away from this machine, and then releases the claim. Repeats that until the
    /// records answer.
    pub(crate) async fn release(&self, ip: IpAddr) {
        self.revoke(ip).await;
        if let Some(name) = address_service(ip) {
            self.claims.forget(&name);
            let what = format!("release the claim on {ip}");
            let delete = || self.claims.delete(&name);
            self.claims.repeat(&what, delete).await;
        }
    }

    /// Revokes the grant of an address and waits until the machine does not have the address.
    async fn revoke(&self, ip: IpAddr) {
        self.needed.lock().remove(&ip);
        let files = &self.files;
        while !files.revoke(ip).unwrap_or(false) || !files.is_gone(ip) {
            sleep(CHECK_PAUSE).await;
        }
        files.forget(ip);
    }
}
