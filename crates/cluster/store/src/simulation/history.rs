//! What the clients of a simulation did and saw.

use std::fmt;
use std::time::Duration;

/// The content of a key: a number that no other write uses, or nothing.
pub(super) type Register = Option<u64>;

/// One request for one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Operation {
    pub(super) client: usize,
    /// The member that served the request.
    pub(super) member: String,
    pub(super) effect: Effect,
    /// The content before the operation, if the client knows it.
    pub(super) found: Option<Register>,
    /// The revision in the header of the response.
    pub(super) revision: i64,
    pub(super) called: Moment,
    /// `None` if the client does not know whether the operation took effect.
    pub(super) returned: Option<Moment>,
}

/// The effect of an operation on the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    Set(Register),
    /// Sets the content if it is the expected one.
    Swap {
        expected: Register,
        new: Register,
    },
}

/// A moment in a simulation. Moments are ordered even if no time passes between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    pub(super) number: u64,
    pub(super) time: Duration,
}

impl Operation {
    /// The content after the operation, if it was `before`. `None` contradicts what the client saw.
    pub(super) fn apply(&self, before: Register) -> Option<Register> {
        if self.found.is_some_and(|found| found != before) {
            return None;
        }
        Some(match self.effect {
            Effect::None => before,
            Effect::Set(new) => new,
            Effect::Swap { expected, new } if expected == before => new,
            Effect::Swap { .. } => before,
        })
    }

    /// Whether the operation has created a revision. `None` if the client does not know.
    pub(super) fn has_written(&self) -> Option<bool> {
        self.returned?;
        match self.effect {
            Effect::None => Some(false),
            Effect::Set(Some(_)) => Some(true),
            Effect::Set(None) => self.found.map(|found| found.is_some()),
            Effect::Swap { expected, .. } => self.found.map(|found| found == expected),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let content = |register: Register| match register {
            Some(value) => format!("{value}"),
            None => "nothing".to_owned(),
        };
        let end = match self.returned {
            Some(returned) => format!("{:>8.3}", returned.time.as_secs_f64()),
            None => "unknown ".to_owned(),
        };
        write!(f, "{:>8.3}", self.called.time.as_secs_f64())?;
        write!(f, " to {end} client {} on {}: ", self.client, self.member)?;
        match self.effect {
            Effect::None => write!(f, "read")?,
            Effect::Set(Some(value)) => write!(f, "write {value}")?,
            Effect::Set(None) => write!(f, "delete")?,
            Effect::Swap { expected, new } => {
                write!(f, "swap {} for {}", content(expected), content(new))?;
            }
        }
        if let Some(found) = self.found {
            write!(f, ", found {}", content(found))?;
        }
        if self.returned.is_some() {
            write!(f, ", revision {}", self.revision)?;
        }
        Ok(())
    }
}
