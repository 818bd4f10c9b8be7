//! The steps by which a cluster replaces its CA while its members stay connected.
//!
//! The replacement has one [`Phase`], and each member a [`Stage`]. A member goes to the stage that
//! the phase asks for, and reports it in its record. The next phase begins when all members that are
//! on have reported. No member therefore shows a certificate that another one does not trust yet, or
//! any more.

use serde::{Deserialize, Serialize};

/// How far the cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The members make new keys, and trust both CAs.
    Preparing,
    /// The members begin to use their new certificates.
    Switching,
    /// Certificates of the old CA no longer count. Credentials are encrypted again.
    Revoking,
    /// Only the new CA is left.
    Finished,
}

/// How far one member is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// It knows only the old CA.
    Old,
    /// It has a new key and certificate, but uses the old ones. It trusts both CAs.
    Prepared,
    /// It uses the new certificate, and trusts both CAs.
    Switched,
    /// It has deleted its old key, and trusts only the new CA.
    Done,
}

/// What a member does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStep {
    /// Go to [`Stage::Prepared`].
    Prepare,
    /// Go to [`Stage::Switched`].
    Switch,
    /// Go to [`Stage::Done`].
    Complete,
    /// Write the present stage to the member's record.
    Report,
}

/// A member, as the records and the network show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Participant {
    /// The stage that it has reported.
    pub stage: Stage,
    /// Whether it is registered or answers.
    pub is_on: bool,
    /// Whether it votes in the embedded store.
    pub is_voter: bool,
}

impl Phase {
    /// The stage that members must reach in this phase.
    pub fn goal(self) -> Stage {
        match self {
            Phase::Preparing => Stage::Prepared,
            Phase::Switching => Stage::Switched,
            Phase::Revoking | Phase::Finished => Stage::Done,
        }
    }

    /// The phase that may begin now, if any.
    ///
    /// Members that are off are left behind, but never half of the voters: the store could not
    /// continue without them.
    pub fn next(self, members: &[Participant]) -> Option<Phase> {
        let is_ready = |member: &&Participant| member.stage >= self.goal();
        let voters = || members.iter().filter(|member| member.is_voter);
        let has_quorum =
            voters().next().is_none() || voters().filter(is_ready).count() * 2 > voters().count();
        if !has_quorum || members.iter().any(|it| it.is_on && !is_ready(&it)) {
            return None;
        }
        match self {
            Phase::Preparing => Some(Phase::Switching),
            Phase::Switching => Some(Phase::Revoking),
            Phase::Revoking => Some(Phase::Finished),
            Phase::Finished => None,
        }
    }

    /// The next step of a member whose disk has the stage `local`, and whose record has `reported`.
    ///
    /// A member reports each stage before the next one, because the others accept its new
    /// certificate only when its record has it.
    pub fn member_step(self, local: Stage, reported: Stage) -> Option<MemberStep> {
        match local {
            _ if reported < local => Some(MemberStep::Report),
            _ if local >= self.goal() => None,
            Stage::Old => Some(MemberStep::Prepare),
            Stage::Prepared => Some(MemberStep::Switch),
            Stage::Switched | Stage::Done => Some(MemberStep::Complete),
        }
    }
}
