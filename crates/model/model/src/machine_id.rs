//! The ID of a machine.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The ID of a machine: the content of its `/etc/machine-id`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(Arc<str>);

impl MachineId {
    /// Parses an ID.
    ///
    /// # Errors
    /// The text is empty or has characters that a record's key cannot have.
    pub fn parse(id: &str) -> Result<Self, MachineIdError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if id.is_empty() || !id.chars().all(is_allowed) {
            return Err(MachineIdError(id.to_owned()));
        }
        Ok(MachineId(id.into()))
    }

    /// An empty placeholder for a decoded machine, until the registry fills in the ID from the
    /// record's key.
    pub(crate) fn unset() -> Self {
        MachineId(Arc::default())
    }

    /// The whole ID.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The first eight characters, which `MachineID=` accepts as well.
    pub fn short(&self) -> &str {
        self.0.get(..8).unwrap_or(&self.0)
    }
}

/// A text that is not a valid machine ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid machine id {0:?}: expected letters, digits, `-`, `_` or `.`")]
pub struct MachineIdError(String);

unitfile::serde_as_text!(MachineId);

impl FromStr for MachineId {
    type Err = MachineIdError;

    fn from_str(id: &str) -> Result<Self, MachineIdError> {
        MachineId::parse(id)
    }
}

impl fmt::Display for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Borrow<str> for MachineId {
    fn borrow(&self) -> &str {
        &self.0
    }
}
