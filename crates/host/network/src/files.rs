//! What fleetd and the service tell each other. Each file has one writer.
//!
//! The service is `fleet:network.service`, which sets up WireGuard and the table of nftables. It
//! writes the report and the used range, and fleetd writes the other JSON files.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::address::IpNetwork;
use model::network::NetworkState;
use model::requirements::Exposure;
use network_plan::{Holders, Mesh, Paths};
use os::file_watch::FileWatch;
use os::state_file::StateFile;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

/// Has what the machine needs at boot.
pub(crate) const LASTING: &str = "/var/lib/fleet/network";
pub(crate) const RUNTIME: &str = "/run/fleet/network";

/// How long the start of a unit waits for its ports to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The files of this machine. A machine has one network, so their paths are fixed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NetworkFiles;

/// What the service has done and seen.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) state: NetworkState,
    /// The ports from which the present table was made.
    pub(crate) ports: Option<Exposure>,
}

impl NetworkFiles {
    /// The private key. It is deleted with the machine's identity.
    pub fn key(self) -> &'static Path {
        Path::new("/var/lib/fleet/identity/wireguard.key")
    }

    /// The members. The file exists until the network is disabled.
    pub fn mesh(self) -> StateFile<Mesh> {
        StateFile::private(Path::new(LASTING).join("mesh.json"))
    }

    /// The ports of the machine's units.
    pub fn ports(self) -> StateFile<Exposure> {
        StateFile::private(Path::new(LASTING).join("ports.json"))
    }

    /// The directory in which the agent keeps a file for each unit of the cluster.
    pub fn receipts(self) -> StateFile<PathBuf> {
        StateFile::private(Path::new(LASTING).join("receipts.json"))
    }

    /// The claims of addresses, which are outdated after a boot.
    pub fn holders(self) -> StateFile<Holders> {
        StateFile::private(Path::new(RUNTIME).join("holders.json"))
    }

    /// The range that the machine has used, also before this boot.
    pub(crate) fn used_range(self) -> StateFile<IpNetwork> {
        StateFile::private(Path::new(LASTING).join("range.json"))
    }

    pub(crate) fn report(self) -> StateFile<Report> {
        StateFile::private(Path::new(RUNTIME).join("report.json"))
    }

    /// What the machine registers; none without a network.
    pub fn state(self) -> Option<NetworkState> {
        let mesh = self.mesh().get()?;
        if let Ok(Some(report)) = self.report().read() {
            return Some(report.state);
        }
        let problem =
            "fleet:network.service is not running; see \"systemctl status fleet:network\"";
        Some(NetworkState {
            connecting: !mesh.network.active,
            ..Paths::default().state(&mesh, problem.to_owned())
        })
    }

    /// Waits until the service has closed the [ports](Self::ports), if the network is active.
    ///
    /// # Errors
    /// The service has a problem, or does not answer.
    #[boxed::future]
    pub async fn ports_closed(self) -> io::Result<()> {
        let (watch, deadline) = (self.watch()?, Instant::now() + CLOSE_TIMEOUT);
        // A machine has an address only in an active network. The ports are closed when the report
        // has the same ones that fleetd has written. A report without ports means that the filter
        // has failed.
        while let Some(state) = self.state().filter(|it| it.address.is_some()) {
            match self.report().read()?.and_then(|it| it.ports) {
                None => return Err(io::Error::other(state.problem)),
                applied if applied == self.ports().read()? => break,
                Some(_) => {}
            }
            let silent = |_| io::Error::other("fleet:network.service does not answer");
            timeout_at(deadline, watch.changed())
                .await
                .map_err(silent)??;
        }
        Ok(())
    }

    /// Starts a watch that reports when any of the files is replaced or removed.
    ///
    /// # Errors
    /// Their directories cannot be created or watched.
    pub fn watch(self) -> io::Result<FileWatch> {
        FileWatch::of_state_files(&[LASTING, RUNTIME].map(Path::new))
    }
}
