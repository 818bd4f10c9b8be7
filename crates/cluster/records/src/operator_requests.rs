//! What operators request through the API: to cordon a machine, to move a unit, to forget a lost
//! machine.

use etcd_access::Error;
use etcd_client::{Compare, CompareOp, Txn};
use model::event::{Event, EventKind};
use model::format_time_span;
use model::{Cordon, MachineId};
use unitfile::UnitName;

use crate::{EventBatch, Leadership, Registry, compare, records};

impl Registry {
    /// Cordons a machine or, with `None`, uncordons it. The machine may be lost or unknown. A
    /// request that changes nothing writes no event. The event names `author`, unless that is empty.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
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
        let event = with_author(cordon_event(machine, cordon), author);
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
    pub async fn forget(&self, machine: &MachineId) -> Result<(), Error> {
        let txn = Txn::new().and_then([self.keyspace.put(machine, &records::Forgotten {})]);
        self.etcd.txn("forgetting a machine", txn).await.map(drop)
    }
}

impl Leadership {
    /// Lets a drain that has reached its deadline move all remaining units at once. Returns the revision,
    /// or `None` if an operator has changed the cordon, or another machine leads.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn hasten_drain(
        &self,
        machine: &MachineId,
        cluster: &model::Cluster,
    ) -> Result<Option<i64>, Error> {
        let (registry, keyspace) = (&self.registry, &self.registry.keyspace);
        let Some(cordon) = cluster.cordons.get(machine) else {
            return Ok(None);
        };
        let cordon = Cordon {
            drain: Some(u32::MAX),
            deadline: None,
            ..cordon.clone()
        };
        let event = with_author(cordon_event(machine, Some(&cordon)), "its deadline");
        let mut writes = vec![keyspace.put(machine, &cordon)];
        writes.extend(
            EventBatch::new(registry, &self.machine, vec![event]).map(|it| it.put(registry)),
        );
        let key = keyspace.key::<Cordon>(machine);
        let txn = Txn::new()
            .when([
                self.is_leader(),
                compare::exists(key.clone()),
                compare::written_until(key, cluster.revision),
            ])
            .and_then(writes);
        let response = registry.etcd.txn("hastening a drain", txn).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok(response.succeeded().then_some(revision))
    }
}

/// Names the operator before the reason, whose end may be cut off.
fn with_author(event: Event, author: &str) -> Event {
    let reason = match (author, event.reason.as_str()) {
        ("", _) => return event,
        (author, "") => format!("by {author}"),
        (author, reason) => format!("by {author}; {reason}"),
    };
    event.with_reason(reason)
}

/// Describes a cordon, such as "2 units at a time, units retained for 10min: kernel update".
fn cordon_event(machine: &MachineId, cordon: Option<&Cordon>) -> Event {
    let Some(cordon) = cordon else {
        return Event::new(EventKind::Uncordoned).on_machine(machine);
    };
    let kind = match cordon.drain {
        None => EventKind::Cordoned,
        Some(_) => EventKind::Draining,
    };
    let mut terms = Vec::new();
    match cordon.drain {
        None => {}
        Some(u32::MAX) => terms.push("all units at once".to_owned()),
        Some(1) => terms.push("one unit at a time".to_owned()),
        Some(max) => terms.push(format!("{max} units at a time")),
    }
    if !cordon.grace.is_zero() {
        let grace = format_time_span(cordon.grace.as_secs());
        terms.push(format!("units retained for {grace} while it is lost"));
    }
    let reason = match (terms.is_empty(), cordon.reason.is_empty()) {
        (true, _) => cordon.reason.clone(),
        (false, true) => terms.join(", "),
        (false, false) => format!("{}: {}", terms.join(", "), cordon.reason),
    };
    Event::new(kind).on_machine(machine).with_reason(reason)
}
