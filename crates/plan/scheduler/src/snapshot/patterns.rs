//! The patterns of unit names in `Conflicts=`, `Replaces=`, `MachineOf=` and `AvoidUnits=`.

use std::collections::{BTreeMap, BTreeSet};

use model::glob::Pattern;
use slab::Slab;
use unitfile::UnitName;

use super::{PatternKey, UnitKey};

/// Every pattern that some unit file contains, stored once.
#[derive(Default)]
pub(crate) struct Patterns {
    patterns: Slab<UnitPattern>,
    by_text: BTreeMap<String, PatternKey>,
    /// Keys by the text that all matches start with, so that few patterns are tried for a name.
    by_prefix: BTreeMap<String, Vec<PatternKey>>,
    /// How many prefixes have each length, in bytes.
    prefix_lengths: BTreeMap<usize, usize>,
}

/// One pattern.
pub(crate) struct UnitPattern {
    pub(crate) pattern: Pattern,
    text: String,
    /// How often unit files contain it.
    uses: usize,
    /// How many units that should run it matches.
    pub(crate) matching_units: usize,
    /// Units with the pattern in `MachineOf=`.
    pub(crate) followers: BTreeSet<UnitKey>,
    /// Units with the pattern in `Replaces=`.
    pub(crate) replacers: BTreeSet<UnitKey>,
}

impl Patterns {
    /// The patterns that match a unit name.
    pub(crate) fn matching<'s>(
        &'s self,
        name: &'s UnitName,
    ) -> impl Iterator<Item = PatternKey> + 's {
        let name = name.as_str();
        self.prefix_lengths
            .keys()
            .take_while(|&&length| length <= name.len())
            // a length that splits a character is the prefix of no pattern
            .filter_map(|&length| self.by_prefix.get(name.get(..length)?))
            .flatten()
            .copied()
            .filter(|&pattern| self[pattern].pattern.matches(name))
    }

    /// The key of a pattern, and whether it is new. `None` for malformed text, which matches
    /// nothing.
    pub(super) fn acquire(&mut self, text: &str) -> Option<(PatternKey, bool)> {
        if let Some(&key) = self.by_text.get(text) {
            self.patterns[key].uses += 1;
            return Some((key, false));
        }
        let pattern = Pattern::parse(text).ok()?;
        Some((self.add(text, pattern), true))
    }

    fn add(&mut self, text: &str, pattern: Pattern) -> PatternKey {
        let prefix = pattern.prefix().to_owned();
        *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
        let key = self.patterns.insert(UnitPattern {
            pattern,
            text: text.to_owned(),
            uses: 1,
            matching_units: 0,
            followers: BTreeSet::new(),
            replacers: BTreeSet::new(),
        });
        self.by_prefix.entry(prefix).or_default().push(key);
        self.by_text.insert(text.to_owned(), key);
        key
    }

    /// Ends one use of a pattern. Returns the pattern if that was the last one: it is removed.
    pub(super) fn release(&mut self, key: PatternKey) -> Option<UnitPattern> {
        self.patterns[key].uses -= 1;
        (self.patterns[key].uses == 0).then(|| self.remove(key))
    }

    fn remove(&mut self, key: PatternKey) -> UnitPattern {
        let removed = self.patterns.remove(key);
        self.by_text.remove(&removed.text);
        let prefix = removed.pattern.prefix();
        if let Some(keys) = self.by_prefix.get_mut(prefix) {
            keys.retain(|&other| other != key);
            if keys.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
        if let Some(count) = self.prefix_lengths.get_mut(&prefix.len()) {
            *count -= 1;
            if *count == 0 {
                self.prefix_lengths.remove(&prefix.len());
            }
        }
        removed
    }

    pub(super) fn get_mut(&mut self, pattern: PatternKey) -> &mut UnitPattern {
        &mut self.patterns[pattern]
    }
}

impl std::ops::Index<PatternKey> for Patterns {
    type Output = UnitPattern;

    fn index(&self, pattern: PatternKey) -> &UnitPattern {
        &self.patterns[pattern]
    }
}
