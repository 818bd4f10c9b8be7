//! The files with which fleetd grants addresses, and with which the services report about them.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fleet::address::UnitAddress;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::interfaces;

/// The suffix of the files that the services write.
const REPORT: &str = "report";
/// Held while an address is added, and while its grant is revoked.
const LOCK: &str = "lock";
/// A lifetime ends this long before the grant. The kernel may delete an address a second late, and
/// other machines wait for a second after the grant. Lifetimes are whole seconds: with a margin of a
/// full second, each would end two seconds early.
const MARGIN: Duration = Duration::from_millis(800);

/// The right of this machine to have an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The address.
    pub address: UnitAddress,
    /// Whether the unit starts before the machine has the address (`MoveOrder=start-first`).
    pub start_first: bool,
    /// The end of the machine's lease, as [`boot_time`]. Zero while the machine has not claimed the
    /// address.
    pub until: Duration,
}

impl Grant {
    /// Returns the lifetime of the address in seconds. With 0, the machine must not have it.
    pub(crate) fn lifetime(&self) -> u32 {
        let remaining = self.until.saturating_sub(boot_time());
        let seconds = remaining.saturating_sub(MARGIN).as_secs();
        u32::try_from(seconds).unwrap_or(u32::MAX - 1)
    }
}

/// What a service has achieved.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Report {
    /// Whether the service may have added the address. It is not removed from the machine otherwise.
    pub added: bool,
    /// Why the machine does not have the address; may be empty.
    pub problem: String,
}

/// The directory with both kinds of files. It must not survive a reboot.
#[derive(Debug, Clone)]
pub struct AddressFiles {
    directory: PathBuf,
}

impl AddressFiles {
    /// Uses a directory, which may not exist yet.
    pub fn new(directory: impl Into<PathBuf>) -> AddressFiles {
        let directory = directory.into();
        AddressFiles { directory }
    }

    /// The path of the directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Grants an address, or renews the grant.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn grant(&self, grant: &Grant) -> io::Result<()> {
        self.write(&grant.address.ip().to_string(), grant)
    }

    /// Revokes a grant. Returns false if the service is adding an address just now: try again.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn revoke(&self, ip: IpAddr) -> io::Result<bool> {
        let path = self.directory.join(ip.to_string());
        if !path.exists() {
            return Ok(true);
        }
        let Some(_lock) = self.lock(FlockArg::LockExclusiveNonblock)? else {
            return Ok(false);
        };
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(true),
        }
    }

    /// Returns the grant of an address.
    pub fn read_grant(&self, ip: IpAddr) -> Option<Grant> {
        self.read(&ip.to_string())
    }

    /// Returns what the service of an address has reported.
    pub fn report(&self, ip: IpAddr) -> Report {
        self.read(&format!("{ip}.{REPORT}")).unwrap_or_default()
    }

    /// Whether the machine does not have an address because its grant has run out.
    pub fn has_expired(&self, ip: IpAddr) -> bool {
        self.read_grant(ip)
            .is_some_and(|grant| grant.lifetime() == 0)
            && self.is_gone(ip)
    }

    /// Whether the machine does not have an address whose grant was revoked.
    pub fn is_gone(&self, ip: IpAddr) -> bool {
        !self.report(ip).added || !interfaces::have(ip)
    }

    /// Removes the report about an address that is gone.
    pub fn forget(&self, ip: IpAddr) {
        // a file that is left is replaced later
        let _ = fs::remove_file(self.directory.join(format!("{ip}.{REPORT}")));
    }

    pub(crate) fn write_report(&self, ip: IpAddr, report: &Report) -> io::Result<()> {
        self.write(&format!("{ip}.{REPORT}"), report)
    }

    /// Calls `add` with the present lifetime of an address. The grant cannot be revoked meanwhile.
    pub(crate) fn with_lifetime<T>(
        &self,
        ip: IpAddr,
        add: impl FnOnce(u32) -> io::Result<T>,
    ) -> io::Result<T> {
        let _lock = self.lock(FlockArg::LockExclusive)?;
        let grant = self.read_grant(ip);
        add(grant.map_or(0, |grant| grant.lifetime()))
    }

    fn lock(&self, argument: FlockArg) -> io::Result<Option<Flock<File>>> {
        let path = self.directory.join(LOCK);
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path)?;
        match Flock::lock(file, argument) {
            Ok(lock) => Ok(Some(lock)),
            Err((_, Errno::EWOULDBLOCK)) => Ok(None),
            Err((_, error)) => Err(error.into()),
        }
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let text = fs::read(self.directory.join(name)).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Writes a file under another name and renames it, so that readers never see half of it.
    fn write(&self, name: &str, content: &impl Serialize) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let temporary = self.directory.join(format!("{name}.new"));
        fs::write(&temporary, serde_json::to_vec(content)?)?;
        fs::rename(temporary, self.directory.join(name))
    }
}

/// The time since the machine booted. It includes the time for which the machine was suspended.
pub fn boot_time() -> Duration {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME);
    // it exists since Linux 2.6.39
    now.map_or(Duration::MAX, Duration::from)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn lifetime_ends_before_the_grant() {
        let lifetime = |seconds: f64| {
            let grant = Grant {
                address: "10.0.0.50/24".parse().unwrap(),
                start_first: false,
                until: boot_time() + Duration::from_secs_f64(seconds),
            };
            grant.lifetime()
        };
        assert_eq!(lifetime(8.7), 7);
        assert_eq!(lifetime(1.7), 0);
        assert_eq!(lifetime(0.0), 0);
    }

    #[test]
    fn revoked_address_has_no_lifetime() {
        let directory = tempfile::tempdir().unwrap();
        let files = AddressFiles::new(directory.path().join("addresses"));
        let grant = Grant {
            address: "192.0.2.50/24 eth1".parse().unwrap(),
            start_first: true,
            until: boot_time() + Duration::from_secs(60),
        };
        let ip = grant.address.ip();
        files.grant(&grant).unwrap();
        assert_eq!(files.read_grant(ip), Some(grant));
        let adding = files.with_lifetime(ip, |lifetime| {
            assert!(!files.revoke(ip).unwrap(), "revoked while it was added");
            Ok(lifetime)
        });
        assert!((55..60).contains(&adding.unwrap()));
        assert!(files.revoke(ip).unwrap());
        assert_eq!(files.with_lifetime(ip, Ok).unwrap(), 0);
        assert!(files.read_grant(ip).is_none() && files.is_gone(ip));
    }
}
