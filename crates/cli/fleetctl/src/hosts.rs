//! Machines that fleetctl sets up and upgrades over SSH. It runs there what an administrator would.

mod installation;
mod package;
mod programs;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use identity::JoinToken;
use ssh::RootShell;
use terminal::output;

pub(crate) use self::installation::{Installation, all_or_errors, install_missing};
use self::package::{Kind, Processor};
pub(crate) use self::package::{Package, PackageOptions};
use self::programs::{Program, Supply};
use crate::server_selection::user_directory;

/// A machine that answers over SSH, as it was before any change.
pub(crate) struct Host {
    pub(crate) shell: RootShell,
    pub(crate) machine_id: String,
    /// The version of the installed package.
    pub(crate) version: Option<String>,
    /// The kinds of packages that it takes, the best first.
    kinds: Vec<Kind>,
    processor: Processor,
    caddy: Supply,
    restic: Supply,
    membership: Membership,
}

enum Membership {
    None,
    /// fleetd runs without a certificate: alone, or on an etcd.
    Uncertified,
    /// The certificate of its cluster's CA.
    Certified(String),
}

impl Host {
    /// Looks at machines, and changes nothing. One after the other, because ssh may ask questions.
    pub(crate) async fn inspect_all(destinations: &[String]) -> Result<Vec<Host>> {
        let mut hosts: Vec<Host> = Vec::new();
        for name in destinations {
            let previous = hosts.last().map(|host| &host.shell);
            let host = async { Host::inspect(RootShell::open(name, previous).await?).await }
                .await
                .with_context(|| format!("{name}: logging in failed"))?;
            if let Some(twin) = hosts
                .iter()
                .find(|other| other.machine_id == host.machine_id)
            {
                bail!(
                    "{twin} and {host} have the same machine ID. If they are two machines, {NEW_ID}"
                );
            }
            hosts.push(host);
        }
        Ok(hosts)
    }

    /// Looks at the machine again after a change, without asking for its password again.
    pub(crate) async fn refresh(self) -> Result<Host> {
        let failure = format!("{self}: logging in failed");
        Host::inspect(self.shell).await.context(failure)
    }

    async fn inspect(shell: RootShell) -> Result<Host> {
        let answer = shell.run(include_str!("hosts/inspect.sh"), &[]).await?;
        let mut lines = answer.splitn(8, '\n').map(str::to_owned);
        let [
            machine_id,
            processor,
            kinds,
            version,
            fleetd,
            caddy,
            restic,
            ca,
        ] = std::array::from_fn(|_| lines.next().unwrap_or_default());
        let membership = match fleetd.as_str() {
            _ if !ca.is_empty() => Membership::Certified(ca + "\n"),
            "used" => Membership::Uncertified,
            _ => Membership::None,
        };
        Ok(Host {
            shell,
            machine_id,
            // dpkg and rpm have a tilde where the programs and the names of the files have a hyphen
            version: Some(version.replace('~', "-")).filter(|version| !version.is_empty()),
            kinds: Vec::from_iter(kinds.split(' ').filter_map(Kind::named)),
            processor: Processor::parse(&processor),
            caddy: Program::Caddy.supply(&caddy),
            restic: Program::Restic.supply(&restic),
            membership,
        })
    }

    /// Whether the machine has a certificate of the token's cluster.
    ///
    /// # Errors
    /// It belongs to another cluster.
    pub(crate) fn is_member(&self, token: &JoinToken) -> Result<bool> {
        match &self.membership {
            Membership::None => Ok(false),
            Membership::Uncertified => bail!(
                "{self} has a fleetd of another cluster; if that is over, run \"systemctl disable --now fleet\" there"
            ),
            Membership::Certified(ca) => {
                ensure!(
                    token.is_for(ca),
                    "{self} is a member of another cluster: run \"fleetctl cluster remove\" in that one, and delete the machine's /var/lib/fleet"
                );
                Ok(true)
            }
        }
    }

    /// Announces a step, and runs its script.
    pub(crate) async fn step(&self, doing: &str, script: &str, input: &[u8]) -> Result<String> {
        output::eprint(&format!("{self}: {doing}"));
        self.shell
            .run(script, input)
            .await
            .with_context(|| format!("{self}: {doing} failed"))
    }

    /// Finds the machine's package.
    pub(crate) fn package(&self, options: &PackageOptions) -> Result<Package> {
        options
            .find(&self.kinds, &self.processor)
            .with_context(|| format!("{self}: finding its package failed"))
    }
}

/// The remedy for two machines with the same machine ID, as after cloning a disk image.
pub(crate) const NEW_ID: &str = "run \"rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup; reboot\" on the new one";

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.shell.destination())
    }
}

/// The destinations at which this computer has reached machines, by machine ID.
pub(crate) fn remembered() -> BTreeMap<String, String> {
    let text = std::fs::read(destinations_file()).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Saves the destinations for `fleetctl cluster upgrade` and `fleetctl ssh`.
pub(crate) fn remember(hosts: &[Host]) {
    let mut all = remembered();
    all.extend(
        hosts
            .iter()
            .map(|host| (host.machine_id.clone(), host.to_string())),
    );
    // without the file, the user must name the logins again
    _ = std::fs::write(
        destinations_file(),
        serde_json::to_vec_pretty(&all).unwrap_or_default(),
    );
}

fn destinations_file() -> PathBuf {
    user_directory().join("ssh-destinations")
}
