//! Why a directory is not applied.

use std::error::Error;
use std::fmt::{self, Display};

use crate::error::error_chain;

/// Everything that keeps a directory from being applied. Each reason is printed on a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal(pub Vec<String>);

impl Refusal {
    /// Creates a refusal for one reason.
    pub fn new(reason: impl Display) -> Self {
        Refusal(vec![reason.to_string()])
    }

    /// Creates a refusal for these errors, with their causes.
    pub fn of_all<E: Error + 'static>(errors: impl IntoIterator<Item = E>) -> Self {
        Refusal(
            errors
                .into_iter()
                .map(|error| error_chain(&error))
                .collect(),
        )
    }
}

impl Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl Error for Refusal {}
