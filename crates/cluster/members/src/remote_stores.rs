//! Reaches the stores of other members from a process that is not fleetd.
//!
//! The connections have no [greeting](super::greeting), which would displace this machine's fleetd.

use std::io;
use std::path::Path;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use identity::{MachineIdentity, machine_name, tls};
use model::MachineId;
use records::Channel;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::transport::{Endpoint, Uri};
use tower::service_fn;

use super::CurrentAccessList;
use super::current_identity::HTTP2;

/// The number of members that are used. Each one passes requests on to the store's leader.
const MAX_MEMBERS: usize = 5;

/// Maximum time to connect, and for the answer to a ping.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns channels to etcd's API on other members; none if the machine has no identity in `directory`, or
/// is the only member.
///
/// # Errors
/// The identity is unusable.
pub fn remote_stores(
    directory: &Path,
    machine: &MachineId,
) -> Result<Vec<Channel>, identity::Error> {
    let Some(identity) = MachineIdentity::load(directory)? else {
        return Ok(Vec::new());
    };
    let certificate_and_key = Some((identity.certificate.as_str(), identity.key.as_str()));
    let config = tls::client_config(&identity.ca, certificate_and_key, &[HTTP2])?;
    let tls = TlsConnector::from(std::sync::Arc::new(config));
    let others = CurrentAccessList::load(machine.clone(), directory).other_members();
    let channels = others.into_iter().take(MAX_MEMBERS).map(|(id, address)| {
        let tls = tls.clone();
        let connect = service_fn(move |_: Uri| {
            let (tls, name, address) = (tls.clone(), machine_name(&id), address.clone());
            async move {
                let name = ServerName::try_from(name).map_err(io::Error::other)?;
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                tls.connect(name, stream).await.map(TokioIo::new)
            }
        });
        let endpoint = Endpoint::from_static("http://member")
            .connect_timeout(TIMEOUT)
            .http2_keep_alive_interval(TIMEOUT)
            .keep_alive_timeout(TIMEOUT);
        Channel::Tonic(endpoint.connect_with_connector_lazy(connect))
    });
    Ok(channels.collect())
}
