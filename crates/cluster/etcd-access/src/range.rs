//! Ranges of keys.

/// A half-open range of keys, as in etcd's API: from `start` up to but excluding `end`. If `end` is
/// empty, the range contains only the key `start`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// First key.
    pub start: Vec<u8>,
    /// First key after the range; empty for a single key.
    pub end: Vec<u8>,
}

impl Range {
    /// Creates the range of a single key.
    pub fn key(key: impl Into<Vec<u8>>) -> Self {
        Range {
            start: key.into(),
            end: Vec::new(),
        }
    }

    /// Creates the range of all keys that begin with `prefix`, which must not be empty.
    pub fn prefix(prefix: &str) -> Self {
        let mut end = prefix.as_bytes().to_vec();
        // UTF-8 contains no byte 0xff: the last one can be incremented
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        Range {
            start: prefix.into(),
            end,
        }
    }
}
