//! Decides whether the operations on one key are linearizable: whether each one may have taken
//! effect at a single moment between its call and its return.
//!
//! The search goes through the calls and returns in their order, and keeps all possible
//! configurations: the content of the key, and which of the unfinished operations have taken effect.
//! An operation takes effect only when the return of one requires it (Lowe, "Testing for
//! linearizability", 2016).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::super::history::{Effect, Moment, Operation, Register};

/// The maximum number of configurations to visit. Normal histories need far fewer.
const MAX_VISITS: usize = 5_000_000;
/// The number of operations that are shown before one that is impossible.
const SHOWN: usize = 25;

/// A possible situation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Configuration {
    register: Register,
    /// The unfinished operations that have taken effect, by position in `Search::unfinished`.
    done: u128,
}

struct Search<'a> {
    unfinished: [Option<&'a Operation>; 128],
    /// The positions of the unfinished operations that will never return.
    unknown: u128,
    possible: Configurations,
    visits: usize,
}

/// A set of configurations, without the superfluous ones.
///
/// An operation with an unknown outcome may take effect at any later time, or never. Suppose that
/// two configurations differ only in such operations: A has taken effect in the first, and A and B
/// in the second. The first allows all that the second allows, so only the first is kept.
#[derive(Debug, Clone, Default)]
struct Configurations {
    /// The key is the content, and the bits of `done` for operations that will return. The values
    /// are the remaining bits of `done`; none of them is a subset of another.
    minimal: BTreeMap<(Register, u128), Vec<u128>>,
}

impl Configurations {
    /// Adds a configuration. Returns `false` if that changes nothing.
    fn insert(&mut self, configuration: Configuration, unknown: u128) -> bool {
        let Configuration { register, done } = configuration;
        let sets = self.minimal.entry((register, done & !unknown)).or_default();
        let new = done & unknown;
        let is_subset = |part: u128, whole: u128| part & whole == part;
        if sets.iter().any(|set| is_subset(*set, new)) {
            return false;
        }
        sets.retain(|set| !is_subset(new, *set));
        sets.push(new);
        true
    }

    fn iter(&self) -> impl Iterator<Item = Configuration> {
        self.minimal.iter().flat_map(|((register, known), sets)| {
            sets.iter().map(move |unknown| Configuration {
                register: *register,
                done: known | unknown,
            })
        })
    }
}

/// Checks the operations on one key, which was empty before them.
///
/// # Errors
/// A description of the first operation that cannot be explained, and those before it.
pub(in super::super) fn check_linearizability(history: &[Operation]) -> Result<(), String> {
    let relevant: Vec<&Operation> = relevant(history);
    let calls = relevant
        .iter()
        .map(|operation| (operation.called, *operation));
    let returns = relevant
        .iter()
        .filter_map(|operation| Some((operation.returned?, *operation)));
    let mut events: Vec<(Moment, &Operation)> = calls.chain(returns).collect();
    events.sort_by_key(|(moment, _)| *moment);

    let start = Configuration {
        register: None,
        done: 0,
    };
    let mut search = Search {
        unfinished: [None; 128],
        unknown: 0,
        possible: Configurations::default(),
        visits: 0,
    };
    search.possible.insert(start, 0);
    for (moment, operation) in events {
        if moment == operation.called {
            search.call(operation)?;
            continue;
        }
        let before = search.possible.clone();
        search.end(operation)?;
        if search.possible.minimal.is_empty() {
            return Err(describe(&relevant, operation, &before));
        }
    }
    Ok(())
}

impl<'a> Search<'a> {
    fn call(&mut self, operation: &'a Operation) -> Result<(), String> {
        let free = self
            .unfinished
            .iter()
            .position(Option::is_none)
            .ok_or("too many unfinished operations to decide")?;
        self.unfinished[free] = Some(operation);
        if operation.returned.is_none() {
            self.unknown |= 1 << free;
        }
        Ok(())
    }

    /// Keeps the configurations in which the operation has taken effect.
    fn end(&mut self, operation: &Operation) -> Result<(), String> {
        let is_same = |slot: &Option<&Operation>| {
            slot.is_some_and(|unfinished| std::ptr::eq(unfinished, operation))
        };
        let position = self
            .unfinished
            .iter()
            .position(is_same)
            .ok_or("an operation returned twice")?;
        let possible = std::mem::take(&mut self.possible);
        // the shortest sequences come first, because they make others superfluous
        let mut queue: VecDeque<_> = possible.iter().collect();
        let mut visited = Configurations::default();
        while let Some(reached) = queue.pop_front() {
            let configuration = self.finish_reads(reached);
            if configuration.done & (1 << position) != 0 {
                let done = configuration.done & !(1 << position);
                let ended = Configuration {
                    done,
                    ..configuration
                };
                self.possible.insert(ended, self.unknown);
            } else if visited.insert(configuration, self.unknown) {
                queue.extend(self.successors(configuration));
            }
            self.visits += 1;
            if self.visits > MAX_VISITS {
                return Err("too many possibilities to decide".to_owned());
            }
        }
        self.unfinished[position] = None;
        Ok(())
    }

    /// Lets all reads take effect that fit the current content. A read changes nothing, so the
    /// search need not also try it later.
    fn finish_reads(&self, mut configuration: Configuration) -> Configuration {
        for (position, operation) in self.unfinished() {
            let is_read = operation.effect == Effect::None;
            if is_read && operation.apply(configuration.register).is_some() {
                configuration.done |= 1 << position;
            }
        }
        configuration
    }

