//! Counts the voters, and how many of them may fail.

use api_types::v2::{ClusterStatus, Member, StoreRole};

use super::reports::are_divided;

/// How many machines may fail at the same time, whichever they are, while the cluster stays writable.
/// `None` with an external etcd, and until the answering machine has heard of all voters.
pub fn tolerated_failures(status: &ClusterStatus) -> Option<usize> {
    let votes = Votes::count(&status.members);
    let spare = if status.writable {
        votes.spare(status)
    } else {
        0
    };
    (votes.all() > 0 && votes.is_complete).then_some(spare)
}

/// Whether the cluster cannot elect a leader, because too many voters do not answer.
pub fn lacks_voters(status: &ClusterStatus) -> bool {
    let votes = Votes::count(&status.members);
    let offline = votes.offline.iter().filter(|it| it.online == Some(false));
    let has_leader = status.members.iter().any(|member| member.leader);
    !status.writable && !has_leader && offline.count() * 2 >= votes.all().max(1)
}

/// Says why the cluster would not be writable if these machines failed at once.
pub fn outage_without(status: &ClusterStatus, machines: &[&str]) -> Option<String> {
    let votes = Votes::count(&status.members);
    let mut left = votes.online.clone();
    left.retain(|it| !machines.contains(&it.machine_id.as_str()));
    let loses_voter = left.len() < votes.online.len();
    let further_failures = 0;
    (loses_voter && !votes.survives(status, &left, further_failures)).then(|| {
        format!(
            "The cluster would not be writable: {} of {} voters would be online, and it needs {}. No \
             unit would move until a voter returns, or until \"fleetctl cluster recover\". Addresses, \
             fenced units and units with replicated volumes would be down.",
            left.len(), votes.all(), votes.quorum()
        )
    })
}

/// The members that vote.
pub(super) struct Votes<'a> {
    /// Those that take part in decisions.
    pub(super) online: Vec<&'a Member>,
    pub(super) offline: Vec<&'a Member>,
    /// Whether it is known of each voter whether it is online.
    pub(super) is_complete: bool,
}

impl<'a> Votes<'a> {
    pub(super) fn count(members: &'a [Member]) -> Self {
        let voters = members
            .iter()
            .filter(|member| member.store_role == Some(StoreRole::Voter));
        let is_complete = voters.clone().all(|member| member.online.is_some());
        let (online, offline) = voters.partition(|member| member.online == Some(true));
        Votes {
            online,
            offline,
            is_complete,
        }
    }

    pub(super) fn all(&self) -> usize {
        self.online.len() + self.offline.len()
    }

    /// How many voters must be online.
    pub(super) fn quorum(&self) -> usize {
        self.all() / 2 + 1
    }

    /// How many machines may fail at the same time, whichever they are.
    pub(super) fn spare(&self, status: &ClusterStatus) -> usize {
        let survives = |count: &usize| self.survives(status, &self.online, *count);
        (1..self.online.len()).take_while(survives).count()
    }

    /// The voters of which none may fail.
    pub(super) fn necessary(&self, status: &ClusterStatus) -> Vec<&'a Member> {
        let is_necessary =
            |voter: &&Member| !self.survives(status, &without(&self.online, voter), 0);
        self.online.iter().copied().filter(is_necessary).collect()
    }

    /// Whether, after any `failures` of these voters, one remains that reaches a majority.
    ///
    /// Counting is not enough, because links may be broken. If m1 and m2 cannot connect, the voters
    /// m1, m2 and m3 do not survive the failure of m3.
    fn survives(&self, status: &ClusterStatus, voters: &[&Member], failures: usize) -> bool {
        let can_lead = |leader: &&Member| {
            let is_reached =
                |it: &&&Member| !are_divided(status, &leader.machine_id, &it.machine_id);
            voters.iter().filter(is_reached).count() >= self.quorum()
        };
        match failures {
            0 => voters.iter().any(can_lead),
            _ => voters
                .iter()
                .all(|failed| self.survives(status, &without(voters, failed), failures - 1)),
        }
    }
}

fn without<'a>(members: &[&'a Member], left_out: &Member) -> Vec<&'a Member> {
    let others = members.iter().copied();
    others
        .filter(|it| it.machine_id != left_out.machine_id)
        .collect()
}
