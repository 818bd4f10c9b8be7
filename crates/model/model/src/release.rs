//! The releases of Flotilla.

use std::fmt;

/// A release, numbered by its latest [protocol](crate::protocol).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are the versions")]
pub enum Release {
    V1_0 = 1,
    V1_1,
    V1_2,
    V1_3,
    V1_4,
    V1_5,
    V1_6,
    V1_7,
}

impl Release {
    /// The latest protocol of the release.
    pub const fn protocol(self) -> u32 {
        self as u32
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}.0", self.protocol() - 1)
    }
}
