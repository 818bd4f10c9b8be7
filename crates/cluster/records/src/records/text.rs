//! The text form of names and ids in keys.

use model::MachineId;
use model::condition::{Checker, Subject};
use model::content::Digest;
use model::volume::VolumeName;
use unitfile::{Hash, UnitName};

use super::DecodeError;

/// A value that is written as text.
pub(crate) trait Text: Sized {
    /// Parses what [`format`](Text::format) returns.
    fn parse(text: &str) -> Result<Self, DecodeError>;

    /// Returns the text.
    fn format(&self) -> String;
}

macro_rules! text_by_display {
    ($($type:ty),+) => {$(
        impl Text for $type {
            fn parse(text: &str) -> Result<Self, DecodeError> {
                Ok(text.parse()?)
            }

            fn format(&self) -> String {
                self.to_string()
            }
        }
    )+};
}

text_by_display!(
    UnitName, MachineId, Hash, Digest, VolumeName, Subject, String, u32
);

/// The ID of a machine, or `@all`. The two cannot be confused, because no machine ID has an `@`.
impl Text for Checker {
    fn parse(text: &str) -> Result<Self, DecodeError> {
        Ok(match text {
            "@all" => Checker::All,
            id => Checker::Machine(id.parse()?),
        })
    }

    fn format(&self) -> String {
        match self {
            Checker::All => "@all".to_owned(),
            Checker::Machine(id) => id.to_string(),
        }
    }
}

/// The id of a record that exists once.
impl Text for () {
    fn parse(text: &str) -> Result<Self, DecodeError> {
        match text {
            "" => Ok(()),
            _ => Err("unexpected text after the key".into()),
        }
    }

    fn format(&self) -> String {
        String::new()
    }
}

/// Two parts of a key, separated by a slash. Only the second one may contain slashes.
impl<A: Text, B: Text> Text for (A, B) {
    fn parse(text: &str) -> Result<Self, DecodeError> {
        let (first, second) = text.split_once('/').ok_or("expected two parts")?;
        Ok((A::parse(first)?, B::parse(second)?))
    }

    fn format(&self) -> String {
        format!("{}/{}", self.0.format(), self.1.format())
    }
}
