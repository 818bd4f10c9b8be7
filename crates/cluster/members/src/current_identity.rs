//! The certificate that this machine uses now. It changes while fleetd runs if the CA is replaced.
//!
//! In a replacement, each machine first stores a certificate of the new CA, and later switches to
//! it. If m3 is off only during the switch, it catches up in `follow`. If m3 has no such certificate,
//! it has *missed* the CA: it can only note where it met a member with a later CA, for the operator.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::missed_ca_replacement;
use identity::{CertificateOwner, Error, Lineage, MachineIdentity, NextIdentity, tls};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::greeting;

/// The protocols that the port supports, as the TLS handshake names them.
const ALPN_PROTOCOLS: [&[u8]; 3] = [greeting::PROTOCOL, HTTP2, b"http/1.1"];
pub(super) const HTTP2: &[u8] = b"h2";

/// For how long a member with a later CA is remembered. A machine without a leader connects to the
/// members at shorter intervals, which renews the note.
const LATER_CA_MEMORY: Duration = Duration::from_secs(120);

/// The machine's identity, as it is on the disk.
pub struct CurrentIdentity {
    directory: PathBuf,
    loaded: watch::Sender<Arc<Loaded>>,
    /// Held while the files change.
    files: Mutex<()>,
    /// The address of the member with a later CA that this machine has met last, and when.
    later_ca: watch::Sender<Option<(String, Instant)>>,
}

/// The identity at one time. Connections keep the certificate with which they began.
pub(super) struct Loaded {
    pub(super) identity: Arc<MachineIdentity>,
    /// The cluster and the generation of the CA that has issued the certificate in use.
    pub(super) lineage: Lineage,
    /// The key and the certificate for the new CA, during a replacement.
    pub(super) next: Option<NextIdentity>,
    pub(super) acceptor: TlsAcceptor,
    pub(super) connector: TlsConnector,
}

impl Loaded {
    fn new(identity: MachineIdentity, directory: &Path) -> Result<Self, Error> {
        let certificate_and_key = Some((identity.certificate.as_str(), identity.key.as_str()));
        let protocols = [greeting::PROTOCOL, HTTP2];
        let client = tls::client_config(&identity.ca, certificate_and_key, &protocols)?;
        let server = tls::server_config(&identity, &ALPN_PROTOCOLS)?;
        Ok(Loaded {
            lineage: Lineage::of_authority(&identity.ca)?,
            identity: Arc::new(identity),
            next: NextIdentity::load(directory)?,
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
        })
    }
}

impl CurrentIdentity {
    /// Uses an identity that was read from `directory`.
    pub(super) fn new(identity: MachineIdentity, directory: &Path) -> Result<Self, Error> {
        Ok(CurrentIdentity {
            directory: directory.to_owned(),
            loaded: watch::Sender::new(Arc::new(Loaded::new(identity, directory)?)),
            files: Mutex::default(),
            later_ca: watch::Sender::new(None),
        })
    }

    /// The identity at this moment.
    pub fn get(&self) -> Arc<MachineIdentity> {
        self.loaded.borrow().identity.clone()
    }

    /// Keeps the certificates of the CAs that this machine trusts in a file that every user can read.
    /// Applications verify the cluster's port with it, including while the CA is replaced.
    #[boxed::future]
    pub async fn publish_authority(self: Arc<Self>, path: PathBuf) {
        let mut changes = self.subscribe();
        loop {
            let authority = changes.borrow_and_update().identity.ca.clone();
            if let Err(error) = os::file::replace(&path, authority) {
                tracing::warn!(path = %path.display(), %error, "cannot write the CA's certificate");
            }
            // fails only if the sender is dropped, which `self` owns
            _ = changes.changed().await;
        }
    }

    pub(super) fn loaded(&self) -> Arc<Loaded> {
        self.loaded.borrow().clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Loaded>> {
        self.loaded.subscribe()
    }

    /// Changes the files in the directory, and uses them for new connections. Both happen even if the
    /// caller is cancelled.
    pub(super) async fn change(
        self: &Arc<Self>,
        change: impl FnOnce(&Path) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let this = self.clone();
        let changed = os::task::spawn_blocking(move || {
            let _exclusive = this.files.lock();
            change(&this.directory)?;
            if let Some(identity) = MachineIdentity::load(&this.directory)? {
                let loaded = Loaded::new(identity, &this.directory)?;
                this.loaded.send_replace(Arc::new(loaded));
            }
            Ok(())
        });
        // the task is cancelled only when fleetd stops
        changed.await.unwrap_or(Ok(()))
    }

    /// Switches to the prepared certificate if `member` already shows a verified certificate of the
    /// new CA. A machine that was off during the switch cannot learn of it from the records,
    /// because it needs the new certificate to read them.
    pub(super) async fn follow(self: &Arc<Self>, member: &CertificateOwner) {
        if member.ca_generation > self.loaded().lineage.generation
            && let Err(error) = self.change(NextIdentity::switch).await
        {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "cannot switch to the certificate of the new CA");
        }
    }

    /// Notes that the member at an address has a CA that this machine has missed.
    pub(super) fn note_later_authority(&self, address: &str) {
        let previous = self
            .later_ca
            .send_replace(Some((address.to_owned(), Instant::now())));
        if previous.is_none_or(|(_, time)| time.elapsed() >= LATER_CA_MEMORY) {
            tracing::error!("{}", missed_ca_replacement(address));
        }
    }

    /// The address of a member with a CA that this machine has missed, if it has met one lately.
    pub fn later_authority(&self) -> Option<String> {
        let (address, time) = self.later_ca.borrow().clone()?;
        (time.elapsed() < LATER_CA_MEMORY).then_some(address)
    }

    /// Waits until this machine has met a member with a CA that it has missed.
    pub async fn met_later_authority(&self) {
        // fails only if the sender is dropped, which `self` owns
        _ = self.later_ca.subscribe().wait_for(Option::is_some).await;
    }
}
