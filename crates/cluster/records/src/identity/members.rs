//! Creates the cluster, and adds and removes its members.

use std::time::Duration;

use etcd_access::{Error, txn_records};
use etcd_client::{Txn, TxnOp};
use model::MachineId;

use super::values::TokenRecord;
use super::{AuthorityRecord, IdentityRecords, MemberRecord, decode, put};
use crate::compare;

/// Whether a machine may join with a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinCheck {
    /// The machine may join.
    Permitted(JoinPermit),
    /// The token does not exist, or was withdrawn.
    InvalidToken,
    /// The token has expired this long ago.
    ExpiredToken(Duration),
    /// A machine with the same ID is a member.
    AlreadyMember(Box<MemberRecord>),
}

/// Allows a machine to join for as long as its token exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinPermit {
    token_key: String,
}

impl IdentityRecords {
    /// Creates the cluster with its first member. Returns the cluster's CA, which is another one if
    /// the records belong to a cluster already. A repeated call with the same CA changes nothing.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn create_cluster(
        &self,
        authority: &AuthorityRecord,
        id: &MachineId,
        member: &MemberRecord,
    ) -> Result<AuthorityRecord, Error> {
        let writes = [
            put(self.authority_key(), authority),
            put(self.member_key(id), member),
        ];
        let txn = Txn::new()
            .when([compare::absent(self.authority_key())])
            .and_then(writes)
            .or_else([TxnOp::get(self.authority_key(), None)]);
        let response = self.etcd.txn("creating the cluster", txn).await?;
        let existing = txn_records(&response).first().and_then(decode);
        Ok(existing.unwrap_or_else(|| authority.clone()))
    }

    /// Returns a member.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn member(&self, id: &MachineId) -> Result<Option<MemberRecord>, Error> {
        self.read("reading a member", self.member_key(id)).await
    }

    /// Checks whether a machine may join with a token. `now` is the time since the Unix epoch.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn check_join(
        &self,
        secret_hash: &str,
        now: Duration,
        id: &MachineId,
    ) -> Result<JoinCheck, Error> {
        let token_key = self.token_key(secret_hash);
        let token: Option<TokenRecord> =
            self.read("reading a join token", token_key.clone()).await?;
        let Some(token) = token else {
            return Ok(JoinCheck::InvalidToken);
        };
        if let Some(age) = now.checked_sub(Duration::from_secs(token.expires)) {
            return Ok(JoinCheck::ExpiredToken(age));
        }
        Ok(match self.member(id).await? {
            Some(member) => JoinCheck::AlreadyMember(Box::new(member)),
            None => JoinCheck::Permitted(JoinPermit { token_key }),
        })
    }

    /// Adds a member. Returns false if the token was withdrawn or a machine with the same ID has
    /// joined since the [check](Self::check_join).
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. The member may have been added.
    #[boxed::future]
    pub async fn add_member(
        &self,
        permit: &JoinPermit,
        id: &MachineId,
        member: &MemberRecord,
    ) -> Result<bool, Error> {
        let key = self.member_key(id);
        let token_exists = compare::exists(permit.token_key.clone());
        let txn = Txn::new()
            .when([token_exists, compare::absent(key.clone())])
            .and_then([put(key.clone(), member)])
            .or_else([TxnOp::get(key, None)]);
        let response = self.etcd.txn("adding a member", txn).await?;
        // an equal record counts as success, because the client repeats a request whose answer was
        // lost
        let existing = txn_records(&response).first().and_then(decode);
        Ok(response.succeeded() || existing.as_ref() == Some(member))
    }

    /// Writes a member, and replaces its earlier certificate.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_member(&self, id: &MachineId, member: &MemberRecord) -> Result<(), Error> {
        let txn = Txn::new().and_then([put(self.member_key(id), member)]);
        self.etcd.txn("writing a member", txn).await.map(drop)
    }

    /// Changes the address and the name of a member whose certificate has this fingerprint. Returns
    /// false if there is none.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn change_address(
        &self,
        id: &MachineId,
        fingerprint: &str,
        address: &str,
        port: u16,
        hostname: &str,
    ) -> Result<bool, Error> {
        let change = |member: &MemberRecord| {
            member.certificate_with(fingerprint).map(|_| MemberRecord {
                address: address.to_owned(),
                port,
                hostname: hostname.to_owned(),
                ..member.clone()
            })
        };
        self.update_member(id, change).await
    }

    /// Replaces a member with what `change` makes of it. Returns false if there is no such member, or
    /// `change` returns `None`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn update_member(
        &self,
        id: &MachineId,
        change: impl Fn(&MemberRecord) -> Option<MemberRecord>,
    ) -> Result<bool, Error> {
        let key = self.member_key(id);
        loop {
            let Some(record) = self.get("reading a member", key.clone()).await? else {
                return Ok(false);
            };
            let member = decode::<MemberRecord>(&record);
            let Some(changed) = member.as_ref().and_then(&change) else {
                return Ok(false);
            };
            if member.as_ref() == Some(&changed) {
                return Ok(true);
            }
            let txn = Txn::new()
                .when([compare::unchanged(&record)])
                .and_then([put(key.clone(), &changed)]);
            if self.etcd.txn("changing a member", txn).await?.succeeded() {
                return Ok(true);
            }
        }
    }

    /// Removes a member, which revokes its certificate. Returns false if there is none.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn remove_member(&self, id: &MachineId) -> Result<bool, Error> {
        self.delete("removing a member", self.member_key(id)).await
    }

    /// Deletes a record. Returns false if there is none.
    pub(super) async fn delete(&self, operation: &'static str, key: String) -> Result<bool, Error> {
        let txn = Txn::new()
            .when([compare::absent(key.clone())])
            .or_else([TxnOp::delete(key, None)]);
        let response = self.etcd.txn(operation, txn).await?;
        Ok(!response.succeeded())
    }
}
