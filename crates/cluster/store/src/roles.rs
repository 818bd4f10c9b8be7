//! Decides which members vote.
//!
//! A cluster of one or two members has one voter, because two voters could not lose either of them.
//! When that voter is switched off, it hands its vote over first. From three members on there are
//! three voters, or five if that is configured. The other members with a
//! [copy](crate::copies) are standbys. The votes are spread over the zones. A vote moves only to a standby that is online and up to date,
//! and members that are off keep their votes until there is one: a shutdown of the whole cluster
//! changes nothing.

use std::collections::BTreeSet;

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};

/// The number of missing entries up to which a member is up to date.
pub(crate) const MAX_LAG: u64 = 100;

/// A registered member, as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate<'a> {
    pub(crate) id: u64,
    pub(crate) zone: &'a str,
    /// Whether the leader has heard from the member lately.
    pub(crate) is_online: bool,
    /// Whether the member has received nearly all entries.
    pub(crate) is_current: bool,
}

/// What the leader must do next.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RoleChange {
    /// Propose new roles. All votes change at once.
    Propose(ConfChangeV2),
    /// Hand the leadership over to this voter, because the leader itself is to lose its vote.
    Transfer(u64),
}

/// Compares the roles with what they should be. `members` are the registered ones.
pub(crate) fn next_change(
    leader: u64,
    members: &[Candidate<'_>],
    roles: &ConfState,
    max_voters: usize,
) -> Option<RoleChange> {
    if !roles.voters_outgoing.is_empty() {
        // raft leaves the transition by itself, unless the leader has changed in the middle
        return Some(RoleChange::Propose(ConfChangeV2::default()));
    }
    let voters: BTreeSet<u64> = roles.voters.iter().copied().collect();
    if !voters.contains(&leader) {
        let successor = members
            .iter()
            .find(|member| member.is_online && voters.contains(&member.id));
        return successor.map(|member| RoleChange::Transfer(member.id));
    }
    let wanted = wanted_voters(leader, members, &voters, max_voters);
    let changes = changes(leader, members, roles, &wanted.unwrap_or(voters));
    (!changes.is_empty()).then(|| {
        RoleChange::Propose(ConfChangeV2 {
            changes,
            ..Default::default()
        })
    })
}

/// The members that should vote. `None` if too few are eligible, so that the present voters stay.
fn wanted_voters(
    leader: u64,
    members: &[Candidate<'_>],
    voters: &BTreeSet<u64>,
    max_voters: usize,
) -> Option<BTreeSet<u64>> {
    let mut eligible: Vec<&Candidate<'_>> = members
        .iter()
        .filter(|member| voters.contains(&member.id) || (member.is_online && member.is_current))
        .collect();
    let ideal_count = match members.len() {
        0..=2 => 1,
        3..=4 => 3,
        _ => max_voters,
    };
    // Take the largest odd number that the eligible members can fill, but give up no vote for a
    // lack of them. If voter m3 is removed while standby m4 is behind, m1 does not become the only
    // voter: nothing changes until m4 has caught up.
    let min_count = ideal_count.min(voters.len());
    let mut counts = (min_count..=ideal_count)
        .rev()
        .filter(|count| count % 2 == 1);
    let count = counts.find(|count| *count <= eligible.len())?;
    // Choose one voter at a time, because each choice makes its zone less attractive. Prefer, in
    // this order: an online member, the zone with the fewest chosen voters, the leader, a present
    // voter. With online members in the zones a, a, b and c, each zone gets one of three votes.
    for chosen in 0..count {
        let (earlier, rest) = eligible.split_at_mut(chosen);
        rest.sort_by_key(|member| {
            let chosen_in_zone = earlier.iter().filter(|it| it.zone == member.zone).count();
            let votes = voters.contains(&member.id);
            (
                !member.is_online,
                chosen_in_zone,
                member.id != leader,
                !votes,
                member.id,
            )
        });
    }
    Some(eligible[..count].iter().map(|member| member.id).collect())
}

/// Returns the changes after which the `wanted` members vote, the other registered members are
/// standbys (raft's learners), and the rest have no role.
fn changes(
    leader: u64,
    members: &[Candidate<'_>],
    roles: &ConfState,
    wanted: &BTreeSet<u64>,
) -> Vec<ConfChangeSingle> {
    let mut registered: BTreeSet<u64> = members.iter().map(|member| member.id).collect();
    // raft cannot remove a leader: it becomes a standby, and its successor removes it
    registered.insert(leader);
    let voters: BTreeSet<u64> = roles.voters.iter().copied().collect();
    let learners: BTreeSet<u64> = roles.learners.iter().copied().collect();
    let all = registered.iter().chain(&voters).chain(&learners);
    let all: BTreeSet<u64> = all.copied().collect();
    let change = |id: u64| {
        let (should_vote, is_registered) = (wanted.contains(&id), registered.contains(&id));
        let kind = match (should_vote, is_registered) {
            (true, _) if voters.contains(&id) => return None,
            (true, _) => ConfChangeType::AddNode,
            (false, false) => ConfChangeType::RemoveNode,
            (false, true) if learners.contains(&id) => return None,
            (false, true) => ConfChangeType::AddLearnerNode,
        };
        Some(role_change(id, kind))
    };
    all.into_iter().filter_map(change).collect()
}

/// Whether raft counts on a member.
pub(crate) fn has_role(roles: &ConfState, id: u64) -> bool {
    let all = [&roles.voters, &roles.voters_outgoing, &roles.learners];
    all.iter().any(|ids| ids.contains(&id))
}

/// Gives the only vote to a standby. The leader then hands over to it, see [`next_change`].
pub(crate) fn hand_over(from: u64, to: u64) -> ConfChangeV2 {
    let changes = vec![
        role_change(to, ConfChangeType::AddNode),
        role_change(from, ConfChangeType::AddLearnerNode),
    ];
    ConfChangeV2 {
        changes,
        ..Default::default()
    }
}

fn role_change(id: u64, kind: ConfChangeType) -> ConfChangeSingle {
    let mut change = ConfChangeSingle {
        node_id: id,
        ..Default::default()
    };
    change.set_change_type(kind);
    change
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+` is online and up to date, `~` online and behind, `-` off. The zone follows.
    fn members(text: &'static str) -> Vec<Candidate<'static>> {
        let member = |word: &'static str| Candidate {
            id: word[..1].parse().unwrap_or(0),
            zone: &word[2..],
            is_online: !word.contains('-'),
            is_current: word.contains('+'),
        };
        text.split_whitespace().map(member).collect()
    }

    fn roles(voters: &[u64], learners: &[u64]) -> ConfState {
        ConfState {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            ..Default::default()
        }
    }

    /// The next change, such as `+2 ~3 -4`: a new voter, a standby, and a removed member.
    fn change(text: &'static str, voters: &[u64], learners: &[u64]) -> String {
        match next_change(1, &members(text), &roles(voters, learners), 3) {
            None => "none".to_owned(),
            Some(RoleChange::Transfer(id)) => format!("transfer {id}"),
            Some(RoleChange::Propose(change)) => {
                let words = change.changes.iter().map(|change| {
                    let sign = match change.change_type() {
                        ConfChangeType::AddNode => '+',
                        ConfChangeType::AddLearnerNode => '~',
                        ConfChangeType::RemoveNode => '-',
                    };
                    format!("{sign}{}", change.node_id)
                });
                words.collect::<Vec<_>>().join(" ")
            }
        }
    }

    #[test]
    fn a_new_member_starts_as_a_stand_by() {
        assert_eq!(change("1+ 2~", &[1], &[]), "~2");
        assert_eq!(change("1+ 2+", &[1], &[2]), "none");
    }

    #[test]
    fn three_members_vote_as_soon_as_all_are_up_to_date() {
        assert_eq!(change("1+ 2+ 3~", &[1], &[2, 3]), "none");
        assert_eq!(change("1+ 2+ 3+", &[1], &[2, 3]), "+2 +3");
    }

    #[test]
    fn a_vote_moves_only_to_a_stand_by_that_is_up_to_date() {
        assert_eq!(change("1+ 2+ 3-", &[1, 2, 3], &[]), "none");
        assert_eq!(change("1+ 2- 3-", &[1, 2, 3], &[]), "none");
        assert_eq!(change("1+ 2+ 3- 4~", &[1, 2, 3], &[4]), "none");
        assert_eq!(change("1+ 2+ 3- 4+", &[1, 2, 3], &[4]), "~3 +4");
        assert_eq!(change("1+ 2+ 3+ 4+", &[1, 2, 4], &[3]), "none");
    }

    #[test]
    fn votes_move_only_as_far_as_that_spreads_them_over_the_zones() {
        let change = |text| change(text, &[1, 2, 3], &[4, 5]);
        assert_eq!(change("1+a 2+a 3+a 4+b 5+c"), "~2 ~3 +4 +5");
        assert_eq!(change("1+a 2+a 3+b 4+b 5+c"), "~2 +5");
        assert_eq!(change("1+a 2+a 3+b 4+b 5+a"), "none");
        assert_eq!(change("1+a 2+b 3+c 4+d 5+e"), "none");
        // a zone that is off gives its vote up
        assert_eq!(change("1+a 2+b 3-c 4+b 5-c"), "~3 +4");
    }

    #[test]
    fn a_removed_voter_is_replaced_at_once() {
        assert_eq!(change("1+ 2+ 4+", &[1, 2, 3], &[4]), "-3 +4");
        assert_eq!(change("1+ 2+", &[1, 2, 3], &[]), "~2 -3");
        assert_eq!(change("1+ 2+ 4~", &[1, 2, 3], &[4]), "none");
    }

    #[test]
    fn a_removed_leader_hands_over_first() {
        assert_eq!(change("2+ 3+ 4+", &[1, 2, 3], &[4]), "~1 +4");
        assert_eq!(change("2+ 3+ 4+", &[2, 3, 4], &[1]), "transfer 2");
    }

    #[test]
    fn five_members_have_five_voters_if_configured() {
        let all = members("1+ 2+ 3+ 4+ 5+ 6+");
        let change = next_change(1, &all, &roles(&[1, 2, 3], &[4, 5, 6]), 5);
        let Some(RoleChange::Propose(change)) = change else {
            panic!("{change:?}");
        };
        assert_eq!(change.changes.len(), 2);
    }
}
