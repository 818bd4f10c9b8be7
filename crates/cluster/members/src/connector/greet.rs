//! Exchanges the [greeting](crate::greeting) with another member.
//!
//! An *instance* is one fleetd process, with a random ID. A *copy* is a clone of a member's
//! machine, with the same certificate. Each side sends its instance, decides whether the other side
//! is a copy, and sends that decision as its *verdict*.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use identity::{CertificateOwner, Subject};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::certificate_owner;
use crate::access_list::join_port;
use crate::greeting::{Greeting, Verdict, is_expected, receive, send};
use crate::instances::Instance;
use crate::{Caller, MemberConnector};

/// Maximum time for the TCP connection in `instance_at`. It allows for one lost packet, which is
/// repeated after a second. It is short because it delays a machine that boots with a new address,
/// while its previous address is tried.
const ACCEPT_TIMEOUT: Duration = Duration::from_millis(1200);

/// Maximum time for the handshake and the greeting in `instance_at`. The other fleetd may be busy.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

impl MemberConnector {
    /// Exchanges greetings and verdicts with the `owner` of a certificate at the address `ip`. The result
    /// is cancelled when another instance of that machine is admitted.
    ///
    /// # Errors
    /// The connection breaks, or one of the two sides is a copy.
    pub(crate) async fn greet(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        owner: Option<&CertificateOwner>,
        ip: IpAddr,
    ) -> io::Result<CancellationToken> {
        let instances = self.instances();
        let own = Greeting {
            instance: instances.own.clone(),
            port: instances.port,
            is_copy: instances.original().is_some(),
        };
        send(stream, &own).await?;
        let other: Greeting = receive(stream).await?;
        let member = match self.access_list().caller(owner) {
            Caller::Machine(machine) => Some(machine),
            // only members are checked for copies; the requests of others are checked against the
            // access list later
            _ => None,
        };
        if let (None, Some(owner)) = (&member, owner)
            && matches!(owner.subject, Subject::Machine(_))
        {
            self.addresses()
                .saw_unlisted(owner, join_port(&ip.to_string(), other.port));
        }
        if let Some(machine) = member.as_ref().filter(|_| other.is_copy) {
            instances.note_copy(machine, ip);
        }
        // Refuse another instance of this same machine, without a verdict. Each of the two would
        // call the other one the copy, so only other members can decide.
        let is_twin = other.instance != own.instance
            && member
                .as_ref()
                .is_some_and(|machine| self.access_list().is_this_machine(machine));
        if own.is_copy || other.is_copy || is_twin {
            return Err(copy_error());
        }
        let admitted = match member.as_ref().zip(owner) {
            Some((machine, owner)) if other.instance != own.instance => {
                let instance = Instance {
                    id: other.instance,
                    address: join_port(&ip.to_string(), other.port),
                };
                let published = self.access_list().address(machine);
                let ask = |address: String| async move { self.instance_at(owner, &address).await };
                Box::pin(instances.admit(machine, instance, published, ask)).await
            }
            _ => Ok(CancellationToken::new()),
        };
        // a verdict that names an original tells the receiver that it is a copy
        let original = admitted.as_ref().err().cloned();
        send(stream, &Verdict { original }).await?;
        let verdict: Verdict = receive(stream).await?;
        if let Some(original) = verdict.original.filter(|_| member.is_some()) {
            instances.become_copy(&original);
            return Err(copy_error());
        }
        admitted.map_err(|_| copy_error())
    }

    /// Returns the ID of the instance at an address, if it has the certificate of `owner` and is no
    /// copy. A release before 1.2.0 sends no greeting; its ID counts as empty.
    pub(crate) async fn instance_at(
        &self,
        owner: &CertificateOwner,
        address: &str,
    ) -> Option<String> {
        let Subject::Machine(machine) = &owner.subject else {
            return None;
        };
        let accepted = timeout(ACCEPT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = accepted.ok()?.ok()?;
        let answer = async {
            let mut stream = self.handshake(Some(machine), stream).await.ok()?;
            let session = stream.get_ref().1;
            certificate_owner(session)
                .filter(|presented| presented.fingerprint == owner.fingerprint)?;
            if !is_expected(session) {
                return Some(String::new());
            }
            let greeting: Greeting = receive(&mut stream).await.ok()?;
            (!greeting.is_copy).then_some(greeting.instance)
        };
        timeout(ANSWER_TIMEOUT, answer).await.ok()?
    }
}

fn copy_error() -> io::Error {
    io::Error::other("one of the two machines is a copy of a member")
}
