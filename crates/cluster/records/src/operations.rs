//! Writing operations: the API requests them, the leader carries them out.

use etcd_access::Error;
use etcd_client::Txn;
use model::operation::{Operation, OperationWrite, RecordWrite};

use crate::records::MoveRequest;
use crate::{EventBatch, Leadership, Registry, compare};

impl Registry {
    /// Writes an operation. With `expected`, it returns false if the record has another revision.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time, or the record is too large.
    pub async fn put_operation(
        &self,
        subject: &str,
        operation: &Operation,
        expected: Option<i64>,
    ) -> Result<bool, Error> {
        self.put_if_written_at(
            "writing an operation",
            &subject.to_owned(),
            operation,
            expected,
        )
        .await
    }
}

impl Leadership {
    /// Advances an operation. Returns the revision, or `None` if nothing was written: a client has
    /// changed the operation, or another machine leads.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn advance_operation(&self, write: &OperationWrite) -> Result<Option<i64>, Error> {
        let (registry, keyspace) = (&self.registry, &self.registry.keyspace);
        let subject = &write.subject;
        let is_unchanged = compare::written_at(keyspace.key::<Operation>(subject), write.revision);
        let mut writes = match &write.record {
            RecordWrite::Keep => Vec::new(),
            RecordWrite::Put(operation) => vec![keyspace.put(subject, operation)],
            RecordWrite::Delete => vec![keyspace.delete::<Operation>(subject)],
        };
        if let Some((unit, machine)) = write.move_request.clone() {
            writes.push(keyspace.put(&unit, &MoveRequest::from(machine)));
        }
        writes.extend(write.removals.iter().flat_map(|it| keyspace.destroy(it)));
        let events = EventBatch::new(registry, &self.machine, write.events.clone());
        writes.extend(events.map(|batch| batch.put(registry)));
        let txn = Txn::new()
            .when([self.is_leader(), is_unchanged])
            .and_then(writes);
        let response = registry.etcd.txn("advancing an operation", txn).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok(response.succeeded().then_some(revision))
    }
}
