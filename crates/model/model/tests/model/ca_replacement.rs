//! The steps of a replacement of the CA, in every order.

use std::collections::BTreeSet;

use model::ca_replacement::{MemberStep, Participant, Phase, Stage};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    local: Stage,
    reported: Stage,
    /// The phase that the member has heard of; it may be outdated.
    known: Phase,
    is_on: bool,
}

type State = (Phase, [Member; 3]);

/// Everything that the cluster can do next.
fn steps((phase, members): State) -> Vec<State> {
    let participants = members.map(|member| Participant {
        stage: member.reported,
        is_on: member.is_on,
        is_voter: true,
    });
    let mut states = Vec::from_iter(phase.next(&participants).map(|next| (next, members)));
    for (index, member) in members.into_iter().enumerate().filter(|it| it.1.is_on) {
        let mut changed = members;
        match member.known.member_step(member.local, member.reported) {
            Some(MemberStep::Prepare) => changed[index].local = Stage::Prepared,
            Some(MemberStep::Switch) => changed[index].local = Stage::Switched,
            Some(MemberStep::Complete) => changed[index].local = Stage::Done,
            Some(MemberStep::Report) => changed[index].reported = member.local,
            None if member.known == phase => continue,
            None => changed[index].known = phase,
        }
        states.push((phase, changed));
    }
    states
}

/// Whether `other` accepts the certificate that `member` shows.
fn accepts(phase: Phase, other: &Member, member: &Member) -> bool {
    if member.local >= Stage::Switched {
        other.local >= Stage::Prepared && member.reported >= Stage::Prepared
    } else {
        other.local < Stage::Done && phase < Phase::Revoking
    }
}

#[test]
fn members_that_are_on_accept_each_other_until_all_have_the_new_ca() {
    let member = Member {
        local: Stage::Old,
        reported: Stage::Old,
        known: Phase::Preparing,
        is_on: true,
    };
    let (mut open, mut seen) = (vec![(Phase::Preparing, [member; 3])], BTreeSet::new());
    while let Some(state @ (phase, members)) = open.pop() {
        if !seen.insert(state) {
            continue;
        }
        let on: Vec<&Member> = members.iter().filter(|member| member.is_on).collect();
        for member in &on {
            let is_accepted = on.iter().all(|other| accepts(phase, other, member));
            assert!(is_accepted, "{state:?}");
        }
        let done = members.iter().filter(|it| it.local == Stage::Done).count();
        assert!(phase != Phase::Finished || done >= 2, "{state:?}");
        let next = steps(state);
        if next.is_empty() && on.len() >= 2 {
            assert_eq!(phase, Phase::Finished, "{state:?}");
            assert!(on.iter().all(|it| it.reported == Stage::Done), "{state:?}");
        }
        open.extend(next);
        // any machine may fail at any time
        for index in 0..members.len() {
            let mut changed = members;
            changed[index].is_on = false;
            open.push((phase, changed));
        }
    }
    assert!(seen.iter().any(|(phase, _)| *phase == Phase::Finished));
}
