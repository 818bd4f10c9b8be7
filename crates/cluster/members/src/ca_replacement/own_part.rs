//! What each member does when the CA is replaced: it changes its files, and reports that.
//!
//! A member passes through four *stages*: `Old`, `Prepared` (it has a new certificate and trusts
//! both CAs), `Switched` (it shows the new certificate) and `Done` (it trusts only the new CA). The
//! cluster's *phase* says how far it may go. It reports each stage in its record before it takes
//! the next step, because the others accept only certificates that the record lists.

use std::convert::Infallible;

use anyhow::{Context, ensure};
use identity::{Authority, Fingerprint, Lineage, NextIdentity};
use model::ca_replacement::{MemberStep, Stage};
use records::{AccessList, Backoff, CaReplacementRecord, MemberRecord, Renewal};

use super::{MAX_RETRY_DELAY, MIN_RETRY_DELAY, reported_stage};
use crate::ClusterHandle;
use crate::current_identity::Loaded;

/// Takes each step when it is due.
pub(super) async fn run(cluster: &ClusterHandle) -> Infallible {
    let mut lists = cluster.access_list.subscribe();
    let mut identities = cluster.identity.subscribe();
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let loaded = identities.borrow_and_update().clone();
        let due = next_step(cluster, &lists.borrow_and_update(), &loaded);
        if let Some((step, progress)) = due {
            if let Err(error) = take(cluster, step, &progress).await {
                tracing::warn!(?step, "replacing the CA failed: retrying: {error:#}");
                backoff.wait().await;
                continue;
            }
            backoff.reset();
        }
        // neither call fails, because `cluster` owns the senders
        tokio::select! {
            _ = lists.changed() => {}
            _ = identities.changed() => {}
        }
    }
}

/// How far this machine is in a replacement, according to its disk.
struct Progress {
    replacement: CaReplacementRecord,
    stage: Stage,
    /// The machine's latest certificate, PEM.
    certificate: String,
    fingerprint: String,
}

fn next_step(
    cluster: &ClusterHandle,
    list: &AccessList,
    loaded: &Loaded,
) -> Option<(MemberStep, Progress)> {
    let progress = Progress::of(loaded, list.ca_replacement.as_ref()?)?;
    let reported = progress.recorded_stage(list.members.get(&cluster.machine)?)?;
    let phase = progress.replacement.phase;
    Some((phase.member_step(progress.stage, reported)?, progress))
}

impl Progress {
    /// `None` if the replacement is not about this machine's CA, as after a restore.
    fn of(loaded: &Loaded, replacement: &CaReplacementRecord) -> Option<Self> {
        // a `Lineage` is the place of a CA in the succession of the cluster's CAs
        let own_ca = loaded.lineage;
        let new_ca = Lineage::of_authority(&replacement.ca).ok()?;
        // the next identity exists beside the present one from `Prepare` until `Complete`
        let next = loaded.next.as_ref().filter(|it| it.ca == replacement.ca);
        let (stage, certificate) = match next {
            Some(next) if next.is_in_use => (Stage::Switched, &next.certificate),
            Some(next) => (Stage::Prepared, &next.certificate),
            None if new_ca == own_ca => (Stage::Done, &loaded.identity.certificate),
            None if new_ca.succeeds(own_ca) => (Stage::Old, &loaded.identity.certificate),
            None => return None,
        };
        Some(Progress {
            replacement: replacement.clone(),
            stage,
            certificate: certificate.clone(),
            fingerprint: Fingerprint::of_pem(certificate).ok()?.to_string(),
        })
    }

    /// The stage that a member's record shows for this machine's latest certificate.
    ///
    /// The record may have another certificate: this machine has not reported its new one yet, or
    /// its clone has reported one. The record then counts as `Old`, so that this machine reports.
    /// But a clone that has switched is the member now, and the result is `None`.
    fn recorded_stage(&self, member: &MemberRecord) -> Option<Stage> {
        let reported = reported_stage(member, &self.replacement);
        if member.latest_certificate() == self.certificate {
            return Some(reported);
        }
        match reported {
            Stage::Old | Stage::Prepared => Some(Stage::Old),
            Stage::Switched | Stage::Done => None,
        }
    }

    /// The record with this progress. `None` if it must stay as it is.
    fn updated_record(&self, member: &MemberRecord) -> Option<MemberRecord> {
        if self.recorded_stage(member)? >= self.stage {
            return None;
        }
        let (certificate, fingerprint) = (self.certificate.clone(), self.fingerprint.clone());
        Some(match self.stage {
            Stage::Old => return None,
            Stage::Prepared => MemberRecord {
                renewal: Some(Renewal::Prepared {
                    fingerprint,
                    certificate,
                }),
                ..member.clone()
            },
            // this revokes the old certificate
            Stage::Switched | Stage::Done => MemberRecord {
                fingerprint,
                certificate,
                certificate_request: String::new(),
                renewal: (self.stage == Stage::Switched).then_some(Renewal::Switched),
                ..member.clone()
            },
        })
    }
}

async fn take(
    cluster: &ClusterHandle,
    step: MemberStep,
    progress: &Progress,
) -> anyhow::Result<()> {
    let (identity, records) = (&cluster.identity, &cluster.records);
    match step {
        MemberStep::Prepare => {
            let record = records.authority().await?.context("the store has no CA")?;
            let is_same = record.certificate == progress.replacement.ca;
            ensure!(is_same, "the store has another CA by now");
            let authority = Authority::from_pem(&record.certificate, &record.key)?;
            let machine = cluster.machine.clone();
            let prepared =
                identity.change(move |dir| NextIdentity::prepare(dir, &authority, &machine));
            prepared.await?;
        }
        MemberStep::Switch => identity.change(NextIdentity::switch).await?,
        MemberStep::Complete => {
            identity.change(NextIdentity::complete).await?;
            tracing::info!("the CA is replaced: this machine has a new key and certificate");
        }
        MemberStep::Report => {
            let report = |member: &MemberRecord| progress.updated_record(member);
            records.update_member(&cluster.machine, report).await?;
        }
    }
    Ok(())
}
