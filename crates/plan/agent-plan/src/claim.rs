//! The exclusive right of a machine to run a fenced unit or to have an address.
//!
//! [`model::fence`] describes the protocol, which is the same for both.
//!
//! A *rollback* here is a restore of the records to an earlier state, which may lose claims.

use std::sync::Arc;
use std::time::Duration;

use model::address::{self, UnitAddress, address_service};
use model::fence::{max_stop_time, stopped_after};
use model::{MachineId, UnitSpec};
use unitfile::UnitName;

use crate::failure::Failure;
use crate::version::Version;
use crate::wait::Wait;

/// A claim that a unit needs while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The name in the records: the fenced unit, or the service that adds the address.
    pub name: UnitName,
    /// The unit that needs the claim.
    pub unit: UnitName,
    /// What the claim protects.
    pub subject: Subject,
}

/// What only one machine may have at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// The processes of a unit with `Fence=yes`.
    Unit(Arc<Version>),
    /// A value of `Address=`.
    Address {
        /// The address.
        address: UnitAddress,
        /// Whether the unit starts before the machine has the address (`MoveOrder=start-first`).
        start_first: bool,
    },
}

/// A claim that the records have, or have had, for this machine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hold {
    /// The claim, if this agent has acquired it since the machine last joined and since the latest
    /// rollback of the records. Otherwise another machine may have it by now.
    pub confirmed: Option<Claim>,
    /// Why the machine lacks the address, although it has the claim.
    pub problem: Option<String>,
}

impl Claim {
    /// The claim of a version with `Fence=yes`.
    pub(crate) fn of_fenced(version: &Arc<Version>) -> Option<Claim> {
        let unit = &version.spec.names.record;
        version.spec.requirements.fence.then(|| Claim {
            name: unit.clone(),
            unit: unit.clone(),
            subject: Subject::Unit(Arc::clone(version)),
        })
    }

    /// The claims on the addresses of a unit.
    pub(crate) fn of_addresses(spec: &UnitSpec) -> impl Iterator<Item = Claim> {
        spec.requirements.addresses.iter().filter_map(|address| {
            Some(Claim {
                name: address_service(address.ip())?,
                unit: spec.names.record.clone(),
                subject: Subject::Address {
                    address: address.clone(),
                    start_first: spec.requirements.start_first,
                },
            })
        })
    }

    /// How long it takes, after a lease of `ttl` has ended, until the unit has certainly stopped or
    /// the address is gone.
    ///
    /// # Errors
    /// The unit cannot be fenced, because it may never stop.
    pub fn gone_after(&self, ttl: Duration) -> Result<Duration, Failure> {
        match &self.subject {
            Subject::Unit(version) => max_stop_time(&self.unit, &version.file)
                .map(|stop_time| stopped_after(ttl, stop_time))
                .map_err(|error| Failure::permanent(error.to_string())),
            Subject::Address { .. } => Ok(address::gone_after(ttl)),
        }
    }

    /// The wait for another machine that has the claim.
    pub fn held_by(&self, machine: MachineId) -> Wait {
        match &self.subject {
            Subject::Unit(_) => Wait::Claim(machine),
            Subject::Address { address, .. } => Wait::Address(address.ip(), machine),
        }
    }

    /// The wait for machines whose claim a rollback of the records may have removed.
    pub fn after_rollback(&self) -> Wait {
        match &self.subject {
            Subject::Unit(_) => Wait::ClaimAfterRollback,
            Subject::Address { address, .. } => Wait::AddressAfterRollback(address.ip()),
        }
    }

    /// The failure for a record of the claim, with this key, that cannot be read.
    pub fn malformed(&self, key: String) -> Failure {
        match &self.subject {
            // report a failure instead of a wait, which would stop a running unit
            Subject::Unit(_) => Failure::transient(format!(
                "malformed claim {key}; delete it once the unit runs nowhere (Fence=)"
            )),
            Subject::Address { address, .. } => {
                Wait::MalformedAddressClaim(address.ip(), key).into()
            }
        }
    }
}
