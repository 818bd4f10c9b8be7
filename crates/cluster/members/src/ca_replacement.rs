//! Carries out the replacement of the cluster's CA, whose steps [`model::ca_replacement`] decides.
//!
//! Nothing is written for a machine or user that misses the replacement: the old certificate stays
//! in the record, and members no longer accept it.

mod own_part;
mod phases;
mod restore;

use std::convert::Infallible;
use std::time::Duration;

use api_types::v2::CaReplacement;
use identity::CertificateOwner;
use model::ca_replacement::{Phase, Stage};
use records::{AccessList, CaReplacementRecord, MemberRecord, Registry, Renewal};

pub use self::restore::keep_present_authority;
use super::ClusterHandle;

/// Delay before a failed step is repeated. It grows with every further one.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Does this machine's part whenever the CA is replaced, and advances the phases. Never returns.
#[boxed::future]
pub async fn follow_ca_replacements(cluster: ClusterHandle, registry: Registry) -> Infallible {
    tokio::select! {
        never = own_part::run(&cluster) => never,
        never = phases::run(&cluster, &registry) => never,
    }
}

/// Describes the latest replacement of the CA.
pub fn describe_ca_replacement(list: &AccessList) -> Option<CaReplacement> {
    let replacement = list.ca_replacement.as_ref()?;
    let is_pending = |member: &MemberRecord| match replacement.phase {
        Phase::Finished => is_left_out(member, replacement),
        phase => reported_stage(member, replacement) < phase.goal(),
    };
    let pending = list.members.iter().filter(|(_, member)| is_pending(member));
    let users = list.users.values();
    let users = users.filter(|user| user.ca_generation < replacement.generation);
    Some(CaReplacement {
        generation: replacement.generation,
        phase: replacement.phase,
        author: replacement.author.clone(),
        pending: pending.map(|(id, _)| id.to_string()).collect(),
        users_without_certificate: users.count() as u64,
    })
}

/// Whether a member has missed a replacement, so that none of its certificates is accepted.
pub fn is_left_out(member: &MemberRecord, replacement: &CaReplacementRecord) -> bool {
    replacement.has_revoked() && reported_stage(member, replacement) == Stage::Old
}

/// The stage in a member's record. What is left there of an earlier replacement does not count.
fn reported_stage(member: &MemberRecord, replacement: &CaReplacementRecord) -> Stage {
    let stage = match member.renewal {
        Some(Renewal::Prepared { .. }) => Stage::Prepared,
        Some(Renewal::Switched) => Stage::Switched,
        None => Stage::Done,
    };
    match CertificateOwner::from_pem(member.latest_certificate()) {
        Ok(owner) if owner.ca_generation >= replacement.generation => stage,
        _ => Stage::Old,
    }
}
