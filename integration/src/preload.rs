//! Puts a library between fleetd and the C library, to count or to disturb its calls.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::Cluster;

impl Cluster {
    /// Compiles C code, and restarts each fleetd with it in `LD_PRELOAD`.
    ///
    /// # Errors
    /// The code does not compile, or a machine does not return to the cluster.
    pub fn preload(&self, name: &str, code: &str) -> Result<()> {
        let stem = self.fleetctl_machine()?.shared_storage().join(name);
        let (source, library) = (stem.with_extension("c"), stem.with_extension("so"));
        fs::write(&source, code)?;
        let mut gcc = Command::new("gcc");
        gcc.args(["-O", "-shared", "-fPIC", "-o"])
            .args([library, source]);
        ensure!(
            gcc.status().context("running gcc")?.success(),
            "cannot compile {name}"
        );
        let drop_in = format!("[Service]\nEnvironment=LD_PRELOAD=/mnt/shared/{name}.so\n");
        for machine in self.lab.machines() {
            machine.write_file("/etc/systemd/system/fleet.service.d/preload.conf", &drop_in)?;
            machine.read(["systemctl", "daemon-reload"])?;
            machine.read(["systemctl", "restart", "fleet.service"])?;
        }
        self.wait_for_members(self.lab.machines().len())
    }
}
