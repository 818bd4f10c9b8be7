//! Opens the cluster's port at the start of fleetd.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::time::Duration;

use members::{CurrentAccessList, OpenError, ThisMember};
use model::MachineId;
use tokio::time::{Instant, sleep};

use super::Process;
use crate::config::Config;

/// How long the lease service may take to close the cluster's port, and the time between two attempts.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const CLOSE_INTERVAL: Duration = Duration::from_millis(20);

/// The time between two attempts of a fleetd that runs without the port.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Process {
    /// Reads the machine's identity, and opens the cluster's port.
    ///
    /// The only machine of a cluster needs no port for its units. At a boot it takes any port of
    /// the loopback interface in place of one that it cannot open, and returns why.
    pub(super) async fn open_member(
        &self,
        config: &Config,
        machine: &MachineId,
    ) -> Result<(Option<ThisMember>, Option<String>), OpenError> {
        let (identity, since) = (&self.paths.identity, Instant::now());
        let is_only_member = || CurrentAccessList::load(machine.clone(), identity).is_only_member();
        loop {
            match self.open_port(config, machine) {
                Err(OpenError::Listen { port, source })
                    if self.is_first_start() && is_only_member() =>
                {
                    let problem = format!(
                        "it cannot listen on port {port} ({source}), and runs without it; see cluster_port and cluster_listen"
                    );
                    tracing::error!(port, error = %source, "starting without the cluster's port");
                    let member =
                        ThisMember::open(identity, machine, Some(Ipv4Addr::LOCALHOST.into()), 0)?;
                    return Ok((member, Some(problem)));
                }
                Err(OpenError::Listen { source, .. })
                    if source.kind() == ErrorKind::AddrInUse && since.elapsed() < CLOSE_TIMEOUT =>
                {
                    sleep(CLOSE_INTERVAL).await;
                }
                opened => return Ok((opened?, None)),
            }
        }
    }

    /// Waits until the configured port can be opened.
    pub(super) async fn port_is_free(&self, config: &Config, machine: &MachineId) {
        while self.open_port(config, machine).is_err() {
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn open_port(
        &self,
        config: &Config,
        machine: &MachineId,
    ) -> Result<Option<ThisMember>, OpenError> {
        let (address, port) = (config.cluster_listen, config.cluster_port);
        ThisMember::open(&self.paths.identity, machine, address, port)
    }
}
