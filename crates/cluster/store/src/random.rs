//! Random IDs and samples.

use std::hash::{BuildHasher, Hasher, RandomState};

/// A random positive ID, like etcd's lease IDs. It depends only on the keys of a new `RandomState`,
/// so that the simulation can repeat it.
pub(crate) fn random_id() -> i64 {
    let hash = RandomState::new().build_hasher().finish();
    (hash >> 1).max(1).cast_signed()
}

/// Up to `count` of these members, at random. What a member asks of others must not grow with the cluster.
pub fn sample<T>(mut all: Vec<T>, count: usize) -> Vec<T> {
    if all.len() > count {
        for index in 0..count {
            let other = index + random_id().unsigned_abs() as usize % (all.len() - index);
            all.swap(index, other);
        }
        all.truncate(count);
    }
    all
}
