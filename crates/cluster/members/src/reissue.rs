//! Makes this machine a member of the cluster in restored records.
//!
//! A backup contains the cluster's CA. When it is restored on a newly installed machine, the
//! machine still has a certificate of the CA that `fleetctl cluster init` created there. The users
//! and machines of the restored cluster do not trust that one.

use std::path::Path;

use identity::{Authority, KeyPair, Lineage, MachineIdentity, Subject};
use model::{MachineId, UnknownFields};
use records::{AuthorityRecord, MemberRecord};

use super::backup_records::BackupRecords;
use super::{ClusterHandle, OwnAddress, PublishError};

/// An identity from the CA in a backup, which this machine does not use yet.
pub struct NewIdentity(MachineIdentity);

impl NewIdentity {
    /// Replaces the machine's identity.
    ///
    /// # Errors
    /// The directory of the identity cannot be written.
    #[boxed::future]
    pub async fn save(self, cluster: &ClusterHandle) -> Result<(), identity::Error> {
        let save = move |directory: &Path| self.0.save(directory);
        cluster.identity.change(save).await
    }
}

/// Rewrites a backup that does not know this machine's certificate, so that the machine is a member
/// after the restore. If the backup has another CA, returns the identity that the machine needs then.
///
/// # Errors
/// The backup cannot be read or written, or its CA is unusable.
#[boxed::future]
pub async fn add_this_machine(
    cluster: &ClusterHandle,
    backup: &Path,
) -> anyhow::Result<Option<NewIdentity>> {
    let restored = BackupRecords::read(backup).await?;
    let (machine, records) = (&cluster.machine, &restored.identity);
    let (identity, present) = (cluster.identity.get(), present_record(cluster).await);
    let Some((present, authority)) = present.zip(records.authority().await?) else {
        return Ok(None);
    };
    // drop the WireGuard peer: the machine gets a new one in the restored network
    let mut member = MemberRecord {
        peer: None,
        renewal: None,
        ..present
    };
    let new_identity = if is_foreign(&authority, &identity) {
        Some(NewIdentity(issue(machine, &authority, &mut member)?))
    } else {
        let listed = records.member(machine).await?;
        let is_listed =
            listed.is_some_and(|listed| listed.certificate_with(&member.fingerprint).is_some());
        // Change nothing if the backup lists the certificate, or has a successor of this machine's
        // CA (the first in `identity.ca`). A certificate of a replaced CA must not be accepted
        // again.
        if is_listed || !identity.ca.starts_with(&authority.certificate) {
            return Ok(None);
        }
        None
    };
    records.put_member(machine, &member).await?;
    restored.store.backup(backup).await?;
    Ok(new_identity)
}

/// Returns this machine's record. Tries the access list first, which needs no leader, and then the
/// store, because the list may be empty just after a restore.
async fn present_record(cluster: &ClusterHandle) -> Option<MemberRecord> {
    let list = cluster.access_list.subscribe();
    if let Some(listed) = list.borrow().members.get(&cluster.machine) {
        return Some(listed.clone());
    }
    cluster.records.member(&cluster.machine).await.ok()?
}

/// Issues a certificate for this machine, makes it a member, and saves the new identity in
/// `directory`. fleetd must start again to use it.
///
/// # Errors
/// The CA is unusable, or the records or the directory cannot be written.
pub(super) async fn replace_identity(
    cluster: &ClusterHandle,
    authority: &AuthorityRecord,
    directory: &Path,
    address: &OwnAddress,
) -> Result<(), PublishError> {
    let mut member = MemberRecord {
        fingerprint: String::new(),
        address: address.choose(""),
        port: address.port,
        hostname: address.hostname.clone(),
        certificate: String::new(),
        certificate_request: String::new(),
        renewal: None,
        peer: None,
        preferred_network: None,
        unknown_fields: UnknownFields::default(),
    };
    let identity = issue(&cluster.machine, authority, &mut member)?;
    // Write the record before the identity. After an interruption between the two, this function
    // runs again. In the other order, the machine would be locked out.
    let written = cluster.records.put_member(&cluster.machine, &member);
    written.await?;
    Ok(identity.save(directory)?)
}

/// Creates a key and a certificate for a machine, and enters the certificate in its record.
fn issue(
    machine: &MachineId,
    authority: &AuthorityRecord,
    member: &mut MemberRecord,
) -> Result<MachineIdentity, identity::Error> {
    let ca = Authority::from_pem(&authority.certificate, &authority.key)?;
    let key_pair = KeyPair::generate()?;
    let subject = Subject::Machine(machine.clone());
    let identity = MachineIdentity {
        ca: authority.certificate.clone(),
        certificate: ca.sign(&key_pair.certificate_request, &subject)?,
        key: key_pair.key,
        members: Vec::new(),
        new_authority_key: None,
        is_new_member: false,
    };
    member.fingerprint = identity.owner()?.fingerprint.to_string();
    member.certificate.clone_from(&identity.certificate);
    member.certificate_request = key_pair.certificate_request;
    Ok(identity)
}

/// Whether the CA in the records is neither this machine's nor one that replaces it.
pub(super) fn is_foreign(authority: &AuthorityRecord, identity: &MachineIdentity) -> bool {
    let lineages = [&authority.certificate, &identity.ca].map(|it| Lineage::of_authority(it));
    let is_later = matches!(lineages, [Ok(recorded), Ok(own)] if recorded.succeeds(own));
    !is_later && !identity.ca.starts_with(&authority.certificate)
}
