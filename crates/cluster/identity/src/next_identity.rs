//! A machine's new key and certificate while the cluster replaces its CA.
//!
//! The machine takes three steps. After `prepare` it trusts both CAs, after `switch` it shows the
//! new certificate, and after `complete` it trusts only the new CA. While `next.json` is in use, it
//! takes precedence over the old files. `complete` deletes it last, and so can be repeated after a
//! crash.

use std::io::ErrorKind;
use std::path::Path;

use model::MachineId;
use serde::{Deserialize, Serialize};

use crate::directory::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, remove_file, sync_directory};
use crate::{Authority, Error, KeyPair, Subject, replace_private_file};

/// The file in the directory of the machine's identity.
const FILE: &str = "next.json";

/// A machine's new key and certificate. They are in one file beside the old ones, so that each step
/// happens completely or not at all.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NextIdentity {
    /// The certificate of the new CA, PEM.
    pub ca: String,
    /// The machine's new certificate, PEM.
    pub certificate: String,
    pub(crate) key: String,
    /// Whether the machine shows this certificate instead of the old one.
    pub is_in_use: bool,
}

impl NextIdentity {
    /// Reads the file in a directory. `None` if there is none.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn load(directory: &Path) -> Result<Option<Self>, Error> {
        let path = directory.join(FILE);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.map_err(Error::read(&path))?,
        };
        serde_json::from_slice(&text).map_err(|_| Error::Damaged {
            path,
            directory: directory.to_owned(),
        })
    }

    /// Gives the machine a new key with a certificate of `authority`. It trusts that CA from now on,
    /// beside its present one.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn prepare(
        directory: &Path,
        authority: &Authority,
        machine: &MachineId,
    ) -> Result<(), Error> {
        // the machine may have missed the end of an earlier replacement
        NextIdentity::complete(directory)?;
        let key_pair = KeyPair::generate()?;
        let subject = Subject::Machine(machine.clone());
        let next = NextIdentity {
            ca: authority.certificate().to_owned(),
            certificate: authority.sign(&key_pair.certificate_request, &subject)?,
            key: key_pair.key,
            is_in_use: false,
        };
        next.save(directory)
    }

    /// Makes the machine use its new certificate, if it has one.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn switch(directory: &Path) -> Result<(), Error> {
        let Some(mut next) = NextIdentity::load(directory)?.filter(|it| !it.is_in_use) else {
            return Ok(());
        };
        next.is_in_use = true;
        next.save(directory)
    }

    /// Overwrites the old CA, certificate and key, if the new ones are in use.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn complete(directory: &Path) -> Result<(), Error> {
        let Some(next) = NextIdentity::load(directory)?.filter(|it| it.is_in_use) else {
            return Ok(());
        };
        for (name, text) in [
            (KEY_FILE, &next.key),
            (CERTIFICATE_FILE, &next.certificate),
            (CA_FILE, &next.ca),
        ] {
            replace_private_file(&directory.join(name), text.as_bytes())?;
        }
        sync_directory(directory)?;
        remove_file(directory, FILE)
    }

    fn save(&self, directory: &Path) -> Result<(), Error> {
        // encoding texts cannot fail
        let json = serde_json::to_vec(self).unwrap_or_default();
        replace_private_file(&directory.join(FILE), &json)?;
        sync_directory(directory)
    }
}
