//! The machine on which fleetctl runs, as a future member of a cluster.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use api_types::v2::MachineSummary;
use clap::Args;
use client::{Client, ClientError, Endpoint};
use identity::{JoinToken, Lineage, MachineIdentity, Subject};
use model::MachineId;
use nix::unistd::{AccessFlags, access};
use os::command;
use os::program::{NO_LIMIT, Run};
use terminal::format::short_id;
use terminal::{format, output};
use tokio::time::{Instant, sleep};

use crate::args::GlobalOptions;
use crate::server_selection::this_machine::connect_as_new_member;

/// Where fleetd keeps its files on this machine.
#[derive(Debug, Args)]
pub(crate) struct LocalPaths {
    /// Directory of fleetd's state
    #[arg(
        long,
        value_name = "DIR",
        default_value = "/var/lib/fleet",
        hide = true
    )]
    pub(crate) state_directory: PathBuf,
    /// Configuration of fleetd
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/fleet/fleet.conf",
        hide = true
    )]
    pub(crate) config: PathBuf,
    /// File with the ID of the machine
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/machine-id",
        hide = true
    )]
    pub(crate) machine_id: PathBuf,
}

impl LocalPaths {
    /// Whether the machine has a certificate, valid or not.
    pub(crate) fn has_identity(&self) -> bool {
        self.state_directory.join("identity").exists()
    }
}

/// Interval between checks whether the machine is a member.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which fleetctl no longer waits for the machine to become a member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(90);

/// How long the store may lack voters before fleetctl gives up. The machine cannot become a member
/// without their majority.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(15);

/// The machine on which fleetctl runs.
pub(crate) struct ThisMachine {
    /// The machine's ID.
    pub(crate) id: MachineId,
    /// The client of its fleetd.
    pub(crate) client: Client,
    state_directory: PathBuf,
}

impl ThisMachine {
    /// Reads the machine's ID, and checks that this process may change the machine. `members`
    /// and `token` are those of the cluster that it is going to belong to.
    ///
    /// # Errors
    /// If the options name another cluster, the machine has no valid ID, or fleetctl does not run as
    /// root.
    pub(crate) async fn new(
        global: &GlobalOptions,
        paths: &LocalPaths,
        members: &[Endpoint],
        token: Option<&JoinToken>,
    ) -> anyhow::Result<Self> {
        let state_directory = paths.state_directory.clone();
        let saved = MachineIdentity::load(&state_directory.join("identity"));
        let is_own_ca = |ca: &str| match (token, &saved) {
            (Some(token), _) if token.is_for(ca) => true,
            // a user file may be older than a replacement of the CA
            (_, Ok(Some(saved))) => match [&*saved.ca, ca].map(Lineage::of_authority) {
                [Ok(own), Ok(named)] => own == named || own.succeeds(named),
                _ => false,
            },
            _ => false,
        };
        let client = connect_as_new_member(global, members, is_own_ca).await?;
        let is_writable = std::fs::create_dir_all(&state_directory).is_ok()
            && access(&state_directory, AccessFlags::W_OK).is_ok();
        ensure!(
            is_writable,
            "cannot write to {}: run this command as root",
            state_directory.display()
        );
        let file = paths.machine_id.display();
        let text = std::fs::read_to_string(&paths.machine_id)
            .with_context(|| format!("cannot read {file}"))?;
        let id = MachineId::parse(text.trim())
            .with_context(|| format!("{file} is malformed; run systemd-machine-id-setup"))?;
        Ok(ThisMachine {
            id,
            client,
            state_directory,
        })
    }

    /// The host name on a terminal, and otherwise the beginning of the ID.
    pub(crate) fn name(&self) -> String {
        let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        format::use_machine_names(&[MachineSummary {
            machine_id: self.id.to_string(),
            hostname: hostname.trim().to_owned(),
            ..MachineSummary::default()
        }]);
        format::short_machine(self.id.as_str())
    }

    /// The directory with the machine's certificate and key.
    pub(crate) fn identity_directory(&self) -> PathBuf {
        self.state_directory.join("identity")
    }

    /// The saved identity. `None` if there is none, or if it names another machine, of which this
    /// one is a copy.
    ///
    /// # Errors
    /// If the identity cannot be read.
    pub(crate) fn identity(&self) -> Result<Option<MachineIdentity>, identity::Error> {
        let Some(identity) = MachineIdentity::load(&self.identity_directory())? else {
            return Ok(None);
        };
        let is_own = identity.owner()?.subject == Subject::Machine(self.id.clone());
        Ok(is_own.then_some(identity))
    }

    /// Deletes the saved identity. A running fleetd closes its port.
    ///
    /// # Errors
    /// If the identity cannot be deleted, or fleetd does not restart.
    pub(crate) async fn discard_identity(&self) -> anyhow::Result<()> {
        let directory = self.identity_directory();
        if !directory.exists() {
            return Ok(());
        }
        MachineIdentity::remove(&directory)?;
        // a restart stops no units
        systemctl(&["try-restart", "fleet.service"]).await
    }

