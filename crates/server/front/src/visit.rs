//! Requests the URL of a domain from this machine's Caddy, as a visitor would.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use api_types::v2::Visit;
use front_plan::Sites;
use front_plan::visit::{Step, Visitor};
use model::domain::Domain;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;

/// How long the rest of a response is read. Servers log an error if a client leaves in the middle of one.
const BODY_TIME: Duration = Duration::from_millis(250);

/// The limit for the headers of a response.
const MAX_HEAD_BYTES: u64 = 1 << 20;

/// Returns none if the request says nothing about the site, as when Caddy does not run. `limit` is the
/// time for all responses.
pub(crate) async fn visit(sites: &Sites, domain: &Domain, limit: Duration) -> Option<Visit> {
    let mut visitor = sites
        .visitor(domain)
        .filter(|_| crate::caddy::is_running())?;
    let deadline = Instant::now() + limit;
    loop {
        let mut stream = timeout_at(deadline, connect(&visitor)).await.ok()??;
        let head = timeout_at(deadline, exchange(&mut stream, visitor.request())).await;
        let Ok(Ok((status, headers))) = head else {
            return Some(Visit::default());
        };
        _ = timeout(
            BODY_TIME,
            tokio::io::copy(&mut stream, &mut tokio::io::sink()),
        )
        .await;
        match visitor.receive(status, &headers) {
            Step::Follow(next) => visitor = next,
            Step::Done(visit) => return Some(visit),
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

async fn connect(visitor: &Visitor) -> Option<Box<dyn Stream>> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, visitor.port()))
        .await
        .ok()?;
    let Some(name) = visitor.tls_name() else {
        return Some(Box::new(stream));
    };
    // the certificate may be that of a private CA, and has checks of its own
    let connector = TlsConnector::from(http_client::unverified_tls().ok()?);
    let name = ServerName::try_from(name.to_owned()).ok()?;
    Some(Box::new(connector.connect(name, stream).await.ok()?))
}

/// Returns the status and the header lines of the response, after any early hints.
async fn exchange(stream: &mut Box<dyn Stream>, request: String) -> io::Result<(u16, String)> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut reader = BufReader::new(stream.take(MAX_HEAD_BYTES));
    loop {
        let mut head = Vec::new();
        while reader.read_until(b'\n', &mut head).await? > "\r\n".len() {}
        let head = String::from_utf8_lossy(&head);
        let (first, headers) = head.split_once('\n').unwrap_or_default();
        let status = first.split_whitespace().nth(1).unwrap_or_default();
        let status = status.parse().map_err(io::Error::other)?;
        if status >= 200 {
            return Ok((status, headers.to_owned()));
        }
    }
}
