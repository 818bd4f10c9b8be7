//! Decides which copy a client uses.
//!
//! The leader is best: it answers without asking another member. Any other copy serves while the leader
//! cannot be reached. A change ends all watches, so a copy that is merely late stays in use.
//!
//! A *copy* is a member that has the records, and a *client* is a member without them. Each
//! recovery or restore begins a later *incarnation* of the cluster.

use std::time::Duration;

use super::link::Pace;
use crate::incarnation::compare;
use crate::proto::peerpb::View;

/// How long a client stays with copies that answer and have no leader, while an unfamiliar cluster
/// offers itself. They may be the last ones of a cluster that was restored onto new machines.
const ELECTION_PATIENCE: Duration = Duration::from_secs(60);

/// What a client knows of a copy.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offer {
    pub(super) pace: Pace,
    /// Whether its disk hangs, or it does not keep up.
    pub(super) is_behind: bool,
    /// The term of its leader; `None` if it has none.
    pub(super) term: Option<u64>,
    pub(super) leads: bool,
    pub(super) is_in_use: bool,
}

impl Offer {
    /// Whether no other copy can be better.
    pub(super) fn is_ideal(&self) -> bool {
        self.leads && self.pace == Pace::Prompt && !self.is_behind
    }
}

/// The incarnation and the ID of a cluster.
pub(super) fn cluster_of(view: &View) -> (i64, u64) {
    (view.incarnation, view.cluster_id)
}

/// The cluster that a client follows: the latest incarnation, and never one before the `known` one.
///
/// While the known cluster may still work, the client follows a later incarnation only if that
/// includes one of the known copies. For example, m1, m2 and m3 have the copies and a leader. If m7
/// is recovered after it has been off for long, the clients stay. If m1 is recovered, they follow
/// it.
pub(super) fn choose_cluster(
    known: &View,
    without_leader: Duration,
    offered: &[&View],
) -> (i64, u64) {
    let own = cluster_of(known);
    let may_continue = offered.iter().any(|offer| {
        belongs_to(offer, own) && (offer.leader.is_some() || without_leader < ELECTION_PATIENCE)
    });
    let is_familiar = |view: &View| {
        let mut copies = view.copies.iter();
        copies.any(|copy| known.copies.iter().any(|it| it.name == copy.name))
    };
    let candidates = offered.iter().filter(|it| !may_continue || is_familiar(it));
    candidates.map(|it| cluster_of(it)).fold(own, Ord::max)
}

/// Whether a copy belongs to a cluster.
pub(super) fn belongs_to(view: &View, cluster: (i64, u64)) -> bool {
    compare(cluster_of(view), cluster).is_eq()
}

/// The index of the best copy. The criteria are in the order of their importance.
pub(super) fn choose(offers: &[Offer]) -> Option<usize> {
    let rank = |index: &usize| {
        let offer = offers[*index];
        (
            offer.pace != Pace::Silent,
            !offer.is_behind,
            offer.term,
            offer.leads,
            offer.is_in_use,
        )
    };
    (0..offers.len()).max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::peerpb::CopyStatus;

    /// Each word is a copy: `L` leads and `F` follows in a term, `-` has no leader. `?` is late, `!` is
    /// silent, `~` is behind. The first one is in use.
    fn chosen(text: &str) -> Option<usize> {
        let offer = |(index, word): (usize, &str)| Offer {
            pace: match word.chars().last() {
                Some('?') => Pace::Late,
                Some('!') => Pace::Silent,
                _ => Pace::Prompt,
            },
            is_behind: word.ends_with('~'),
            term: word.get(1..2).and_then(|term| term.parse().ok()),
            leads: word.starts_with('L'),
            is_in_use: index == 0,
        };
        choose(&Vec::from_iter(text.split(' ').enumerate().map(offer)))
    }

    #[test]
    fn a_client_follows_an_unfamiliar_cluster_only_when_its_own_is_gone() {
        let view = |incarnation, leader: Option<&str>, copies: &[&str]| View {
            incarnation,
            leader: leader.map(str::to_owned),
            copies: Vec::from_iter(copies.iter().map(|name| CopyStatus {
                name: (*name).to_owned(),
                ..CopyStatus::default()
            })),
            ..View::default()
        };
        let own = view(0, Some("m1"), &["m1", "m2", "m3"]);
        let electing = view(0, None, &["m1", "m2", "m3"]);
        let stale = view(9, Some("m4"), &["m4"]);
        let recovered = view(9, Some("m2"), &["m2"]);
        for (case, seconds, offered, expected) in [
            ("an election", 2, vec![&stale, &electing], &own),
            ("a cable is back", 600, vec![&stale, &own], &own),
            ("most copies are lost", 600, vec![&stale, &electing], &stale),
            ("all copies are lost", 2, vec![&stale], &stale),
            ("a copy is recovered", 0, vec![&own, &recovered], &recovered),
        ] {
            let chosen = choose_cluster(&own, Duration::from_secs(seconds), &offered);
            assert_eq!(chosen, cluster_of(expected), "{case}");
        }
    }

    #[test]
    fn a_client_leaves_a_copy_only_for_a_better_one() {
        for (case, offers, expected) in [
            ("a busy leader", "L1? F1 F1", 0),
            ("an election", "L1? - -", 0),
            ("a new leader", "L1? F2 L2", 2),
            ("a broken link to the leader", "L1! F1", 1),
            ("while it is broken", "F1 F1 L1!", 0),
            ("when it works again", "F1 F1 L1", 2),
            ("a copy that is cut off", "- F2", 1),
            ("a disk that hangs", "L1~ F1", 1),
            ("no majority", "L1! -", 1),
        ] {
            assert_eq!(chosen(offers), Some(expected), "{case}");
        }
    }
}
