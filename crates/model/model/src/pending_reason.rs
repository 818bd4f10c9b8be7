//! Why a unit is pending, in one line.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::{Ending, MachineId, Refusal};

/// How many different refusals one line lists.
const MAX_REFUSALS: usize = 4;

/// Why a unit is pending, in one line.
///
/// `refusals` has one refusal for each machine that may not run the unit, `machines` is the number
/// of registered machines.
pub fn pending_reason(refusals: &[(MachineId, Refusal)], machines: usize) -> String {
    if machines == 0 {
        return "there are no machines".to_owned();
    }
    if refusals.len() < machines {
        return "not scheduled yet".to_owned();
    }
    match refusals.iter().find(|(_, refusal)| refusal.is_about_unit()) {
        Some((_, refusal)) => refusal.to_string(),
        None => format!("no machine fits: {}", summarize(refusals)),
    }
}

/// Whether a unit is pending because systemd has skipped it on all machines that may ever run it. The
/// arguments are those of [`pending_reason`].
pub fn is_skipped(refusals: &[(MachineId, Refusal)], machines: usize) -> bool {
    let has_skipped = |(_, refusal): &(MachineId, Refusal)| match refusal {
        Refusal::ConditionUnmet(condition) => {
            matches!(Ending::unmet(condition), Ending::Skipped(_))
        }
        _ => false,
    };
    let mut others = refusals.iter().filter(|refusal| !has_skipped(refusal));
    refusals.len() >= machines
        && refusals.iter().any(has_skipped)
        && others.all(|(_, refusal)| refusal.is_permanent())
}

/// Lists the most frequent refusals with the number of machines: "2 machines lack metadata
/// region=eu; 1 is cordoned".
fn summarize(refusals: &[(MachineId, Refusal)]) -> String {
    let mut machines_by_refusal: BTreeMap<&Refusal, usize> = BTreeMap::new();
    for (_, refusal) in refusals {
        *machines_by_refusal.entry(refusal).or_default() += 1;
    }
    let mut by_frequency: Vec<(&Refusal, usize)> = machines_by_refusal.into_iter().collect();
    by_frequency.sort_by_key(|&(_, machines)| Reverse(machines));

    let (listed, unlisted) = by_frequency.split_at(by_frequency.len().min(MAX_REFUSALS));
    let mut phrases = Vec::new();
    for (refusal, machines) in listed {
        let noun = match (phrases.is_empty(), machines) {
            (true, 1) => "machine ",
            (true, _) => "machines ",
            (false, _) => "",
        };
        phrases.push(format!("{machines} {noun}{}", refusal.describe(*machines)));
    }
    let remaining: usize = unlisted.iter().map(|(_, machines)| machines).sum();
    if remaining > 0 {
        phrases.push(format!("{remaining} more for other reasons"));
    }
    phrases.join("; ")
}