    /// The configurations after one more operation. Of several equal operations with an unknown
    /// outcome, the first one is enough.
    fn successors(&self, from: Configuration) -> Vec<Configuration> {
        let mut tried = Vec::new();
        let mut successors = Vec::new();
        for (position, operation) in self.unfinished() {
            let is_unknown = self.unknown & (1 << position) != 0;
            if from.done & (1 << position) != 0 || (is_unknown && tried.contains(&operation.effect))
            {
                continue;
            }
            if is_unknown {
                tried.push(operation.effect);
            }
            successors.extend(
                operation
                    .apply(from.register)
                    .map(|register| Configuration {
                        register,
                        done: from.done | (1 << position),
                    }),
            );
        }
        successors
    }

    fn unfinished(&self) -> impl Iterator<Item = (usize, &'a Operation)> {
        let slots = self.unfinished.iter().enumerate();
        slots.filter_map(|(position, operation)| Some((position, (*operation)?)))
    }
}

/// The operations without those that have no effect on the result: writes with an unknown outcome
/// whose value was never seen.
fn relevant(history: &[Operation]) -> Vec<&Operation> {
    let seen: BTreeSet<u64> = history
        .iter()
        .flat_map(|operation| {
            let expected = match operation.effect {
                Effect::Swap { expected, .. } => expected,
                _ => None,
            };
            [operation.found.flatten(), expected]
        })
        .flatten()
        .collect();
    let is_relevant = |operation: &&Operation| {
        operation.returned.is_some()
            || match operation.effect {
                Effect::None => false,
                Effect::Set(new) | Effect::Swap { new, .. } => {
                    new.is_none_or(|value| seen.contains(&value))
                }
            }
    };
    history.iter().filter(is_relevant).collect()
}

fn describe(history: &[&Operation], impossible: &Operation, before: &Configurations) -> String {
    let mut earlier: Vec<_> = history
        .iter()
        .filter(|operation| Some(operation.called) < impossible.returned)
        .collect();
    earlier.sort_by_key(|operation| operation.called);
    let lines: Vec<String> = earlier[earlier.len().saturating_sub(SHOWN)..]
        .iter()
        .map(|operation| operation.to_string())
        .collect();
    let contents: BTreeSet<Register> = before.iter().map(|possible| possible.register).collect();
    format!(
        "not linearizable: {impossible}\npossible contents before: {contents:?}\n{}",
        lines.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// An operation from `called` to `returned`; 0 means that its outcome is unknown.
    fn operation(called: u64, returned: u64, effect: Effect, found: Option<Register>) -> Operation {
        let moment = |number| Moment {
            number,
            time: Duration::from_secs(number),
        };
        Operation {
            client: 0,
            member: "m0".to_owned(),
            effect,
            found,
            revision: 0,
            called: moment(called),
            returned: (returned > 0).then(|| moment(returned)),
        }
    }

    fn write(called: u64, returned: u64, value: u64) -> Operation {
        operation(called, returned, Effect::Set(Some(value)), None)
    }

    fn read(called: u64, returned: u64, found: Register) -> Operation {
        operation(called, returned, Effect::None, Some(found))
    }

    fn swap(called: u64, returned: u64, expected: u64, new: u64, found: u64) -> Operation {
        let effect = Effect::Swap {
            expected: Some(expected),
            new: Some(new),
        };
        operation(called, returned, effect, Some(Some(found)))
    }

    fn is_linearizable(history: &[Operation]) -> bool {
        check_linearizability(history).is_ok()
    }

    #[test]
    fn a_read_during_a_write_may_find_either_value() {
        let writes = [write(1, 2, 1), write(3, 6, 2)];
        for found in [1, 2] {
            let history = [&writes[..], &[read(4, 5, Some(found))]].concat();
            assert!(is_linearizable(&history));
        }
    }

    #[test]
    fn a_stale_read_is_rejected() {
        let history = [write(1, 2, 1), write(3, 4, 2), read(5, 6, Some(1))];
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn two_reads_during_a_write_cannot_go_back() {
        let history = [
            write(1, 2, 1),
            write(3, 8, 2),
            read(4, 5, Some(2)),
            read(6, 7, Some(1)),
        ];
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn a_lost_write_is_rejected() {
        assert!(!is_linearizable(&[write(1, 2, 1), read(3, 4, None)]));
        let history = [write(1, 2, 1), swap(3, 4, 1, 2, 1), read(5, 6, Some(1))];
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn two_successful_swaps_of_one_value_are_rejected() {
        let first = write(1, 2, 1);
        let history = [first.clone(), swap(3, 6, 1, 2, 1), swap(4, 5, 1, 3, 1)];
        assert!(!is_linearizable(&history));
        let history = [first, swap(3, 6, 1, 2, 3), swap(4, 5, 1, 3, 1)];
        assert!(is_linearizable(&history));
    }

    #[test]
    fn a_write_with_an_unknown_outcome_may_take_effect_later_but_only_once() {
        let unknown = write(1, 0, 1);
        let mut history = vec![unknown, write(2, 3, 2), read(4, 5, Some(2))];
        history.push(read(6, 7, Some(1)));
        assert!(is_linearizable(&history));
        history.push(write(8, 9, 3));
        assert!(is_linearizable(&history));
        history.push(read(10, 11, Some(1)));
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn many_unknown_outcomes_are_decided_quickly() {
        let mut history: Vec<_> = (1..=100).map(|value| write(value, 0, value)).collect();
        let deletions = (101..=110).map(|call| operation(call, 0, Effect::Set(None), None));
        history.extend(deletions);
        history.extend((1..=50).map(|i| read(200 + 2 * i, 201 + 2 * i, Some(i))));
        assert!(is_linearizable(&history));
        history.push(read(400, 401, Some(1)));
        assert!(!is_linearizable(&history));
    }
}
