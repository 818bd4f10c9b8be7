//! The agent: its connections to systemd, etcd and the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use address::AddressFiles;
use model::UnitState;
use os::time::boot_time;
use records::Registry;
use systemd::{Systemd, SystemdError};
use tokio::sync::watch;
use unitfile::UnitName;

use crate::addresses::Addresses;
use crate::claims::Claims;
use crate::containers::Containers;
use crate::content_source::ContentSource;
use crate::counters::Counters;
use crate::credential_source::CredentialSource;
use crate::fence::Fence;
use crate::liveness::Liveness;
use crate::own_units::{OwnUnitGuard, OwnUnits};
use crate::publisher::Publisher;
use crate::revision_file::RevisionFile;
use crate::runs::{RunObserver, RunWriter};
use crate::unit_files::exec::remove_leftovers;
use crate::unit_files::{Directories, FileError, UnitFiles, UnitHistory};
use crate::volumes::VolumeLink;

/// Runs the units that are assigned to this machine.
#[derive(Debug)]
pub struct Agent {
    pub(crate) registry: Registry,
    pub(crate) systemd: Arc<dyn Systemd>,
    pub(crate) files: Arc<UnitFiles>,
    /// `None` if the machine has no certificate of a cluster.
    pub(crate) credentials: Option<Arc<dyn CredentialSource>>,
    /// Provides the files that are shipped with units. `None` if the machine keeps no such files.
    pub(crate) contents: Option<Arc<dyn ContentSource>>,
    pub(crate) containers: Arc<Containers>,
    /// Whether systemd looks for unit files in the directory that fleetd writes to.
    pub(crate) in_unit_path: bool,
    pub(crate) own_units: OwnUnitGuard,
    pub(crate) revision_file: RevisionFile,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) runs: RunObserver,
    pub(crate) run_writer: Arc<RunWriter>,
    pub(crate) claims: Arc<Claims>,
    pub(crate) fence: Arc<Fence>,
    pub(crate) addresses: Addresses,
    pub(crate) volumes: VolumeLink,
    pub(crate) counters: Counters,
    pub(crate) liveness: Liveness,
}

/// Why an agent cannot start.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The directories cannot be used.
    #[error("cannot prepare the agent's directories")]
    Files(#[from] FileError),
    /// systemd cannot be reached.
    #[error("cannot read systemd's unit path")]
    Systemd(#[from] SystemdError),
}

impl Agent {
    /// Creates an agent, and the directories that are missing.
    ///
    /// # Errors
    /// The directories cannot be created, or systemd cannot be reached.
    #[boxed::future]
    pub async fn new(
        registry: Registry,
        systemd: Arc<dyn Systemd>,
        directories: Directories,
        credentials: Option<Arc<dyn CredentialSource>>,
        contents: Option<Arc<dyn ContentSource>>,
    ) -> Result<Arc<Self>, AgentError> {
        let unit_path = systemd.unit_path().await?;
        let (own_directory, other_unit_directories): (Vec<PathBuf>, Vec<PathBuf>) = unit_path
            .into_iter()
            .partition(|path| *path == directories.units);
        let revision_file = RevisionFile::new(&directories);
        let in_unit_path = !own_directory.is_empty();
        let files = Arc::new(UnitFiles::open(directories, in_unit_path)?);
        let claims = Arc::new(Claims::new(registry.clone()));
        let fence = Fence::new(claims.clone(), systemd.clone(), files.clone());
        fence.check_guard().await;
        if files.adopt()? {
            systemd.reload().await?;
        }
        Box::pin(files.recover_data(&*systemd)).await?;
        remove_leftovers(&*systemd, &files).await;
        revision_file.load(&registry);
        let run_writer = Arc::new(RunWriter::new(registry.clone()));
        let publisher = Arc::new(Publisher::new(Arc::clone(&run_writer)));
        let addresses = Addresses::new(
            &files.directories.addresses,
            claims.clone(),
            systemd.clone(),
            publisher.clone(),
        );
        let own_units = OwnUnitGuard::new(systemd.clone(), files.clone(), other_unit_directories);
        let containers = Box::pin(Containers::new(&files.directories, credentials.clone())).await;
        Ok(Arc::new(Agent {
            containers: Arc::new(containers),
            registry,
            systemd,
            files,
            credentials,
            contents,
            in_unit_path,
            own_units,
            revision_file,
            publisher,
            runs: RunObserver::new(Arc::clone(&run_writer)),
            run_writer,
            claims,
            fence,
            addresses,
            volumes: VolumeLink::default(),
            counters: Counters::default(),
            liveness: Liveness::default(),
        }))
    }

    /// Returns the state of each unit as it is or will be published.
    pub fn states(&self) -> BTreeMap<UnitName, UnitState> {
        self.publisher.states()
    }

    /// Returns a receiver that sees each later change of the [states](Self::states).
    pub fn state_changes(&self) -> watch::Receiver<()> {
        self.publisher.state_changes.subscribe()
    }

    /// Returns the units whose latest state is not published yet.
    pub fn unpublished(&self) -> BTreeSet<UnitName> {
        self.publisher.unpublished()
    }

    /// Returns the cluster's units that this machine refuses, because it has units of its own with
    /// the same names.
    pub fn own_units(&self) -> watch::Receiver<OwnUnits> {
        self.own_units.refused()
    }

    /// Returns the addresses that the units of this machine need, and whether the machine has them.
    pub fn addresses(&self) -> BTreeMap<IpAddr, bool> {
        self.addresses.states()
    }

    /// Returns the podman of this machine.
    pub fn containers(&self) -> &Arc<Containers> {
        &self.containers
    }

    /// Returns the connection to the crate `volumes`.
    pub fn volumes(&self) -> &VolumeLink {
        &self.volumes
    }

    /// Returns what binds units and volumes to the machine's lease.
    pub fn fence(&self) -> &Arc<Fence> {
        &self.fence
    }

    /// Returns what the agent has done so far.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Waits until the agent's loop shows that it is alive. Does not wait if no loop runs, or if
    /// the loop waits for systemd.
    pub async fn responds(&self) {
        self.liveness.probe().await;
    }

    /// Returns which units of the cluster the machine has and had.
    pub fn unit_history(&self) -> UnitHistory {
        self.files.history.clone()
    }

    pub(crate) fn systemd(&self) -> &dyn Systemd {
        &*self.systemd
    }

    /// Whether the cluster's records answer.
    #[boxed::future]
    pub async fn reaches_records(&self) -> bool {
        self.registry.ping().await.is_ok()
    }

    /// Whether fenced units may be running that this agent or an earlier one has started.
    pub fn may_run_fenced(&self) -> bool {
        let files = self.files.scan().unwrap_or_default();
        let launched = files.values().filter(|found| found.phase.is_launched());
        let mut versions = launched.filter_map(|found| found.file.version());
        self.claims.has_fenced_units() || versions.any(|version| version.spec.requirements.fence)
    }

    /// Whether the machine may have the address of a unit until its lease ends.
    pub fn may_have_addresses(&self) -> bool {
        let files = AddressFiles::new(&self.files.directories.addresses);
        let units = self.files.scan().unwrap_or_default();
        let versions = units.values().filter_map(|found| found.file.version());
        let addresses = versions.flat_map(|version| &version.spec.requirements.addresses);
        let mut grants = addresses.filter_map(|address| files.read_grant(address.ip()));
        grants.any(|grant| grant.until > boot_time())
    }
}
