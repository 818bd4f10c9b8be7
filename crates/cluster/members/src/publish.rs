//! Keeps the identity records and this machine in agreement.
//!
//! The *identity records* have the CA, the members and the users. The *access list* is the part
//! that tells which certificates the cluster accepts.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use identity::MachineIdentity;
use model::UnknownFields;
use records::{AuthorityRecord, Backoff, MemberRecord, Membership};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::reissue::{self, is_foreign};
use super::{ClusterHandle, OwnAddress, PublishError};

/// Delay before the records are written again after a failure. It grows with every further one.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);

/// The pause after saving the access list, for each member in it: 1 s with 1,000 members. Changes
/// are collected meanwhile. A longer list takes longer to save, so many joins cost a machine the
/// same share of its time in a cluster of any size.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);

/// Publishes this machine's certificate and address, and follows the access list.
///
/// After `fleetctl cluster init` this creates the cluster's records, and deletes the CA's private
/// key from `directory`. If an interrupted restore has left the store with another CA than the
/// machine's, the machine gets a certificate of the store's CA.
///
/// The address is published only while the machine is registered, so that a clone of a member
/// cannot overwrite that member's address.
///
/// # Errors
/// The records belong to another cluster, or the identity is unusable.
#[boxed::future]
pub async fn follow_identity_records(
    cluster: &ClusterHandle,
    directory: &Path,
    address: &watch::Receiver<OwnAddress>,
    memberships: &watch::Receiver<Option<Membership>>,
) -> Result<Infallible, PublishError> {
    let (mut address, mut identity) = (address.clone(), cluster.identity.subscribe());
    let publish = async {
        loop {
            let current = address.borrow_and_update().clone();
            publish_reliably(cluster, directory, &current, memberships).await?;
            tokio::select! {
                Ok(()) = address.changed() => {}
                // publish again with a new certificate, because the address is written only if the
                // record lists the certificate in use
                _ = identity.changed() => {}
            }
        }
    };
    tokio::select! {
        result = publish => result,
        never = follow_access_list(cluster) => match never {},
    }
}

async fn follow_access_list(cluster: &ClusterHandle) -> Infallible {
    let mut watch = cluster.records.watch_access_list();
    let current = cluster.access_list.subscribe();
    let is_member = || current.borrow().members.contains_key(&cluster.machine);
    let mut pause_end = Instant::now();
    loop {
        let was_member = is_member();
        watch.changed().await;
        while Instant::now() < pause_end {
            _ = timeout_at(pause_end, watch.changed()).await;
        }
        let list = watch.list();
        cluster.access_list.replace(list).await;
        let members = u32::try_from(list.members.len()).unwrap_or(u32::MAX);
        pause_end = Instant::now() + PAUSE_PER_MEMBER * members;
        if was_member && !is_member() {
            tracing::error!(
                "this machine was removed from the cluster: run \"fleetctl cluster join\" to join again"
            );
        }
    }
}

/// Repeats [`publish`] while the records cannot be written.
async fn publish_reliably(
    cluster: &ClusterHandle,
    directory: &Path,
    address: &OwnAddress,
    memberships: &watch::Receiver<Option<Membership>>,
) -> Result<(), PublishError> {
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        match publish(cluster, directory, address, memberships).await {
            Err(PublishError::Registry(error)) if error.is_unreachable() => {
                tracing::debug!(%error, "writing the identity records failed: retrying");
            }
            result => return result,
        }
        backoff.wait().await;
    }
}

async fn publish(
    cluster: &ClusterHandle,
    directory: &Path,
    address: &OwnAddress,
    memberships: &watch::Receiver<Option<Membership>>,
) -> Result<(), PublishError> {
    let (identity, records) = (cluster.identity.get(), &cluster.records);
    let fingerprint = identity.owner()?.fingerprint.to_string();
    let authority = records.authority().await?;
    if let Some(authority) = authority.filter(|authority| is_foreign(authority, &identity)) {
        let store = cluster.store.as_ref().ok_or(PublishError::OtherCluster)?;
        reissue::replace_identity(cluster, &authority, directory, address).await?;
        tracing::warn!("this machine has a new certificate, from the CA in the restored store");
        store.restart();
        return Ok(());
    }
    if let Some(key) = &identity.new_authority_key {
        let authority = AuthorityRecord {
            certificate: identity.ca.clone(),
            key: key.clone(),
            retired_credential_keys: Vec::new(),
        };
        let member = MemberRecord {
            fingerprint: fingerprint.clone(),
            address: address.choose(""),
            port: address.port,
            hostname: address.hostname.clone(),
            certificate: identity.certificate.clone(),
            certificate_request: String::new(),
            renewal: None,
            peer: None,
            preferred_network: None,
            unknown_fields: UnknownFields::default(),
        };
        let created = records.create_cluster(&authority, &cluster.machine, &member);
        if is_foreign(&created.await?, &identity) {
            return Err(PublishError::OtherCluster);
        }
        let removed = cluster
            .identity
            .change(MachineIdentity::remove_authority_key);
        removed.await?;
    }
    if memberships.clone().wait_for(Option::is_some).await.is_err() {
        // fleetd stops
        return Ok(());
    }
    let Some(member) = records.member(&cluster.machine).await? else {
        return Ok(());
    };
    let own_address = address.choose(&member.address);
    let changed = records.change_address(
        &cluster.machine,
        &fingerprint,
        &own_address,
        address.port,
        &address.hostname,
    );
    changed.await?;
    Ok(())
}
