//! The files that make a machine a member of a cluster.

use std::fmt;
use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use model::MachineId;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::directory::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, damaged, remove_file, sync_directory};
use crate::{Authority, CertificateOwner, Error, JoinToken, KeyPair, NextIdentity, Subject};

/// The private key of the CA, only after `fleetctl cluster init`.
const NEW_CA_KEY_FILE: &str = "new-ca.key";
/// Addresses of members, one per line.
const MEMBERS_FILE: &str = "members";

/// An empty marker that `fleetctl cluster join` writes: the machine needs a new copy of the
/// records.
const NEW_MEMBER_FILE: &str = "new-member";
/// Marks this machine as a copy (a clone) of a member, and contains that member's address.
const COPY_FILE: &str = "copy-of";

/// A machine's membership: its certificate and how to reach the other members.
#[derive(Clone, PartialEq, Eq)]
pub struct MachineIdentity {
    /// The certificate of the CA that has signed the machine's, PEM. While the cluster replaces its CA,
    /// that of the other trusted one follows.
    pub ca: String,
    /// The machine's certificate, PEM.
    pub certificate: String,
    /// The machine's private key, PEM.
    pub key: String,
    /// Addresses of members, as `host:port`. Empty on the machine that created the cluster.
    pub members: Vec<String>,
    /// The CA's private key, PEM: from `fleetctl cluster init` until fleetd has moved it to the
    /// cluster's records.
    pub new_authority_key: Option<String>,
    /// Whether the machine has just joined. The records that it has are those of an earlier cluster.
    pub is_new_member: bool,
}

impl MachineIdentity {
    /// Reads the identity from a directory. `None` if the directory does not exist.
    ///
    /// # Errors
    /// If a file is missing or cannot be read.
    pub fn load(directory: &Path) -> Result<Option<Self>, Error> {
        if !directory.try_exists().map_err(Error::read(directory))? {
            return Ok(None);
        }
        let read = |name| {
            let path = directory.join(name);
            std::fs::read_to_string(&path).map_err(Error::read(&path))
        };
        let read_pem = |name| match read(name) {
            Ok(text) if text.contains("-----BEGIN ") => Ok(text),
            Err(Error::File { source, .. }) if !is_damage(&source) => {
                Err(Error::read(&directory.join(name))(source))
            }
            _ => Err(damaged(directory, name)),
        };
        let new_authority_key = match read(NEW_CA_KEY_FILE) {
            Err(Error::File { source, .. }) if source.kind() == ErrorKind::NotFound => None,
            key => Some(key?),
        };
        let mut identity = MachineIdentity {
            ca: read_pem(CA_FILE)?,
            certificate: read_pem(CERTIFICATE_FILE)?,
            key: read_pem(KEY_FILE)?,
            // this file is optional, because fleetd also knows the members from the access list
            members: read(MEMBERS_FILE)
                .unwrap_or_default()
                .lines()
                .map(str::to_owned)
                .collect(),
            new_authority_key,
            is_new_member: directory.join(NEW_MEMBER_FILE).exists(),
        };
        if let Some(next) = NextIdentity::load(directory)? {
            identity.apply(next);
        }
        Ok(Some(identity))
    }

    /// Adds the new CA, and replaces the certificate if the new one is in use.
    fn apply(&mut self, next: NextIdentity) {
        if next.is_in_use {
            self.ca.insert_str(0, &next.ca);
            (self.certificate, self.key) = (next.certificate, next.key);
        } else {
            self.ca.push_str(&next.ca);
        }
    }

