//! Decides which copy a client uses.
//!
//! The leader is best: it answers without asking another member. Any other copy serves while the leader
//! cannot be reached. A change ends all watches, so a copy that is merely late stays in use.

use super::link::Pace;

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

/// The index of the best copy.
pub(super) fn choose(offers: &[Offer]) -> Option<usize> {
    let rank = |index: &usize| {
        let it = offers[*index];
        (
            it.pace != Pace::Silent,
            !it.is_behind,
            it.term,
            it.leads,
            it.is_in_use,
        )
    };
    (0..offers.len()).max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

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
