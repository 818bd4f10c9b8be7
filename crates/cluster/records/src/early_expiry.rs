//! Ends the lease of an unreachable machine before its time.

use etcd_access::{Error, txn_records};
use etcd_client::{Compare, CompareOp, Txn};
use model::{Cluster, Machine, MachineId};

use crate::Registry;

impl Registry {
    /// Deletes a machine's registration and revokes its lease. `cluster` has the machines and the
    /// claims, from before the machine was found unreachable. Returns whether the lease has ended.
    ///
    /// A machine keeps its lease if it does not [allow this](Cluster::may_expire_early), or if its
    /// registration or any claim was written since.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. The lease expires by itself then.
    #[boxed::future]
    pub async fn expire_early(
        &self,
        machine: &MachineId,
        cluster: &Cluster,
    ) -> Result<bool, Error> {
        if !cluster.may_expire_early(machine) {
            return Ok(false);
        }
        let key = self.machine_key(machine);
        // Delete the registration first, because a transaction can have conditions and a revocation
        // cannot. Without its registration, the machine can make no new claim.
        let txn = Txn::new()
            .when([
                Compare::mod_revision(key, CompareOp::Less, cluster.revision + 1),
                self.no_claim_since(cluster.revision),
            ])
            .and_then([
                self.keyspace.get::<Machine>(machine),
                self.keyspace.delete::<Machine>(machine),
            ]);
        let response = self.etcd.txn("ending a lease early", txn).await?;
        let Some(lease) = txn_records(&response).first().map(|record| record.lease()) else {
            return Ok(false);
        };
        self.etcd.revoke_lease(lease).await.map(|()| true)
    }
}
