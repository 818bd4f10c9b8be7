//! Begins the next phase of a replacement of the CA when the members are ready.
//!
//! Any member may do that, so that no failure leaves a replacement unfinished: each write compares
//! the record that it changes. To keep the load of a large cluster low, the first of the ready
//! members checks every 0.5 s, the second every 1 s, the third every 1.5 s, and so on.
//!
//! The *phases* are `Preparing` (members make new certificates), `Switching` (they show them),
//! `Revoking` (they drop the old CA) and `Finished`. Each member reports its own progress, its
//! *stage*, and is *ready* when it has reached the goal of the phase. Members that are off are not
//! awaited, as long as most voters of the store are ready.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Context;
use api_types::v2::StoreRole;
use futures_util::{StreamExt, stream};
use identity::{CredentialCipher, credential_label};
use model::MachineId;
use model::ca_replacement::{Participant, Phase, Stage};
use model::text::names;
use records::{AccessList, CaReplacementRecord, IdentityRecords, RecordKind, Registry};
use tokio::time::sleep;

use super::reported_stage;
use crate::ClusterHandle;

/// The interval at which the first member looks whether all are ready.
const INTERVAL: Duration = Duration::from_millis(500);

/// Maximum time for a member that is not registered to answer. It counts as off then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of such members that are asked at the same time.
const CONCURRENT_QUESTIONS: usize = 64;

/// Advances each replacement until it has finished.
pub(super) async fn run(cluster: &ClusterHandle, registry: &Registry) -> Infallible {
    let mut lists = cluster.access_list.subscribe();
    let mut skipped = 0;
    loop {
        // fails only if the sender is dropped, which `cluster` owns
        _ = lists.wait_for(|list| in_progress(list).is_some()).await;
        sleep(INTERVAL).await;
        let rank = rank(&lists.borrow(), &cluster.machine);
        if rank.is_none_or(|rank| skipped < rank) {
            skipped += 1;
            continue;
        }
        skipped = 0;
        if let Err(error) = advance(cluster, registry).await {
            tracing::warn!("advancing the replacement of the CA failed: retrying: {error:#}");
        }
    }
}

fn in_progress(list: &AccessList) -> Option<&CaReplacementRecord> {
    let replacement = list.ca_replacement.as_ref();
    replacement.filter(|it| it.phase != Phase::Finished)
}

/// The position of a machine among those that are ready for the next phase.
fn rank(list: &AccessList, machine: &MachineId) -> Option<usize> {
    let (replacement, members) = (in_progress(list)?, list.members.iter());
    members
        .filter(|(_, member)| reported_stage(member, replacement) >= replacement.phase.goal())
        .position(|(id, _)| id == machine)
}

async fn advance(cluster: &ClusterHandle, registry: &Registry) -> anyhow::Result<()> {
    let list = cluster.access_list.subscribe().borrow().clone();
    let Some(replacement) = in_progress(&list) else {
        return Ok(());
    };
    let members = participants(cluster, registry, &list, replacement).await?;
    let Some(phase) = replacement.phase.next(&members) else {
        return Ok(());
    };
    let (records, writer) = (&cluster.records, &cluster.machine);
    if phase == Phase::Finished {
        encrypt_credentials_again(records).await?;
    }
    let stages = list.members.keys().zip(&members);
    let left_out = stages.filter(|(_, member)| member.stage == Stage::Old);
    let outcome = match Vec::from_iter(left_out.map(|(id, _)| id.short())).as_slice() {
        [] => String::new(),
        machines => format!("without {}", names(machines)),
    };
    let advanced = registry.advance_ca_replacement(records, writer, replacement, phase, &outcome);
    Ok(advanced.await?)
}

/// Describes the members, in the order of the list.
async fn participants(
    cluster: &ClusterHandle,
    registry: &Registry,
    list: &AccessList,
    replacement: &CaReplacementRecord,
) -> anyhow::Result<Vec<Participant>> {
    let registered = &registry.snapshot(&[RecordKind::Machines]).await?.machines;
    let store = cluster.store.as_ref().map(|store| store.status().members);
    let store = &store.unwrap_or_default();
    let mut described = Vec::new();
    for (id, member) in &list.members {
        described.push(async move {
            let stage = reported_stage(member, replacement);
            // a machine that does not trust the new CA cannot answer once this one has switched
            let can_answer = stage > Stage::Old || replacement.phase == Phase::Preparing;
            let is_awaited = can_answer && stage < replacement.phase.goal();
            Participant {
                stage,
                // also ask a machine that is not registered: after an outage of the store, machines
                // register one after the other
                is_on: registered.contains_key(id)
                    || (is_awaited && cluster.responds(id, ANSWER_TIMEOUT).await),
                is_voter: store.get(id).is_some_and(|it| it.role == StoreRole::Voter),
            }
        });
    }
    let described = stream::iter(described).buffered(CONCURRENT_QUESTIONS);
    Ok(described.collect().await)
}

/// Encrypts all versions of all credentials, and Flotilla's own secrets (the vault), with the key
/// that is derived from the new CA.
pub(super) async fn encrypt_credentials_again(records: &IdentityRecords) -> anyhow::Result<()> {
    let authority = records.authority().await?.context("the store has no CA")?;
    let cipher = CredentialCipher::new(&authority.key, &authority.retired_credential_keys)?;
    for (name, version) in records.all_credential_versions().await? {
        let label = credential_label(&name, &version);
        let encrypt = |value: &[u8]| {
            cipher.encrypt_again(&label, value).unwrap_or_else(|error| {
                tracing::warn!(name, version, %error, "cannot encrypt a credential again");
                None
            })
        };
        let updated = records.update_credential_value(&name, &version, encrypt);
        updated.await?;
    }
    Ok(crate::Vault(records.clone()).encrypt_again().await?)
}
