//! Reaches other members from a process that is not fleetd.
//!
//! The connections omit the [greeting](super::greeting), in which a fleetd process identifies
//! itself. A member talks to only one such process of each machine, so a greeting from here would
//! close the connections of this machine's fleetd.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Request;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use identity::{MachineIdentity, machine_name, tls};
use model::MachineId;
use records::Channel;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::transport::{Endpoint, Uri};
use tower::service_fn;

use super::CurrentAccessList;
use super::current_identity::HTTP2;
use super::member_request::{MemberResponse, send_on};

/// The number of members whose stores are used. Each one passes requests on to the store's leader.
const MAX_STORES: usize = 5;

/// Maximum time to connect, and for the answer to a ping.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The other members, as fleetd has last saved them.
#[derive(Default)]
pub struct RemoteMembers(Vec<RemoteMember>);

#[derive(Clone)]
struct RemoteMember {
    id: MachineId,
    address: String,
    tls: TlsConnector,
}

impl RemoteMembers {
    /// Reads the machine's identity in `directory`. Without an identity, there are no members.
    ///
    /// # Errors
    /// The identity is unusable.
    pub fn load(directory: &Path, machine: &MachineId) -> Result<RemoteMembers, identity::Error> {
        let Some(identity) = MachineIdentity::load(directory)? else {
            return Ok(RemoteMembers::default());
        };
        let certificate_and_key = Some((identity.certificate.as_str(), identity.key.as_str()));
        let config = tls::client_config(&identity.ca, certificate_and_key, &[HTTP2])?;
        let tls = TlsConnector::from(Arc::new(config));
        let others = CurrentAccessList::load(machine.clone(), directory).other_members();
        let member = |(id, address)| RemoteMember {
            id,
            address,
            tls: tls.clone(),
        };
        Ok(RemoteMembers(others.into_iter().map(member).collect()))
    }

    /// Returns channels to etcd's API on some of the members.
    pub fn stores(&self) -> Vec<Channel> {
        self.channels().into_iter().map(Channel::Tonic).collect()
    }

    /// Returns HTTP/2 channels to some of the members. Each connects at its first request.
    pub(super) fn channels(&self) -> Vec<tonic::transport::Channel> {
        let channels = self.0.iter().take(MAX_STORES).cloned().map(|member| {
            let connect = service_fn(move |_: Uri| {
                let member = member.clone();
                async move { member.connect().await.map(TokioIo::new) }
            });
            let endpoint = Endpoint::from_static("http://member")
                .connect_timeout(TIMEOUT)
                .http2_keep_alive_interval(TIMEOUT)
                .keep_alive_timeout(TIMEOUT);
            endpoint.connect_with_connector_lazy(connect)
        });
        channels.collect()
    }

    /// Sends a `GET` request to a member.
    ///
    /// # Errors
    /// The machine is not a member, cannot be reached, or refuses the request.
    #[boxed::future]
    pub async fn get(&self, machine: &MachineId, path: &str) -> io::Result<MemberResponse> {
        let member = self.0.iter().find(|member| member.id == *machine);
        let member = member.ok_or_else(|| io::Error::other("not a member of the cluster"))?;
        let request = Request::get(path).body(Full::default());
        send_on(member.connect().await?, request.map_err(io::Error::other)?).await
    }
}

impl RemoteMember {
    async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(machine_name(&self.id)).map_err(io::Error::other)?;
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        self.tls.connect(name, stream).await
    }
}