    /// Saves the access list from a member, unless the saved list is at least as new. It has the
    /// certificates that the cluster accepts, and the present addresses of the members.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn save_access_list(&self, list: &[u8]) -> Result<(), identity::Error> {
        let revision = |list: &[u8]| {
            let list: Option<serde_json::Value> = serde_json::from_slice(list).ok();
            list.and_then(|list| list["revision"].as_i64())
        };
        let file = self.identity_directory().join("access-list.json");
        let saved = std::fs::read(&file).unwrap_or_default();
        if revision(list) > revision(&saved) {
            identity::replace_private_file(&file, list)?;
        }
        Ok(())
    }

    /// The file with the machine's key and certificate request while it joins.
    pub(crate) fn join_file(&self) -> PathBuf {
        self.state_directory.join("join.pem")
    }

    /// Enables fleetd, starts or restarts it, and waits until the machine is a member of its
    /// cluster.
    ///
    /// # Errors
    /// If fleetd does not start, or the machine is not a member in time.
    pub(crate) async fn start_fleetd(&self) -> anyhow::Result<()> {
        output::set_status_line("Starting fleetd");
        systemctl(&["enable", "fleet.socket", "fleet.service"]).await?;
        systemctl(&["restart", "fleet.service"]).await?;
        output::set_status_line("Waiting until the machine is a member");
        let waited = self.wait_until_member(&self.client).await;
        output::set_status_line("");
        waited
    }

    async fn wait_until_member(&self, client: &Client) -> anyhow::Result<()> {
        let deadline = Instant::now() + MEMBER_TIMEOUT;
        let mut lacks_voters_since = Instant::now();
        loop {
            match client.cluster_status().await {
                Ok(status) if diagnosis::status::lacks_voters(&status) => ensure!(
                    lacks_voters_since.elapsed() < VOTERS_TIMEOUT,
                    "fleetd runs. {}",
                    diagnosis::status::verdict(&status, |id| short_id(id).to_owned())
                ),
                // this machine is locked out as a clone of a member, so waiting is useless
                Err(error)
                    if MachineIdentity::copy_mark(&self.identity_directory()).is_some()
                        && matches!(error, ClientError::Api { .. }) =>
                {
                    return Err(error.into());
                }
                _ => lacks_voters_since = Instant::now(),
            }
            let problem = match self.is_member(client).await {
                Ok(true) => return Ok(()),
                Ok(false) => "the cluster does not list it".to_owned(),
                Err(error) => output::error_chain(&error),
            };
            ensure!(
                Instant::now() < deadline,
                "fleetd runs, but machine {} has not become a member within {}s: {problem}; see \
                 \"journalctl -u fleet\"",
                format::short_machine(self.id.as_str()),
                MEMBER_TIMEOUT.as_secs()
            );
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether the cluster has a record of the machine's certificate, and may assign units to it.
    async fn is_member(&self, client: &Client) -> Result<bool, ClientError> {
        let id = self.id.as_str();
        let members = client.cluster_status().await?.members;
        let machines = client.machines().await?;
        Ok(members.iter().any(|member| member.machine_id == id)
            && machines.iter().any(|machine| machine.id == id))
    }
}

/// The addresses of this machine, except those on the interface of the cluster's private network,
/// which may remain from an earlier membership.
pub(crate) fn own_addresses() -> Vec<std::net::IpAddr> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let outside = all.filter(|interface| interface.interface_name != model::network::INTERFACE);
    let addresses = outside.filter_map(|interface| {
        let ipv4 = interface
            .address?
            .as_sockaddr_in()
            .map(|address| address.ip().into());
        ipv4.or_else(|| Some(interface.address?.as_sockaddr_in6()?.ip().into()))
    });
    addresses.collect()
}

pub(crate) async fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    run("systemctl", arguments).await.map(drop)
}

/// Runs a program, and returns what it has printed.
///
/// # Errors
/// If the program cannot be started, or fails.
pub(crate) async fn run(program: impl AsRef<OsStr>, arguments: &[&str]) -> anyhow::Result<String> {
    let name = program.as_ref().display();
    // systemd limits the time of its jobs, and polkit may ask for a password on the terminal
    let mut command = command!(&program);
    let process = command
        .args(arguments)
        .stdin(Stdio::inherit())
        .start_blocking()?;
    let ended = os::task::spawn_blocking(|| process.wait(NO_LIMIT)).await??;
    let (line, errors) = (arguments.join(" "), ended.errors.trim());
    ensure!(ended.status.success(), "\"{name} {line}\" failed: {errors}");
    Ok(ended.output.trim().to_owned())
}
