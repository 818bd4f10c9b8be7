//! Bare machines with Debian 13 that resemble other systems. Neither has SELinux, which needs a
//! [virtual machine](crate::VirtualMachine::with_selinux).

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::release::{LIKE_COREOS, LIKE_RHEL};
use crate::{Lab, Machine, Uplink, shell};

/// A system that machines resemble. Its machines have no apt, Caddy or restic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Imitation {
    /// Fedora CoreOS and Flatcar: a read-only `/usr`, system extensions, and `/opt` as a link.
    CoreOs,
    /// RHEL and its relatives: dnf, dbus-broker, firewalld and NetworkManager.
    Rhel,
}

impl Imitation {
    /// Boots such machines in a new lab, with public addresses behind a router. Calls `prepare` for each
    /// machine before it boots.
    ///
    /// # Errors
    /// The release cannot be created, or a machine does not boot.
    pub fn boot(
        self,
        lab: Lab,
        count: usize,
        prepare: impl Fn(&Machine) -> Result<()>,
    ) -> Result<Lab> {
        let (release, script) = match self {
            Imitation::CoreOs => (LIKE_COREOS, "coreos.sh"),
            Imitation::Rhel => (LIKE_RHEL, "rhel.sh"),
        };
        let mut lab = lab
            .with_release(release.into())?
            .with_router(&[Uplink::Public])?;
        lab.boot_with(count, |machine| {
            let mut chroot = Command::new("chroot");
            chroot
                .arg(machine.root_folder())
                .args(["sh", "-euc", &read_script(script)?, script]);
            shell::read(chroot.arg(machine.address().to_string()))?;
            prepare(machine)
        })?;
        Ok(lab)
    }
}

impl Lab {
    /// Fills the repository of machines [like RHEL](Imitation::Rhel). It then has all that an rpm in
    /// the shared storage requires, and the host's `programs`, of Caddy and restic.
    ///
    /// # Errors
    /// The host lacks a program, or the machines are of another kind.
    pub fn offer_rpms(&self, programs: &[&str]) -> Result<()> {
        let machine = self.machine("m1")?;
        for name in programs {
            fs::copy(
                Path::new("/usr/bin").join(name),
                machine.shared_storage().join(name),
            )
            .with_context(|| format!("copying {name}"))?;
        }
        let script = ["sh", "-euc", &read_script("rpms.sh")?, "rpms.sh"];
        machine.read(script.iter().chain(programs)).map(drop)
    }
}

fn read_script(name: &str) -> Result<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("src/imitation")
        .join(name);
    fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))
}
