//! Ordered maps and sets whose clones share their entries, so that a snapshot of the cluster costs no
//! copy. A change copies only the few entries around its key.
//!
//! They have the methods of the standard collections that the records need.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fmt;
use std::iter;
use std::ops::{Bound, Index, RangeBounds};
use std::sync::Arc;

use immutable_chunkmap::map::{Map, NodeRef};
use serde::{Serialize, Serializer};

/// How many entries a change copies at most. The values are behind pointers, and are not copied.
const CHUNK: usize = 32;

/// A map that is cloned in constant time.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedMap<K: Ord + Clone, V>(Map<K, Arc<V>, CHUNK>);

/// A set that is cloned in constant time.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedSet<K: Ord + Clone>(Map<K, (), CHUNK>);

type Walk<'a, K, V, Item> =
    iter::Map<<&'a Map<K, V, CHUNK> as IntoIterator>::IntoIter, fn((&'a K, &'a V)) -> Item>;

/// A range of texts that owns its bounds, which the standard ranges of `str` cannot.
struct Texts(String, String);

impl RangeBounds<str> for Texts {
    fn start_bound(&self) -> Bound<&str> {
        Bound::Included(&self.0)
    }

    fn end_bound(&self) -> Bound<&str> {
        Bound::Excluded(&self.1)
    }
}

impl<K: Ord + Clone, V> SharedMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.get(key).map(|value| &**value)
    }

    /// The stored key with its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.0.get_full(key).map(|(key, value)| (key, &**value))
    }

    /// Whether a key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.get(key).is_some()
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The entries in the order of their keys.
    pub fn iter(&self) -> Walk<'_, K, Arc<V>, (&K, &V)> {
        self.0.into_iter().map(|(key, value)| (key, &**value))
    }

    /// The keys in their order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> {
        self.0.into_iter().map(|(key, _)| key)
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.0.into_iter().map(|(_, value)| &**value)
    }

    /// The entries whose keys begin with a text.
    pub fn with_prefix<'a>(
        &'a self,
        prefix: &str,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)> + use<'a, K, V>
    where
        K: Borrow<str>,
    {
        let range = Texts(prefix.to_owned(), format!("{prefix}{}", char::MAX));
        self.0.range(range).map(|(key, value)| (key, &**value))
    }

    /// Gives a key a value.
    pub fn insert(&mut self, key: K, value: V) {
        self.0.insert_cow(key, Arc::new(value));
    }

    /// As [`insert`](Self::insert), but the map stays [the same](Self::is_same) if it has an equal value.
    pub fn insert_if_changed(&mut self, key: K, value: V)
    where
        V: PartialEq,
    {
        if self.get(&key) != Some(&value) {
            self.insert(key, value);
        }
    }

    /// Removes a key. Returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<Arc<V>>
    where
        K: Borrow<Q>,
    {
        // look first, because even a removal that finds nothing copies the path to the key
        self.0.get(key)?;
        self.0.remove_cow(key)
    }

    /// Gives a key a value, or removes the key if there is none.
    pub fn set(&mut self, key: K, value: Option<V>) {
        match value {
            Some(value) => self.insert(key, value),
            None => drop(self.remove(&key)),
        }
    }

    /// Gives a key the value that it has in another map, without copying that value.
    pub fn share(&mut self, key: &K, other: &Self) {
        if let Some(value) = other.0.get(key) {
            self.0.insert_cow(key.clone(), Arc::clone(value));
        }
    }

    /// Removes the entries for which `is_kept` is false.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&K, &V) -> bool) {
        for (key, value) in &self.0.clone() {
            if !is_kept(key, value) {
                self.0.remove_cow(key);
            }
        }
    }

    /// Whether neither map has changed since one was cloned from the other.
    pub fn is_same(&self, other: &Self) -> bool {
        let (own, other) = (self.0.root(), other.0.root());
        own.map(|node| node.identity()) == other.map(|node| node.identity())
    }

    /// Returns the keys that were written in either map since one was cloned from the other. The work
    /// follows their number, because the parts that both maps share are skipped.
    pub fn changed_keys<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a K> {
        let mut keys = BTreeSet::new();
        for (own, other) in [(&self.0, &other.0), (&other.0, &self.0)] {
            let mut nodes = Vec::from_iter(own.root());
            while let Some(node) = nodes.pop() {
                if !has_node(other, &node) {
                    let is_shared =
                        |key: &K, value| other.get(key).is_some_and(|it| Arc::ptr_eq(it, value));
                    let changed = node.pairs().filter(|(key, value)| !is_shared(key, value));
                    keys.extend(changed.map(|(key, _)| key));
                    nodes.extend(node.left().into_iter().chain(node.right()));
                }
            }
        }
        keys
    }
}

/// Whether a map has this very node of a tree, and with it all nodes below.
fn has_node<K: Ord + Clone, V: Clone>(
    map: &Map<K, V, CHUNK>,
    wanted: &NodeRef<'_, K, V, CHUNK>,
) -> bool {
    fn first<'a, K: Ord + Clone, V: Clone>(node: &NodeRef<'a, K, V, CHUNK>) -> Option<&'a K> {
        node.pairs().next().map(|(key, _)| key)
    }
    let is_left = |node: &NodeRef<'_, K, V, CHUNK>| first(wanted) < first(node);
    let mut path = iter::successors(map.root(), |node| {
        if is_left(node) {
            node.left()
        } else {
            node.right()
        }
    });
    path.any(|node| node.identity() == wanted.identity())
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The value of a key, for a change. It is copied if another map has it too.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.0.get_mut_cow(key).map(Arc::make_mut)
    }

    /// As [`get_mut`](Self::get_mut), but a missing key gets the default value.
    pub fn or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        Arc::make_mut(self.0.get_or_default_cow(key))
    }
}

