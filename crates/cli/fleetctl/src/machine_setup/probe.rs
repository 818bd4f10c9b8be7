//! Answers a member that checks whether it can connect to this machine.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr};

use anyhow::{Context, anyhow};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// Sends a text to every connection on a port.
pub(super) struct Probe(JoinHandle<()>);

impl Probe {
    /// Opens `port` on all addresses.
    ///
    /// # Errors
    /// If the port cannot be opened.
    pub(super) async fn open(port: u16, text: String) -> anyhow::Result<Self> {
        let listener = match TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await {
            // a kernel without IPv6
            Err(error) if error.kind() != ErrorKind::AddrInUse => {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
            }
            result => result,
        };
        let listener = match listener {
            Err(error) if error.kind() == ErrorKind::AddrInUse => Err(anyhow!(
                "port {port} is in use: run \"systemctl restart fleet\" if fleetd uses it, or set another \
                 cluster_port in /etc/fleet/fleet.conf"
            )),
            result => result.with_context(|| format!("cannot open port {port}")),
        }?;
        Ok(Probe(os::task::spawn(async move {
            loop {
                if let Ok((mut stream, _)) = listener.accept().await {
                    // a member that does not receive the text reports it
                    let _ = stream.write_all(text.as_bytes()).await;
                }
            }
        })))
    }

    /// Closes the port.
    pub(super) async fn close(self) {
        self.0.abort();
        // the port is closed when the task has ended
        let _ = self.0.await;
    }
}
