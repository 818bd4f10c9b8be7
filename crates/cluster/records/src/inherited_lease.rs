//! The lease of a machine between two processes of fleetd.

use etcd_access::Error;
use etcd_client::Txn;
use model::Machine;
use model::volume::{Replica, VolumeName};

use crate::{Membership, compare};

/// The membership that an earlier fleetd of this boot has left.
#[derive(Debug, Clone)]
pub struct InheritedLease {
    /// The membership.
    pub membership: Membership,
}

impl InheritedLease {
    /// Waits until the next fleetd has registered, or the registration is gone.
    #[boxed::future]
    pub async fn superseded(&self) {
        let registry = &self.membership.registry;
        let key = registry.machine_key(&self.membership.machine.id);
        registry
            .wait_while(key, |record| {
                record.mod_revision() == self.membership.revision
            })
            .await;
    }

    /// Tells the cluster that fleetd is down: the machine does not lead, and its `replicas` fall behind.
    /// Returns false if the next fleetd has registered.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn announce_restart(&mut self, replicas: &[VolumeName]) -> Result<bool, Error> {
        let (registry, machine) = (&self.membership.registry, &self.membership.machine);
        let (keyspace, id) = (&registry.keyspace, &machine.id);
        let restarting = Machine {
            restarting: true,
            ..machine.clone()
        };
        let txn = Txn::new()
            .when([compare::written_at(
                registry.machine_key(id),
                self.membership.revision,
            )])
            .and_then([
                keyspace.put_on_lease(id, &restarting, self.membership.lease),
                keyspace.get::<Machine>(id),
            ])
            .or_else([keyspace.get::<Machine>(id)]);
        let response = registry.etcd.txn("announcing a restart", txn).await?;
        // read the outcome from the record: an earlier attempt may have been executed
        let found = etcd_access::txn_records(&response).into_iter().next();
        let stored = found.and_then(|record| keyspace.decode::<Machine>(&record));
        let Some(stored) = stored.filter(|stored| stored.value.restarting) else {
            return Ok(false);
        };
        self.membership.revision = stored.mod_revision;
        self.membership.resign().await?;
        for name in replicas {
            let txn = Txn::new()
                .when([compare::written_at(
                    registry.machine_key(id),
                    stored.mod_revision,
                )])
                .and_then([keyspace.delete::<Replica>(&(id.clone(), name.clone()))]);
            registry.etcd.txn("withdrawing a replica", txn).await?;
        }
        Ok(true)
    }
}
