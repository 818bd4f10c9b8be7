//! The file with which a user works from any machine.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::private_file::write_private_file;

/// All that fleetctl needs to reach a cluster as one user. It contains the user's private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserFile {
    /// The name of the user.
    pub user: String,
    /// Addresses of members, as `host:port`.
    pub members: Vec<String>,
    /// The certificate of the cluster's CA, PEM.
    pub ca: String,
    /// The user's certificate, PEM.
    pub certificate: String,
    /// The user's private key, PEM.
    pub key: String,
}

impl UserFile {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it cannot be read, or has another content.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let text = std::fs::read(path).map_err(Error::read(path))?;
        serde_json::from_slice(&text).map_err(|source| Error::Malformed {
            path: path.to_owned(),
            source,
        })
    }

    /// Writes the file at `path`, with mode 0600.
    ///
    /// # Errors
    /// If it cannot be written, or exists and `replace` is false.
    pub fn save(&self, path: &Path, replace: bool) -> Result<(), Error> {
        write_private_file(path, self.text().as_bytes(), replace, None)
    }

    /// Writes the successor of the file `old` at `path`, for the same owner and readers.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn save_as_successor(&self, path: &Path, old: &Path) -> Result<(), Error> {
        let like = old.metadata().ok();
        write_private_file(path, self.text().as_bytes(), true, like.as_ref())
    }

    fn text(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }
}

/// Omits the private key.
impl fmt::Debug for UserFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserFile")
            .field("user", &self.user)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}
