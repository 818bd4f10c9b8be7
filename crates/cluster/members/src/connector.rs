//! Connects to other members.

mod greet;

use std::io;
use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use identity::tls::AuthorityReplaced;
use identity::{CertificateOwner, MEMBER_NAME, Subject, machine_name};
use model::{MachineId, TooOld};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::CommonState;
use tokio_rustls::rustls::pki_types::ServerName;

use super::dialer::Dialer;
use super::{AddressBook, CurrentAccessList, CurrentIdentity, Instances, greeting};

/// Maximum time to connect, with the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time after which the next address is tried while the previous one has not answered.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of addresses to try for one connection.
const MAX_ADDRESSES: usize = 8;

/// Opens connections to the ports of other members, for HTTP/2. Cheap to clone.
#[derive(Clone)]
pub struct MemberConnector {
    pub(super) identity: Arc<CurrentIdentity>,
    access_list: Arc<CurrentAccessList>,
    addresses: Arc<AddressBook>,
    instances: Arc<Instances>,
    pub(super) dialer: Arc<Dialer>,
}

impl MemberConnector {
    /// Uses the machine's certificate.
    pub(super) fn new(
        identity: Arc<CurrentIdentity>,
        access_list: Arc<CurrentAccessList>,
        instances: Instances,
    ) -> Self {
        MemberConnector {
            identity,
            access_list,
            addresses: Arc::default(),
            instances: Arc::new(instances),
            dialer: Arc::default(),
        }
    }

    /// Where the members were found lately.
    pub fn addresses(&self) -> &Arc<AddressBook> {
        &self.addresses
    }

    /// The fleetd process that is admitted for each member, and the clones of members that are kept
    /// out.
    pub fn instances(&self) -> &Instances {
        &self.instances
    }

    pub(super) fn access_list(&self) -> &CurrentAccessList {
        &self.access_list
    }

    /// Connects to a member at an address, `host:port`, or where it was found lately. With `None`,
    /// any member may answer; otherwise only that machine.
    ///
    /// # Errors
    /// The member does not answer in time at any of its addresses. The cause is that of the first.
    #[boxed::future]
    pub async fn connect(
        &self,
        machine: Option<&MachineId>,
        address: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let candidates = self.candidates(machine, address);
        let mut untried = candidates.iter().map(|address| self.open(machine, address));
        let mut attempts: FuturesUnordered<_> = untried.next().into_iter().collect();
        let mut first_error = None;
        let connect = async {
            loop {
                tokio::select! {
                    Some(attempt) = attempts.next() => match attempt {
                        Ok(stream) => return Ok(stream),
                        Err(error) => {
                            first_error.get_or_insert(error);
                            attempts.extend(untried.next());
                        }
                    },
                    () = sleep(NEXT_ADDRESS_DELAY), if untried.len() > 0 => {
                        attempts.extend(untried.next());
                    }
                    else => break,
                }
            }
            Err(first_error.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
        };
        timeout(CONNECT_TIMEOUT, connect).await?
    }

    /// Connects to whichever member is at an address, and returns its certificate's owner.
    ///
    /// # Errors
    /// No member answers in time.
    pub(super) async fn connect_to_any(
        &self,
        address: &str,
    ) -> io::Result<(CertificateOwner, TlsStream<TcpStream>)> {
        let stream = timeout(CONNECT_TIMEOUT, self.open(None, address)).await??;
        let owner = certificate_owner(stream.get_ref().1)
            .ok_or_else(|| io::Error::other("the member has no certificate"))?;
        Ok((owner, stream))
    }

    /// The addresses to try, in order: where the machine was found lately, the given `address`, and
    /// the address in the access list. The last one moves to the front if it is in the cluster's
    /// private network, as for a member behind NAT.
    fn candidates(&self, machine: Option<&MachineId>, address: &str) -> Vec<String> {
        let found = match machine {
            Some(machine) => self.addresses.of(machine),
            None => self.addresses.all(),
        };
        let published = machine.and_then(|machine| self.access_list.address(machine));
        let given = (!address.is_empty()).then(|| address.to_owned());
        // the store uses the cluster's network only for a member that has no other address
        let is_tunneled = |address: &String| {
            let address = address.parse::<std::net::SocketAddr>();
            address.is_ok_and(|socket| self.access_list.is_in_network(socket.ip()))
        };
        let mut candidates = Vec::from_iter(published.clone().filter(is_tunneled));
        let found = found
            .into_iter()
            .filter(|candidate| !is_tunneled(candidate));
        for candidate in found.chain(given).chain(published) {
            if !candidates.contains(&candidate) {
                candidates.push(candidate);
            }
        }
        candidates.truncate(MAX_ADDRESSES);
        candidates
    }

    /// Connects to one address, without a time limit. After the TLS handshake, this machine
    /// switches to its prepared certificate if the other member already uses a new CA. Both then
    /// exchange the greeting, which detects clones.
    pub(super) async fn open(
        &self,
        machine: Option<&MachineId>,
        address: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let stream = self.dialer.connect_to_host(address).await?;
        let (own_address, other_address) = (stream.local_addr()?.ip(), stream.peer_addr()?.ip());
        let mut stream = self.handshake(machine, stream).await.inspect_err(|error| {
            if AuthorityReplaced::has_caused(error) {
                self.identity.note_later_authority(address);
            }
        })?;
        let owner = certificate_owner(stream.get_ref().1);
        if let Some(owner) = &owner {
            self.identity.follow(owner).await;
        }
        if !greeting::is_expected(stream.get_ref().1) {
            return Err(refuse_without_greeting(address));
        }
        Box::pin(self.greet(&mut stream, owner.as_ref(), other_address)).await?;
        if !self.access_list.is_in_network(own_address) {
            self.addresses.set_own(own_address);
        }
        if let Some(Subject::Machine(machine)) = owner.map(|owner| owner.subject) {
            self.addresses.saw(&machine, address);
        }
        Ok(stream)
    }

    /// Does the TLS handshake. With `None`, any member may answer; otherwise only that machine.
    pub(super) async fn handshake(
        &self,
        machine: Option<&MachineId>,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = machine.map_or_else(|| MEMBER_NAME.to_owned(), machine_name);
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        stream.set_nodelay(true)?;
        let tls = self.identity.loaded().connector.clone();
        tls.connect(name, stream).await
    }

    /// Returns the machine whose certificate the other side of a new connection has.
    pub(super) async fn identify(&self, stream: TcpStream) -> Option<MachineId> {
        let stream = self.handshake(None, stream).await.ok()?;
        match certificate_owner(stream.get_ref().1)?.subject {
            Subject::Machine(machine) => Some(machine),
            Subject::User(_) => None,
        }
    }
}

/// Refuses a member that sends no greeting. It is logged once, because the store repeats its
/// connections without a message.
fn refuse_without_greeting(address: &str) -> io::Error {
    static LOGGED: Once = Once::new();
    let refusal = TooOld::machine(format_args!("the machine at {address}"), "1.0 or 1.1");
    LOGGED.call_once(|| tracing::error!(cause = %refusal, "cannot connect to a member"));
    io::Error::other(refusal)
}

/// Returns the owner of the other side's certificate, which the handshake has verified.
pub(super) fn certificate_owner(session: &CommonState) -> Option<CertificateOwner> {
    let certificate = session.peer_certificates()?.first()?;
    CertificateOwner::from_der(certificate).ok()
}
