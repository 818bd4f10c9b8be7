//! Gives this machine a certificate of the CA in its records.
//!
//! A backup contains the cluster's CA. When it is restored on a newly installed machine, the
//! machine still has a certificate of the CA that `fleetctl cluster init` created there. The users
//! and machines of the restored cluster do not trust that one.

use std::path::Path;

use identity::{Authority, KeyPair, MachineIdentity, Subject};
use model::UnknownFields;
use records::{AuthorityRecord, MemberRecord};

use super::{ClusterHandle, OwnAddress, PublishError};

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
    let ca = Authority::from_pem(&authority.certificate, &authority.key)?;
    let key_pair = KeyPair::generate()?;
    let subject = Subject::Machine(cluster.machine.clone());
    let identity = MachineIdentity {
        ca: authority.certificate.clone(),
        certificate: ca.sign(&key_pair.certificate_request, &subject)?,
        key: key_pair.key,
        members: Vec::new(),
        new_authority_key: None,
        is_new_member: false,
    };
    let member = MemberRecord {
        fingerprint: identity.owner()?.fingerprint.to_string(),
        address: address.choose(""),
        port: address.port,
        hostname: address.hostname.clone(),
        certificate: identity.certificate.clone(),
        certificate_request: key_pair.certificate_request,
        renewal: None,
        peer: None,
        preferred_network: None,
        unknown_fields: UnknownFields::default(),
    };
    // the record first: a machine without one is locked out, while this function can be repeated
    let written = cluster.records.put_member(&cluster.machine, &member);
    written.await?;
    Ok(identity.save(directory)?)
}