impl<A: Ord + Clone, B: Ord + Clone, V: Clone> SharedMap<A, SharedMap<B, V>> {
    /// As [`set`](Self::set), for a map of maps. It keeps no empty inner map.
    pub fn set_nested(&mut self, outer: A, inner: B, value: Option<V>) {
        let had_only_this = |map: &SharedMap<B, V>| map.len() == 1 && map.contains_key(&inner);
        if value.is_none() && self.get(&outer).is_none_or(had_only_this) {
            self.remove(&outer);
        } else {
            self.or_default(outer).set(inner, value);
        }
    }
}

impl<A: Ord + Clone, B: Ord + Clone> SharedMap<A, SharedSet<B>> {
    /// Removes a member from the set of a key, and the key with its last member.
    pub fn remove_member(&mut self, key: &A, member: &B) {
        if self.get(key).is_some_and(|set| set.contains(member)) {
            let set = self.or_default(key.clone());
            set.remove(member);
            if set.is_empty() {
                self.remove(key);
            }
        }
    }
}

impl<K: Ord + Clone> SharedSet<K> {
    /// Whether it has a member.
    pub fn contains<Q: Ord + ?Sized>(&self, member: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.get(member).is_some()
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no members.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The members in their order.
    pub fn iter(&self) -> Walk<'_, K, (), &K> {
        self.0.into_iter().map(|(member, ())| member)
    }

    /// Adds a member.
    pub fn insert(&mut self, member: K) {
        if !self.contains(&member) {
            self.0.insert_cow(member, ());
        }
    }

    /// Removes a member.
    pub fn remove(&mut self, member: &K) {
        if self.contains(member) {
            self.0.remove_cow(member);
        }
    }

    /// Adds or removes a member.
    pub fn set(&mut self, member: K, is_member: bool) {
        if is_member {
            self.insert(member);
        } else {
            self.remove(&member);
        }
    }
}

impl<K: Ord + Clone, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap(Map::new())
    }
}

impl<K: Ord + Clone> Default for SharedSet<K> {
    fn default() -> Self {
        SharedSet(Map::new())
    }
}

impl<K: Ord + Clone + fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Ord + Clone + Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<K: Ord + Clone + fmt::Debug> fmt::Debug for SharedSet<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self).finish()
    }
}

impl<K: Ord + Clone + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SharedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<'a, K: Ord + Clone, V> IntoIterator for &'a SharedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Walk<'a, K, Arc<V>, Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// Yields copies of the entries, because other maps may have them too.
impl<K: Ord + Clone, V: Clone> IntoIterator for SharedMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::vec::IntoIter<(K, V)>;

    fn into_iter(self) -> Self::IntoIter {
        Vec::from_iter(self.iter().map(|(key, value)| (key.clone(), value.clone()))).into_iter()
    }
}

impl<'a, K: Ord + Clone> IntoIterator for &'a SharedSet<K> {
    type Item = &'a K;
    type IntoIter = Walk<'a, K, (), &'a K>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K: Ord + Clone, V> Extend<(K, V)> for SharedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord + Clone, V> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SharedMap::default();
        map.extend(entries);
        map
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_clone_keeps_the_entries_that_a_standard_map_had(
            steps in prop::collection::vec((0..300u16, any::<Option<u8>>(), 0..40u8), 0..1500),
        ) {
            let (mut map, mut standard) = (SharedMap::default(), BTreeMap::new());
            let mut clones = Vec::new();
            for (key, value, choice) in steps {
                let key = key.to_string();
                match (choice, value) {
                    (0, _) => clones.push((map.clone(), standard.clone())),
                    (1..10, Some(value)) => {
                        *map.or_default(key.clone()) ^= value;
                        *standard.entry(key).or_default() ^= value;
                    }
                    _ => {
                        map.set(key.clone(), value);
                        standard.remove(&key);
                        standard.extend(value.map(|value| (key, value)));
                    }
                }
            }
            for (earlier, then) in &clones {
                let changed = map.changed_keys(earlier);
                let mut keys = standard.keys().chain(then.keys());
                prop_assert!(keys.all(|key| standard.get(key) == then.get(key) || changed.contains(key)));
                prop_assert!(earlier.changed_keys(&earlier.clone()).is_empty());
            }
            let mut next = map.clone();
            next.insert("150".to_owned(), 0);
            prop_assert_eq!(Vec::from_iter(next.changed_keys(&map)), ["150"]);
            clones.push((map, standard));
            for (map, standard) in &clones {
                prop_assert!(map.iter().eq(standard) && map.len() == standard.len());
                prop_assert!(standard.iter().all(|(key, value)| map.get(key) == Some(value)));
                let selected = standard.iter().filter(|(key, _)| key.starts_with("12"));
                prop_assert!(map.with_prefix("12").eq(selected.clone()));
                prop_assert!(map.with_prefix("12").rev().eq(selected.rev()));
            }
        }
    }
}
