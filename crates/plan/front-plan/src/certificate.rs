//! The certificate of a site. It has a private key, and therefore no `Debug`.

use serde::{Deserialize, Serialize};

/// A certificate that was checked against its key and its host name.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Certificate {
    /// The chain and the private key.
    pub pem: String,
    /// The beginning of its life, in seconds since the Unix epoch.
    pub begins: u64,
    /// The end of its life.
    pub expires: u64,
}

impl Certificate {
    /// When two thirds of its life are over.
    pub(crate) fn renewal(&self) -> u64 {
        self.expires - self.life() / 3
    }

    pub(crate) fn life(&self) -> u64 {
        self.expires.saturating_sub(self.begins)
    }
}
