//! What units ask of a machine's metadata, stored once for all units that ask the same.

use std::collections::BTreeMap;

use model::requirements::MachineSelector;
use slab::Slab;

use super::SelectorKey;

/// Every selector that some unit has.
#[derive(Default)]
pub(crate) struct Selectors {
    selectors: Slab<CountedSelector>,
    keys: BTreeMap<MachineSelector, SelectorKey>,
}

struct CountedSelector {
    selector: MachineSelector,
    /// How many units have the selector.
    uses: usize,
}

impl Selectors {
    /// The key of a selector, and whether it is new.
    pub(super) fn acquire(&mut self, selector: &MachineSelector) -> (SelectorKey, bool) {
        if let Some(&key) = self.keys.get(selector) {
            self.selectors[key].uses += 1;
            return (key, false);
        }
        let key = self.selectors.insert(CountedSelector {
            selector: selector.clone(),
            uses: 1,
        });
        self.keys.insert(selector.clone(), key);
        (key, true)
    }

    /// Ends one use of a selector. Returns whether that was the last one: the selector is removed.
    pub(super) fn release(&mut self, key: SelectorKey) -> bool {
        self.selectors[key].uses -= 1;
        let is_unused = self.selectors[key].uses == 0;
        if is_unused {
            let removed = self.selectors.remove(key);
            self.keys.remove(&removed.selector);
        }
        is_unused
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (SelectorKey, &MachineSelector)> {
        self.selectors
            .iter()
            .map(|(key, counted)| (key, &counted.selector))
    }
}

impl std::ops::Index<SelectorKey> for Selectors {
    type Output = MachineSelector;

    fn index(&self, selector: SelectorKey) -> &MachineSelector {
        &self.selectors[selector].selector
    }
}