    /// Creates the identity of the first member of a new cluster, with a new CA. Machines that
    /// have the chosen `token` recognize the CA.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn of_first_member(machine: &MachineId, token: Option<&JoinToken>) -> Result<Self, Error> {
        let authority = Authority::create_for(token)?;
        let key_pair = KeyPair::generate()?;
        let subject = Subject::Machine(machine.clone());
        Ok(MachineIdentity {
            ca: authority.certificate().to_owned(),
            certificate: authority.sign(&key_pair.certificate_request, &subject)?,
            key: key_pair.key,
            members: Vec::new(),
            new_authority_key: Some(authority.key().to_owned()),
            is_new_member: false,
        })
    }

    /// Writes the identity to a directory, and replaces what the directory contained. An
    /// interruption leaves either the old or the new identity. Only the owner can read the files.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn save(&self, directory: &Path) -> Result<(), Error> {
        let new = with_suffix(directory, ".new");
        remove_directory(&new)?;
        create_private_directory(&new).map_err(Error::write(&new))?;
        let members = lines(&self.members);
        let mut files = vec![
            (CA_FILE, &self.ca),
            (CERTIFICATE_FILE, &self.certificate),
            (KEY_FILE, &self.key),
            (MEMBERS_FILE, &members),
        ];
        files.extend(
            self.new_authority_key
                .as_ref()
                .map(|key| (NEW_CA_KEY_FILE, key)),
        );
        let empty = String::new();
        files.extend(self.is_new_member.then_some((NEW_MEMBER_FILE, &empty)));
        for (name, text) in files {
            crate::replace_private_file(&new.join(name), text.as_bytes())?;
        }
        sync_directory(&new)?;
        replace_directory(directory, &new)
    }

    /// Replaces the addresses of members in a saved identity.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save_members(directory: &Path, members: &[String]) -> Result<(), Error> {
        let path = directory.join(MEMBERS_FILE);
        crate::replace_private_file(&path, lines(members).as_bytes())
    }

    /// Deletes the CA's private key from a saved identity.
    ///
    /// # Errors
    /// If the file cannot be deleted.
    pub fn remove_authority_key(directory: &Path) -> Result<(), Error> {
        remove_file(directory, NEW_CA_KEY_FILE)
    }

    /// Notes that the records of an earlier cluster are gone.
    ///
    /// # Errors
    /// If the file cannot be deleted.
    pub fn remove_new_member_mark(directory: &Path) -> Result<(), Error> {
        remove_file(directory, NEW_MEMBER_FILE)
    }

    /// Notes that this machine is a copy of the member at the address `original`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn mark_as_copy(directory: &Path, original: &str) -> Result<(), Error> {
        crate::replace_private_file(&directory.join(COPY_FILE), original.as_bytes())
    }

    /// The address of the member of which this machine is [marked](Self::mark_as_copy) as a copy.
    pub fn copy_mark(directory: &Path) -> Option<String> {
        std::fs::read_to_string(directory.join(COPY_FILE)).ok()
    }

    /// Lets a copy of a member try again to take that member's place.
    ///
    /// # Errors
    /// If the file cannot be deleted.
    pub fn remove_copy_mark(directory: &Path) -> Result<(), Error> {
        remove_file(directory, COPY_FILE)
    }

    /// Deletes a saved identity. An interruption leaves either the identity or nothing.
    ///
    /// # Errors
    /// If the directory cannot be deleted.
    pub fn remove(directory: &Path) -> Result<(), Error> {
        let unused = with_suffix(directory, ".new");
        remove_directory(&unused)?;
        os::file::if_exists(std::fs::rename(directory, &unused))
            .map_err(Error::write(directory))?;
        remove_directory(&unused)
    }

    /// The machine that the certificate names.
    ///
    /// # Errors
    /// If the certificate is invalid.
    pub fn owner(&self) -> Result<CertificateOwner, Error> {
        CertificateOwner::from_pem(&self.certificate)
    }
}

/// Omits the private keys.
impl fmt::Debug for MachineIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MachineIdentity")
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

fn lines(texts: &[String]) -> String {
    texts.iter().map(|text| format!("{text}\n")).collect()
}

/// Whether a file is missing or has no text.
fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    DirBuilder::new().mode(0o700).create(path)
}

/// Moves the directory `new` to `path`, and deletes the one that was there.
fn replace_directory(path: &Path, new: &Path) -> Result<(), Error> {
    if path.try_exists().map_err(Error::read(path))? {
        renameat_with(CWD, new, CWD, path, RenameFlags::EXCHANGE)
            .map_err(|error| Error::write(path)(error.into()))?;
        remove_directory(new)?;
    } else {
        std::fs::rename(new, path).map_err(Error::write(path))?;
    }
    path.parent().map_or(Ok(()), sync_directory)
}

fn remove_directory(path: &Path) -> Result<(), Error> {
    os::file::remove_all(path).map_err(Error::write(path))
}
