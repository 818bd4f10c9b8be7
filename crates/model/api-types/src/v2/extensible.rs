//! States and kinds in the objects of the API, to which later releases may add values.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A value of the enum `T` as another release may send it. In JSON it is the name of the value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Extensible<T> {
    /// The object has no value: the name is empty or missing.
    #[default]
    Absent,
    /// A value that this release knows.
    Known(T),
    /// The name of a value that a later release has added.
    Unknown(String),
}

impl<T: Copy> Extensible<T> {
    /// Returns the value if there is one that this release knows.
    pub fn known(&self) -> Option<T> {
        match self {
            Extensible::Known(value) => Some(*value),
            Extensible::Absent | Extensible::Unknown(_) => None,
        }
    }

    /// Whether the object has no value.
    pub fn is_absent(&self) -> bool {
        matches!(self, Extensible::Absent)
    }
}

impl<T: FromStr> Extensible<T> {
    /// Returns the value with this name.
    pub fn from_name(name: &str) -> Self {
        match name.parse() {
            Ok(value) => Extensible::Known(value),
            Err(_) if name.is_empty() => Extensible::Absent,
            Err(_) => Extensible::Unknown(name.to_owned()),
        }
    }
}

impl<T> From<T> for Extensible<T> {
    fn from(value: T) -> Self {
        Extensible::Known(value)
    }
}

impl<T: PartialEq> PartialEq<T> for Extensible<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, Extensible::Known(value) if value == other)
    }
}

impl<T: fmt::Display> fmt::Display for Extensible<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Extensible::Absent => f.pad(""),
            Extensible::Known(value) => value.fmt(f),
            Extensible::Unknown(name) => f.pad(name),
        }
    }
}

#[cfg(feature = "schema")]
impl<T> schemars::JsonSchema for Extensible<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "string".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        generator.subschema_for::<String>()
    }
}

impl<T: fmt::Display> Serialize for Extensible<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de, T: FromStr> Deserialize<'de> for Extensible<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from).map(|name| Self::from_name(&name))
    }
}
