//! The files with which fleetd grants addresses, and with which the services report about them.
//!
//! A *grant* lets this machine have an address until its lease ends. The address also gets a
//! *lifetime*, after which the kernel deletes it even if no process runs. Each address has a
//! systemd *service*, which adds and removes it and writes a *report*.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::address::UnitAddress;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use os::state_file::StateFile;
use os::time::boot_time;
use serde::{Deserialize, Serialize};

use crate::netlink::{self, InterfaceAddress};

/// The suffix of the files that the services write.
const REPORT: &str = "report";
/// Held while an address is added, and while its grant is revoked.
const LOCK: &str = "lock";
/// The service removes an address this long before the grant ends, and its lifetime ends no later.
/// The kernel may delete it a second late, which is safe because other machines wait for a second
/// after the grant. The margin is below a second because lifetimes are rounded down: with 5.9 s of
/// the grant left, the lifetime is 5 s instead of 4 s.
const MARGIN: Duration = Duration::from_millis(800);
/// The kernel's timers are late by up to this part of their duration.
const TIMER_SLACK_DIVISOR: u64 = 8;
/// A lifetime is renewed this much early, so that rounding down loses little: 12.1 s become 12 s,
/// whereas 11.99 s would become 11 s.
const RENEWAL_LEAD: Duration = Duration::from_millis(100);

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

/// For how long the kernel keeps an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lifetime {
    pub(crate) seconds: u32,
    /// When to set the lifetime again, because it ends well before the grant.
    pub(crate) renew_at: Duration,
}

impl Grant {
    /// When the service removes the address.
    pub(crate) fn removal_time(&self) -> Duration {
        self.until.saturating_sub(MARGIN)
    }

    /// Whether the machine may have the address.
    pub fn is_valid(&self, now: Duration) -> bool {
        now < self.removal_time()
    }

    /// Returns a lifetime with which the kernel deletes the address in time; none within the last
    /// second.
    ///
    /// With 24 s left until the removal, the kernel's timer may be 3 s late. So the lifetime is 21
    /// s, and is set again after about 12 s. With less than 8 s left, nothing is subtracted, and no
    /// renewal is needed.
    pub(crate) fn lifetime(&self, now: Duration) -> Option<Lifetime> {
        let remaining = self.removal_time().saturating_sub(now).as_secs();
        let slack = remaining / TIMER_SLACK_DIVISOR;
        let renew_at = match slack {
            0 => Duration::MAX,
            _ => self.removal_time() - Duration::from_secs(remaining / 2) - RENEWAL_LEAD,
        };
        (remaining > 0).then(|| Lifetime {
            seconds: u32::try_from(remaining - slack).unwrap_or(u32::MAX - 1),
            renew_at,
        })
    }
}

/// What a service has achieved.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Report {
    /// Whether the service may have added the address. The service removes an address only if this
    /// is set.
    pub added: bool,
    /// Why the machine does not have the address; may be empty.
    pub problem: String,
}

impl Report {
    /// Creates a report.
    pub fn new(added: bool, problem: &str) -> Report {
        Report {
            added,
            problem: problem.to_owned(),
        }
    }
}

