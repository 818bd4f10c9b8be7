//! Exchanges the [greeting](crate::greeting) with another member.
//!
//! An *instance* is one fleetd process, with a random ID. A *copy* is a clone of a member's
//! machine, with the same certificate. Each side sends its instance, decides whether the other side
//! is a copy, and sends that decision as its *verdict*.
//!
//! For example, a clone of m2 boots at a new address and greets m1. m1 finds another instance at
//! the known address of m2, and names that address in its verdict as the *original*. The clone then
//! knows that it is a copy, and says so in its later greetings.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use identity::{CertificateOwner, Subject};
use model::Protocols;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::certificate_owner;
use crate::access_list::join_port;
use crate::greeting::{Greeting, Verdict, receive, send};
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
    /// The connection breaks, one of the two sides is a copy, or their releases do not work together.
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
            protocols: Some(Protocols::SUPPORTED),
        };
        send(stream, &own).await?;
        let other: Greeting = receive(stream).await?;
        if !other.is_compatible() {
            return Err(io::Error::other(
                "the releases of the two machines do not work together; upgrade the older one",
            ));
        }
        let is_this_process = other.instance == own.instance;
        let other_address = join_port(&ip.to_string(), other.port);
        let member = match self.access_list().caller(owner) {
            Caller::Machine(machine) => Some(machine),
            // only members are checked for copies; the requests of others are checked against the
            // access list later
            _ => None,
        };
        if member.is_none()
            && let Some(owner) = owner
            && matches!(owner.subject, Subject::Machine(_))
        {
            self.addresses().saw_unlisted(owner, other_address.clone());
        }
        if other.is_copy
            && let Some(machine) = &member
        {
            instances.note_copy(machine, ip);
        }
        // Refuse another instance of this same machine, without a verdict. Each of the two would
        // call the other one the copy, so only other members can decide.
        let is_twin = !is_this_process
            && member
                .as_ref()
                .is_some_and(|machine| self.access_list().is_this_machine(machine));
        if own.is_copy || other.is_copy || is_twin {
            return Err(copy_error());
        }
        let admitted = match member.as_ref().zip(owner) {
            Some((machine, owner)) if !is_this_process => {
                let instance = Instance {
                    id: other.instance,
                    address: other_address,
                };
                let published = self.access_list().address(machine);
                let ask = |address: String| async move { self.instance_at(owner, &address).await };
                Box::pin(instances.admit(machine, instance, published, ask)).await
            }
            _ => Ok(CancellationToken::new()),
        };
        // `admit` refuses a copy with the address of its original
        let original = admitted.as_ref().err().cloned();
        send(stream, &Verdict { original }).await?;
        let verdict: Verdict = receive(stream).await?;
        // only a member may declare this machine a copy
        if member.is_some()
            && let Some(original) = verdict.original
        {
            instances.become_copy(&original);
            return Err(copy_error());
        }
        admitted.map_err(|_| copy_error())
    }

    /// Returns the ID of the instance at an address, if it has the certificate of `owner` and is no
    /// copy.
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
            let presented = certificate_owner(session)?;
            if presented.fingerprint != owner.fingerprint {
                return None;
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
