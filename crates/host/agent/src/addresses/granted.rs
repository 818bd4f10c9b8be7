//! An address that this machine has claimed: its grant and its events.

use address::{Grant, boot_time};
use model::event::{Event, EventKind};
use records::Membership;
use tokio::time::Instant;

use super::NeededAddress;

/// An address that this machine has claimed.
#[derive(Debug, Clone)]
pub(super) struct GrantedAddress {
    pub(super) needed: NeededAddress,
    /// Under which the address was claimed.
    pub(super) membership: Membership,
    /// The latest rollback of etcd at that time.
    pub(super) rollback: Option<Instant>,
    /// Whether the machine has the address according to the latest event.
    pub(super) is_reported: bool,
}

impl GrantedAddress {
    /// Returns a grant that ends with the machine's lease.
    pub(super) fn grant(&self) -> Grant {
        // If this process is suspended between these lines, the grant ends too early, not too late.
        let now = boot_time();
        let lease_end = *self.membership.renewals().borrow() + self.membership.ttl;
        let remaining = lease_end.saturating_duration_since(Instant::now());
        Grant {
            address: self.needed.address.clone(),
            start_first: self.needed.start_first,
            until: now + remaining,
        }
    }

    /// Returns the event for an address that was added, or lost for a reason, once for each change.
    pub(super) fn event(&mut self, loss: Option<&str>) -> Option<Event> {
        let is_added = loss.is_none();
        if std::mem::replace(&mut self.is_reported, is_added) == is_added {
            return None;
        }
        let NeededAddress { address, unit, .. } = &self.needed;
        let event = match loss {
            None => Event::new(EventKind::AddressAdded).with_reason(address.to_string()),
            Some(loss) => {
                Event::new(EventKind::AddressLost).with_reason(format!("{address}: {loss}"))
            }
        };
        Some(event.for_unit(unit).on_machine(&self.membership.machine.id))
    }
}
