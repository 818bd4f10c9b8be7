//! Adapters for `#[serde(...)]`, with which the types of the model are stored in records.
//!
//! The names and the order of the fields are part of the stored form: machines of different releases
//! read each other's records, and some transactions compare values byte by byte. A new field comes
//! last, with `#[serde(default, skip_serializing_if = "is_default")]`.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The highest epoch that is accepted. A new epoch begins each time that records are lost or
/// restored. Without a limit, a forged record could name an epoch that no other can follow.
const MAX_EPOCH: u64 = 1_000_000_000;

/// Tells serde to omit a field that has its default value.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Deserializes the number of an epoch.
///
/// # Errors
/// The number is out of range.
pub fn epoch<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    match u64::deserialize(from)? {
        number @ ..=MAX_EPOCH => Ok(number),
        number => Err(D::Error::custom(format!("epoch {number} is out of range"))),
    }
}

/// Defines a module for `#[serde(with = "...")]` that stores one type as another.
macro_rules! adapter {
    ($(#[$doc:meta])* $name:ident: $type:ty as $stored:ty, $encode:expr, $decode:expr) => {
        $(#[$doc])*
        pub(crate) mod $name {
            use super::*;

            pub(crate) fn serialize<S: Serializer>(value: &$type, to: S) -> Result<S::Ok, S::Error> {
                let encode: fn(&$type) -> $stored = $encode;
                encode(value).serialize(to)
            }

            pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<$type, D::Error> {
                <$stored>::deserialize(from).map($decode)
            }
        }
    };
}

adapter! {
    /// A time in whole seconds.
    seconds: Duration as u64, Duration::as_secs, Duration::from_secs
}

adapter! {
    /// A time in whole milliseconds.
    millis: Duration as u64, as_millis, Duration::from_millis
}

adapter! {
    /// A time in whole milliseconds, or none.
    optional_millis: Option<Duration> as Option<u64>,
    |time| time.as_ref().map(as_millis),
    |millis| millis.map(Duration::from_millis)
}

adapter! {
    /// A shared string.
    shared: Arc<str> as String, ToString::to_string, Arc::from
}

/// A name that counts as the default value if only a later release knows it.
pub(crate) mod lenient {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(value: &impl Display, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: FromStr + Default>(
        from: D,
    ) -> Result<T, D::Error> {
        lenient_option::deserialize(from).map(Option::unwrap_or_default)
    }
}

/// A name that counts as none if only a later release knows it.
pub mod lenient_option {
    use super::*;

    /// Writes the name, or an empty text.
    ///
    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(
        value: &Option<impl Display>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => to.collect_str(value),
            None => to.serialize_str(""),
        }
    }

    /// Reads the name.
    ///
    /// # Errors
    /// The value is no text.
    pub fn deserialize<'de, D: Deserializer<'de>, T: FromStr>(
        from: D,
    ) -> Result<Option<T>, D::Error> {
        String::deserialize(from).map(|name| name.parse().ok())
    }
}

fn as_millis(time: &Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
