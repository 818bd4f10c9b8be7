//! Begins and advances the replacement of the cluster's CA.
//!
//! A replacement goes through phases in which the members get new certificates and then drop the
//! old CA; see [`model::ca_replacement`]. Join tokens are deleted, because each identifies the
//! cluster by its old CA.

use etcd_access::{Error, txn_records};
use etcd_client::{DeleteOptions, Txn, TxnOp};
use model::ca_replacement::Phase;
use model::{Event, EventKind, MachineId};

use super::{AuthorityRecord, CaReplacementRecord, IdentityRecords, UserRecord, decode, put};
use crate::{EventBatch, MAX_TXN_OPS, Registry, compare};

/// What is written when a replacement begins.
#[derive(Debug)]
pub struct NewAuthority {
    /// The new CA.
    pub authority: AuthorityRecord,
    /// The replacement in its first phase.
    pub replacement: CaReplacementRecord,
    /// The user who has asked for it, with a certificate of the new CA.
    pub user: Option<(String, UserRecord)>,
}

impl IdentityRecords {
    /// Returns the latest replacement of the CA.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn ca_replacement(&self) -> Result<Option<CaReplacementRecord>, Error> {
        self.read("reading the CA", self.replacement_key()).await
    }

    /// Replaces the CA, the members and the users with those of `source`, and deletes the join tokens.
    /// That takes several transactions, so no cluster may use these records meanwhile.
    ///
    /// # Errors
    /// Fails if either store does not answer in time.
    #[boxed::future]
    pub async fn copy_identity_from(&self, source: &IdentityRecords) -> Result<(), Error> {
        const COPYING: &str = "copying the identity records";
        let (list, authority) = (source.read_access_list().await?, source.authority().await?);
        let range = self.access_list_range();
        let delete = TxnOp::delete(
            range.start,
            Some(DeleteOptions::new().with_range(range.end)),
        );
        self.etcd
            .txn(COPYING, Txn::new().and_then([delete]))
            .await?;
        let mut writes =
            Vec::from_iter(authority.map(|authority| put(self.authority_key(), &authority)));
        writes.extend(
            list.ca_replacement
                .map(|replacement| put(self.replacement_key(), &replacement)),
        );
        writes.extend(
            list.members
                .iter()
                .map(|(id, member)| put(self.member_key(id), member)),
        );
        writes.extend(
            list.users
                .iter()
                .map(|(name, user)| put(self.user_key(name), user)),
        );
        for batch in writes.chunks(MAX_TXN_OPS) {
            self.etcd.txn(COPYING, Txn::new().and_then(batch)).await?;
        }
        Ok(())
    }
}

impl Registry {
    /// Writes the new CA, and withdraws all join tokens. Returns false if the CA or the user has
    /// changed after `revision`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. The replacement may have begun.
    #[boxed::future]
    pub async fn begin_ca_replacement(
        &self,
        records: &IdentityRecords,
        writer: &MachineId,
        new: &NewAuthority,
        revision: i64,
    ) -> Result<bool, Error> {
        let mut conditions = vec![compare::written_until(records.authority_key(), revision)];
        let mut writes = vec![
            put(records.authority_key(), &new.authority),
            put(records.replacement_key(), &new.replacement),
            records.delete_tokens(),
        ];
        if let Some((name, user)) = &new.user {
            let key = records.user_key(name);
            conditions.push(compare::exists(key.clone()));
            conditions.push(compare::written_until(key.clone(), revision));
            writes.push(put(key, user));
        }
        let reason = format!("by {}", new.replacement.author);
        let event = Event::new(EventKind::CaReplacing).with_reason(reason);
        writes.extend(EventBatch::new(self, writer, vec![event]).map(|batch| batch.put(self)));
        let txn = Txn::new()
            .when(conditions)
            .and_then(writes)
            .or_else([TxnOp::get(records.authority_key(), None)]);
        let response = self.etcd.txn("replacing the CA", txn).await?;
        // an equal record counts as success, because the client repeats a request whose answer was
        // lost
        let existing = txn_records(&response).first().and_then(decode);
        Ok(response.succeeded() || existing.as_ref() == Some(&new.authority))
    }

    /// Moves a replacement to another phase, unless it is no longer as in `present`. `outcome` is the
    /// reason in the event of the last phase.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn advance_ca_replacement(
        &self,
        records: &IdentityRecords,
        writer: &MachineId,
        present: &CaReplacementRecord,
        phase: Phase,
        outcome: &str,
    ) -> Result<(), Error> {
        let key = records.replacement_key();
        let stored = records.get("reading the CA", key.clone()).await?;
        let Some(stored) = stored.filter(|record| decode(record).as_ref() == Some(present)) else {
            return Ok(());
        };
        let advanced = CaReplacementRecord {
            phase,
            ..present.clone()
        };
        let mut writes = vec![put(key, &advanced)];
        if phase == Phase::Finished {
            // delete all tokens: one may have been requested just before the replacement began
            writes.push(records.delete_tokens());
            let event = Event::new(EventKind::CaReplaced).with_reason(outcome);
            writes.extend(EventBatch::new(self, writer, vec![event]).map(|batch| batch.put(self)));
        }
        let txn = Txn::new()
            .when([compare::unchanged(&stored)])
            .and_then(writes);
        self.etcd.txn("replacing the CA", txn).await.map(drop)
    }
}
