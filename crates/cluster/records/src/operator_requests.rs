//! What operators request through the API: to cordon a machine, to move a unit, to forget a lost
//! machine.

use etcd_access::Error;
use etcd_client::{Compare, CompareOp, Txn};
use model::event::Event;
use model::{Cordon, MachineId};
use unitfile::UnitName;

use crate::{EventBatch, Registry, compare, records};

impl Registry {
    /// Cordons a machine or, with `None`, uncordons it. The machine may be lost or unknown. A
    /// request that changes nothing writes no event. The event names `author`, unless that is empty.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn cordon(
        &self,
        machine: &MachineId,
        cordon: Option<&Cordon>,
        author: &str,
    ) -> Result<(), Error> {
        let key = self.keyspace.key::<Cordon>(machine);
        let (is_in_effect, write) = match cordon {
            Some(cordon) => (
                Compare::value(key, CompareOp::Equal, records::encode(cordon)),
                self.keyspace.put(machine, cordon),
            ),
            None => (
                compare::absent(key),
                self.keyspace.delete::<Cordon>(machine),
            ),
        };
        let event = Event::of_cordon(machine, cordon, author);
        let event_batch = EventBatch::new(self, machine, vec![event]);
        let mut writes = vec![write];
        writes.extend(event_batch.map(|batch| batch.put(self)));
        let txn = Txn::new().when([is_in_effect]).or_else(writes);
        self.etcd.txn("cordoning a machine", txn).await.map(drop)
    }

    /// Requests that the leader moves a unit to a machine. The leader refuses if the machine may
    /// not run the unit.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn request_move(
        &self,
        unit: &UnitName,
        request: &records::MoveRequest,
        author: &str,
    ) -> Result<(), Error> {
        let machine = &request.machine;
        let event = Event::requested(unit, "move", author).on_machine(machine);
        let mut writes = vec![self.keyspace.put(unit, request)];
        writes.extend(EventBatch::new(self, machine, vec![event]).map(|batch| batch.put(self)));
        let txn = Txn::new().and_then(writes);
        self.etcd.txn("moving a unit", txn).await.map(drop)
    }

    /// Forgets a lost machine: its units are not retained any longer. Has no effect on a live
    /// machine.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn forget(&self, machine: &MachineId) -> Result<(), Error> {
        let txn = Txn::new().and_then([self.keyspace.put(machine, &records::Forgotten {})]);
        self.etcd.txn("forgetting a machine", txn).await.map(drop)
    }
}
