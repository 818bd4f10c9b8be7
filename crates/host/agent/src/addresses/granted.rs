//! An address that this machine has claimed: its grant and its events.

use address::Grant;
use model::event::{Event, EventKind};
use os::time::boot_time;
use tokio::time::Instant;
use unitfile::UnitName;

use crate::claims::Tenure;

/// An address that this machine has claimed.
#[derive(Debug)]
pub(super) struct GrantedAddress {
    /// The grant without its end.
    pub(super) need: Grant,
    pub(super) unit: UnitName,
    /// The tenure during which the address was claimed. The claim is certain only while it lasts.
    pub(super) tenure: Tenure,
    /// Whether the machine has the address according to the latest event.
    pub(super) is_reported: bool,
    pub(super) problem: Option<Problem>,
}

/// Why the machine does not have an address that it has claimed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) text: String,
    /// Whether it is what the service of the address has reported.
    pub(super) is_from_service: bool,
}

impl GrantedAddress {
    /// Returns a grant that ends with the machine's lease.
    pub(super) fn grant(&self) -> Grant {
        // Read the clock first. If this process is suspended between these lines, the grant ends
        // too early, not too late.
        let now = boot_time();
        let membership = &self.tenure.membership;
        let lease_end = *membership.renewals().borrow() + membership.ttl;
        let remaining = lease_end.saturating_duration_since(Instant::now());
        Grant {
            until: now + remaining,
            ..self.need.clone()
        }
    }

    /// Stores the problem, and logs a new one. Returns whether it has changed.
    pub(super) fn set_problem(&mut self, problem: Option<Problem>) -> bool {
        if self.problem == problem {
            return false;
        }
        if let Some(Problem { text, .. }) = &problem {
            let (unit, ip) = (&self.unit, self.need.address.ip());
            tracing::warn!(%unit, %ip, problem = text, "the unit does not have its address");
        }
        self.problem = problem;
        true
    }

    /// Returns the event for an address that was added, or lost for a reason, once for each change.
    pub(super) fn event(&mut self, loss: Option<&str>) -> Option<Event> {
        let is_added = loss.is_none();
        if std::mem::replace(&mut self.is_reported, is_added) == is_added {
            return None;
        }
        let (address, machine) = (&self.need.address, &self.tenure.membership.machine.id);
        let event = match loss {
            None => Event::new(EventKind::AddressAdded).with_reason(address.to_string()),
            Some(loss) => {
                Event::new(EventKind::AddressLost).with_reason(format!("{address}: {loss}"))
            }
        };
        Some(event.for_unit(&self.unit).on_machine(machine))
    }
}
