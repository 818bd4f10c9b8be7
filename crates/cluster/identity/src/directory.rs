//! The directory that a machine's present and next identity share.

use std::fs::File;
use std::path::Path;

use crate::Error;

/// The certificate of the cluster's CA.
pub(crate) const CA_FILE: &str = "ca.pem";
/// The machine's certificate.
pub(crate) const CERTIFICATE_FILE: &str = "machine.pem";
/// The machine's private key.
pub(crate) const KEY_FILE: &str = "machine.key";

pub(crate) fn damaged(directory: &Path, name: &str) -> Error {
    Error::Damaged {
        path: directory.join(name),
        directory: directory.to_owned(),
    }
}

pub(crate) fn remove_file(directory: &Path, name: &str) -> Result<(), Error> {
    let path = directory.join(name);
    os::file::remove(&path).map_err(Error::write(&path))?;
    sync_directory(directory)
}

/// Makes the creation and deletion of files in a directory survive a power loss.
pub(crate) fn sync_directory(path: &Path) -> Result<(), Error> {
    File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(Error::write(path))
}
