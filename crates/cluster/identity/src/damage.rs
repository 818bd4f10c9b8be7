//! Finds and repairs damage to the files of a machine's identity.

use std::path::Path;

use crate::directory::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, damaged};
use crate::{Error, MachineIdentity, tls};

impl MachineIdentity {
    /// Checks that the certificates and the key in a directory are valid and belong together.
    ///
    /// # Errors
    /// Names the file that is damaged or missing, and the remedy.
    pub fn check(directory: &Path) -> Result<(), Error> {
        let Some(identity) = MachineIdentity::load(directory)? else {
            return Ok(());
        };
        let certificate = (identity.certificate.as_str(), identity.key.as_str());
        let damaged_file = if tls::client_config(&identity.ca, None, &[]).is_err() {
            CA_FILE
        } else if identity.owner().is_err() {
            CERTIFICATE_FILE
        } else if tls::client_config(&identity.ca, Some(certificate), &[]).is_err() {
            KEY_FILE
        } else {
            return Ok(());
        };
        Err(damaged(directory, damaged_file))
    }

    /// Replaces the certificates of the CA and of the machine with those in the cluster's records.
    ///
    /// # Errors
    /// If a file cannot be written, or the machine's private key is damaged: only this machine had it.
    pub fn restore_certificates(
        directory: &Path,
        ca: &str,
        certificate: &str,
    ) -> Result<(), Error> {
        for (name, text) in [(CA_FILE, ca), (CERTIFICATE_FILE, certificate)] {
            crate::replace_private_file(&directory.join(name), text.as_bytes())?;
        }
        MachineIdentity::check(directory)
    }
}
