//! This machine as a member: its identity and its open port.
//!
//! A *copy* is a clone of a member's machine, with the same certificate. It is kept out of the
//! cluster. The two differ in their *instance*, the random ID of each fleetd process.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use identity::{MachineIdentity, Subject};
use model::MachineId;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::instances::REPORT_INTERVAL;
use super::port::listen;
use super::refresh::refresh_when_outdated;
use super::search::Search;
use super::{
    ClusterPort, CurrentAccessList, CurrentIdentity, Instances, MemberConnector, OwnAddress,
};

/// The number of members to which a copy reports itself at the same time.
const CONCURRENT_REPORTS: usize = 32;

/// The machine's identity, and the port that it opens.
pub struct ThisMember {
    /// The machine's certificate and the CA's.
    pub identity: Arc<CurrentIdentity>,
    /// The directory with the certificate.
    pub directory: PathBuf,
    /// The members and users.
    pub access_list: Arc<CurrentAccessList>,
    /// Connects to other members.
    pub connector: MemberConnector,
    /// The port for members and users.
    pub port: Arc<ClusterPort>,
    /// The address at which others reach this machine. fleetd changes it when it notices another one.
    pub own_address: watch::Sender<OwnAddress>,
    _refresh: AbortOnDropHandle<()>,
}

/// Why a machine with an identity cannot be a member.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The identity cannot be read.
    #[error("using the machine's identity in {}", .directory.display())]
    Identity {
        /// Its directory.
        directory: PathBuf,
        /// Why it cannot be read.
        source: identity::Error,
    },
    /// The certificate names another machine.
    #[error(
        "the certificate in {} is for {subject:?}, but this machine's id is {machine}: if the machine was cloned \
         or its machine-id has changed, delete the directory and run \"fleetctl cluster join\"",
        .directory.display()
    )]
    OtherMachine {
        /// The directory of the identity.
        directory: PathBuf,
        /// What the certificate names.
        subject: Subject,
        /// This machine.
        machine: MachineId,
    },
    /// The port cannot be opened.
    #[error("listening on port {port} for the cluster (options cluster_port and cluster_listen)")]
    Listen {
        /// The port.
        port: u16,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl ThisMember {
    /// Reads the identity from a directory and opens the cluster's port, on all addresses or `only` on
    /// one. Returns `None` if the machine has no identity.
    ///
    /// # Errors
    /// The identity is unusable, or the port is in use.
    pub fn open(
        directory: &Path,
        machine: &MachineId,
        only: Option<IpAddr>,
        port: u16,
    ) -> Result<Option<Self>, OpenError> {
        let unusable = |source| OpenError::Identity {
            directory: directory.into(),
            source,
        };
        let Some(identity) = MachineIdentity::load(directory).map_err(unusable)? else {
            return Ok(None);
        };
        let subject = identity.owner().map_err(unusable)?.subject;
        if subject != Subject::Machine(machine.clone()) {
            return Err(OpenError::OtherMachine {
                directory: directory.into(),
                subject,
                machine: machine.clone(),
            });
        }
        let identity = Arc::new(CurrentIdentity::new(identity, directory).map_err(unusable)?);
        let access_list = Arc::new(CurrentAccessList::load(machine.clone(), directory));
        let listeners = listen(only, port).map_err(|source| OpenError::Listen { port, source })?;
        let bound = listeners.iter().find_map(|it| it.local_addr().ok());
        let port = bound.map_or(port, |address| address.port());
        let instances = Instances::new(directory, port);
        let connector = MemberConnector::new(identity.clone(), access_list.clone(), instances);
        let (outdated, refresher) = (access_list.clone(), connector.clone());
        let refresh = async move { refresh_when_outdated(&outdated, &refresher).await };
        let port = ClusterPort::start(port, listeners, access_list.clone(), connector.clone());
        Ok(Some(ThisMember {
            port: Arc::new(port),
            identity,
            directory: directory.into(),
            access_list,
            connector,
            own_address: watch::Sender::default(),
            _refresh: AbortOnDropHandle::new(os::task::spawn(refresh)),
        }))
    }

    /// Finds out whether another machine has this one's certificate and its published address. Then this
    /// machine is a [copy](Instances::original).
    ///
    /// Other members also detect a copy when it connects. But the copy of the store's only voter
    /// could run a cluster of its own without ever reaching them.
    #[boxed::future]
    pub async fn look_for_original(&self, machine: &MachineId) {
        let (list, own_address) = (&self.access_list, self.own_address.borrow().clone());
        if let Ok(owner) = self.identity.get().owner()
            && list
                .host(machine)
                .is_some_and(|host| !own_address.is_own(&host))
            && let Some(published) = list.address(machine)
            && let Some(instance) = self.connector.instance_at(&owner, &published).await
            && instance != self.connector.instances().own
        {
            self.connector.instances().become_copy(&published);
        }
    }

    /// Tells all members again and again that this machine is a copy, so that their status names it.
    pub async fn report_as_copy(&self) -> Infallible {
        loop {
            let report = |address: String| async move {
                // connecting is enough: the first message says that this machine is a copy, and
                // then the connection ends
                _ = self.connector.connect_to_any(&address).await;
            };
            let members = stream::iter(self.access_list.addresses());
            let reports = members.for_each_concurrent(CONCURRENT_REPORTS, report);
            tokio::join!(reports, sleep(REPORT_INTERVAL));
        }
    }

    /// Finds the other members again whenever this machine has no leader, until the result is dropped.
    /// Machines on the same network announce themselves to each other on the UDP port with the number
    /// of the cluster's port.
    pub fn search_members(&self) -> AbortOnDropHandle<()> {
        let mut search = Search {
            connector: self.connector.clone(),
            access_list: self.access_list.clone(),
            seeds: self.identity.get().members.clone(),
            port: self.port.number(),
            own_address: self.own_address.subscribe(),
            network: None,
        };
        AbortOnDropHandle::new(os::task::spawn(async move { match search.run().await {} }))
    }
}
