//! `fleetctl ui` of a user whose computer is in the lab's network.

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cluster::{TIMEOUT, UNIT_FILES};
use crate::{Cluster, Fleet, Machine, wait_for};

/// Options for a Chromium in the lab. The lab runs as root, and the sandbox does not work for root.
pub const CHROMIUM_OPTIONS: [&str; 8] = [
    "--headless",
    "--no-sandbox",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
];

/// A running `fleetctl ui`, which is killed when this is dropped.
#[derive(Debug)]
pub struct WebPage {
    fleetctl: Child,
    links: Lines<BufReader<ChildStdout>>,
}

impl Cluster {
    /// Adds a user with a role, and runs `fleetctl ui` as that user.
    ///
    /// # Errors
    /// The user cannot be added, or fleetctl is not built.
    pub fn web_page(&self, fleet: &Fleet, user: &str, role: &str) -> Result<WebPage> {
        self.fleetctl(&format!("cluster user add {user} --role {role}"))?;
        for machine in self.lab.machines().iter().filter(|it| it.is_running()) {
            wait_for_user(machine, user)?;
        }
        let content = self
            .fleetctl_machine()?
            .read_file(format!("{UNIT_FILES}/{user}.json"))?;
        let file = self.lab.folder().join(format!("{user}.json"));
        fs::write(&file, content).with_context(|| format!("writing {}", file.display()))?;
        let mut command = self.lab.command(fleet.programs().join("fleetctl"));
        command
            .args(["ui", "--no-browser", "--request-timeout=10", "--cluster"])
            .arg(file);
        command.env("HOME", self.lab.folder());
        let mut fleetctl = command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .context("starting fleetctl ui")?;
        let stdout = fleetctl.stdout.take().context("fleetctl has no output")?;
        Ok(WebPage {
            fleetctl,
            links: BufReader::new(stdout).lines(),
        })
    }
}

/// Waits until a machine accepts the certificate of a new user. `fleetctl ui` ends if its first
/// request is refused.
fn wait_for_user(machine: &Machine, user: &str) -> Result<()> {
    let what = format!("{} to know {user}", machine.name());
    wait_for(&what, TIMEOUT, || {
        let list = machine.read_file("/var/lib/fleet/identity/access-list.json")?;
        let list: serde_json::Value = serde_json::from_slice(&list)?;
        ensure!(!list["users"][user].is_null(), "{}", list["users"]);
        Ok(())
    })
}

impl WebPage {
    /// Waits for the next link. fleetctl prints it when the previous one has been used.
    ///
    /// # Errors
    /// fleetctl has ended.
    pub fn next_link(&mut self) -> Result<String> {
        Ok(self.links.next().context("fleetctl ui has ended")??)
    }
}

impl Drop for WebPage {
    fn drop(&mut self) {
        let _ = self.fleetctl.kill();
        let _ = self.fleetctl.wait();
    }
}
