//! The comparisons that guard transactions.

use etcd_access::Range;
use etcd_client::{Compare, CompareOp, KeyValue};

/// The record exists.
pub(crate) fn exists(key: String) -> Compare {
    Compare::create_revision(key, CompareOp::Greater, 0)
}

/// The record does not exist.
pub(crate) fn absent(key: String) -> Compare {
    Compare::create_revision(key, CompareOp::Equal, 0)
}

/// The record was last written at `revision` or, with 0, does not exist.
pub(crate) fn written_at(key: String, revision: i64) -> Compare {
    Compare::mod_revision(key, CompareOp::Equal, revision)
}

/// The record was not written after `revision`.
pub(crate) fn written_until(key: String, revision: i64) -> Compare {
    Compare::mod_revision(key, CompareOp::Less, revision + 1)
}

/// The record has not changed since it was read.
pub(crate) fn unchanged(record: &KeyValue) -> Compare {
    Compare::mod_revision(record.key(), CompareOp::Equal, record.mod_revision())
}

/// The condition that no record in the range was written after `revision`.
pub(crate) fn unchanged_since(range: Range, revision: i64) -> Compare {
    Compare::mod_revision(range.start, CompareOp::Less, revision + 1).with_range(range.end)
}
