//! Requests the URL of a domain from this machine's Caddy, as a visitor would.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use api_types::v2::Visit;
use front_plan::Sites;
use model::domain::Domain;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// How long the rest of a response is read. Servers log an error if a client leaves in the middle of one.
const BODY_TIME: Duration = Duration::from_millis(250);

/// Returns none if the request says nothing about the site, as when Caddy does not run. `limit` is the
/// time for the response.
pub(crate) async fn visit(sites: &Sites, domain: &Domain, limit: Duration) -> Option<Visit> {
    let port = sites
        .port_to_visit(domain)
        .filter(|_| crate::caddy::is_running())?;
    let stream = timeout(limit, TcpStream::connect((Ipv4Addr::LOCALHOST, port)))
        .await
        .ok()?
        .ok()?;
    let status = if domain.is_plain() {
        exchange(stream, domain, limit).await
    } else {
        // the certificate may be that of a private CA, and has checks of its own
        let connector = TlsConnector::from(http_client::unverified_tls().ok()?);
        let name = ServerName::try_from(domain.host().to_owned()).ok()?;
        let secured = timeout(limit, connector.connect(name, stream))
            .await
            .ok()?
            .ok()?;
        exchange(secured, domain, limit).await
    };
    Some(Visit {
        status: status.ok(),
    })
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    domain: &Domain,
    limit: Duration,
) -> io::Result<u16> {
    let path = Some(domain.path())
        .filter(|path| !path.is_empty())
        .unwrap_or("/");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {}\r\nUser-Agent: fleetd-health-check\r\nAccept: */*\r\nConnection: close\r\n\r\n",
        domain.host()
    );
    let mut beginning = *b"HTTP/1.1 000";
    let ask = async {
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        stream.read_exact(&mut beginning).await
    };
    timeout(limit, ask).await??;
    _ = timeout(
        BODY_TIME,
        tokio::io::copy(&mut stream, &mut tokio::io::sink()),
    )
    .await;
    let [.., hundreds, tens, ones] = beginning;
    String::from_utf8_lossy(&[hundreds, tens, ones])
        .parse()
        .map_err(io::Error::other)
}