/// The directory with both kinds of files. It must not survive a reboot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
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
        self.grant_file(grant.address.ip()).write(grant)
    }

    /// Postpones the end of a grant that has not ended. A process may call this beside fleetd.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn extend(&self, ip: IpAddr, until: Duration) -> io::Result<()> {
        let is_due = |grant: &Grant| grant.is_valid(boot_time()) && grant.until < until;
        // read the grant under the lock, so that a revoked one does not return
        let Some(_lock) = self.lock(FlockArg::LockExclusiveNonblock)? else {
            return Err(io::ErrorKind::WouldBlock.into());
        };
        let Some(grant) = self.read_grant(ip).filter(is_due) else {
            return Ok(());
        };
        self.grant_file(ip)
            .write_as_deputy(&Grant { until, ..grant })
    }

    /// Revokes a grant. Returns false if the service is adding an address just now: try again.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn revoke(&self, ip: IpAddr) -> io::Result<bool> {
        let file = self.grant_file(ip);
        if !file.exists() {
            return Ok(true);
        }
        let Some(_lock) = self.lock(FlockArg::LockExclusiveNonblock)? else {
            return Ok(false);
        };
        file.remove().map(|()| true)
    }

    /// Returns the grant of an address.
    pub fn read_grant(&self, ip: IpAddr) -> Option<Grant> {
        self.grant_file(ip).get()
    }

    /// Returns what the service of an address has reported.
    pub fn report(&self, ip: IpAddr) -> Report {
        self.report_file(ip).get().unwrap_or_default()
    }

    /// Whether the machine does not have an address because its grant has run out.
    pub fn has_expired(&self, ip: IpAddr) -> bool {
        self.read_grant(ip)
            .is_some_and(|grant| grant.lifetime(boot_time()).is_none())
            && self.is_gone(ip)
    }

    /// Whether the machine does not have an address whose grant was revoked.
    pub fn is_gone(&self, ip: IpAddr) -> bool {
        let is_absent = |addresses: Vec<InterfaceAddress>| {
            addresses
                .iter()
                .all(|it| it.network.ip != ip || it.is_permanent)
        };
        !self.report(ip).added || netlink::addresses().is_ok_and(is_absent)
    }

    /// The addresses that have a grant. It may have ended, or not have begun.
    pub fn granted(&self) -> impl Iterator<Item = IpAddr> {
        self.list("")
    }

    /// The addresses that the units of this machine need.
    pub(crate) fn needed(&self) -> Vec<UnitAddress> {
        let grants = self.granted().filter_map(|ip| self.read_grant(ip));
        grants.map(|grant| grant.address).collect()
    }

    /// The addresses that the services may have added.
    pub(crate) fn added(&self) -> BTreeSet<IpAddr> {
        let suffix = format!(".{REPORT}");
        self.list(&suffix)
            .filter(|ip| self.report(*ip).added)
            .collect()
    }

    /// The addresses that have a file with this suffix.
    fn list(&self, suffix: &str) -> impl Iterator<Item = IpAddr> {
        let entries = os::file::entries(&self.directory);
        entries.filter_map(move |entry| {
            entry
                .file_name()
                .to_str()?
                .strip_suffix(suffix)?
                .parse()
                .ok()
        })
    }

    /// Removes the report about an address that is gone.
    pub fn forget(&self, ip: IpAddr) {
        // a file that is left is replaced later
        let _ = self.report_file(ip).remove();
    }

    /// Reports what the service of an address has achieved.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_report(&self, ip: IpAddr, report: &Report) -> io::Result<()> {
        self.report_file(ip).write(report)
    }

    /// Calls `add` with the present lifetime of an address. The grant cannot be revoked meanwhile.
    pub(crate) fn with_lifetime<T>(
        &self,
        ip: IpAddr,
        add: impl FnOnce(Option<Lifetime>) -> io::Result<T>,
    ) -> io::Result<T> {
        let _lock = self.lock(FlockArg::LockExclusive)?;
        let grant = self.read_grant(ip);
        add(grant.and_then(|grant| grant.lifetime(boot_time())))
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

    fn grant_file(&self, ip: IpAddr) -> StateFile<Grant> {
        StateFile::public(self.directory.join(ip.to_string()))
    }

    fn report_file(&self, ip: IpAddr) -> StateFile<Report> {
        StateFile::public(self.directory.join(format!("{ip}.{REPORT}")))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn lifetime_ends_before_the_grant_even_if_the_kernel_is_late() {
        let grant = Grant {
            address: "10.0.0.50/24".parse().unwrap(),
            start_first: false,
            until: Duration::from_secs(100),
        };
        let at = Duration::from_millis;
        let lifetime = |now| grant.lifetime(at(now)).map(|it| (it.seconds, it.renew_at));
        assert_eq!(lifetime(70_000), Some((26, at(85_100))));
        assert_eq!(lifetime(85_100), Some((13, at(92_100))));
        assert_eq!(lifetime(92_100), Some((7, Duration::MAX)));
        assert_eq!(lifetime(98_300), None);
        assert!(grant.is_valid(at(99_100)) && !grant.is_valid(at(99_200)));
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
        assert!(adding.unwrap().is_some());
        assert!(files.revoke(ip).unwrap());
        assert_eq!(files.with_lifetime(ip, Ok).unwrap(), None);
        assert!(files.read_grant(ip).is_none() && files.is_gone(ip));
    }
}
