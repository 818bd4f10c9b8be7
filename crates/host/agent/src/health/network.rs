//! Checks a service over the network. Each check opens a new connection, as a new client would.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, CONNECTION, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use model::requirements::ProbeAddress;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use super::Verdict;
use crate::failure::with_causes;

/// How much of a response is read. Servers log an error if a client leaves in the middle of one.
const MAX_BODY: usize = 256 << 10;
/// How long the body of a response is read. The status decides, and a stream of events never ends.
const BODY_TIME: Duration = Duration::from_millis(250);
/// How much of the response to a failed check is kept for its output.
const MAX_EXCERPT: usize = 1024;

/// Opens the connections of one check.
#[derive(Default)]
pub(super) struct Connector {
    /// The address that has accepted the latest connection. It is tried first.
    preferred: Option<SocketAddr>,
    tls: Option<TlsConnector>,
    /// The redirect in the latest response.
    pub(super) redirect: Option<String>,
    /// Whether nothing listened at the latest attempt.
    pub(super) is_refused: bool,
}

impl Connector {
    /// Returns the address that has accepted the latest connection.
    pub(super) fn peer(&self) -> Option<SocketAddr> {
        self.preferred
    }

    pub(super) async fn check_tcp(&mut self, address: &ProbeAddress) -> Verdict {
        self.connect(address).await.map(drop)
    }

    pub(super) async fn check_http(
        &mut self,
        address: &ProbeAddress,
        path: &str,
        is_tls: bool,
        max_status: u16,
    ) -> Verdict {
        let request = match &address.site {
            // otherwise many frameworks answer with a redirect, and never run the page
            Some(site) => Request::get(path)
                .header(HOST, site)
                .header("X-Forwarded-Proto", "https"),
            None => Request::get(path).header(HOST, &address.authority),
        };
        let request = request
            .header(USER_AGENT, "fleetd-health-check")
            .header(ACCEPT, "*/*")
            .header(CONNECTION, "close")
            .body(Empty::new())
            .map_err(|error| format!("invalid request: {error}"))?;
        let stream = self.connect(address).await?;
        if !is_tls {
            return exchange(stream, request, max_status, &mut self.redirect).await;
        }
        Box::pin(async {
            let secured = self.secure(stream, &address.host).await;
            let secured = secured.map_err(|error| format!("TLS handshake failed: {error}"))?;
            exchange(secured, request, max_status, &mut self.redirect).await
        })
        .await
    }

    async fn connect(&mut self, address: &ProbeAddress) -> Result<TcpStream, String> {
        self.is_refused = false;
        let resolved = resolve(address).await;
        let mut candidates =
            resolved.map_err(|error| format!("cannot resolve {}: {error}", address.host))?;
        candidates.sort_by_key(|candidate| Some(*candidate) != self.preferred);
        let mut first_error = None;
        for candidate in candidates {
            match TcpStream::connect(candidate).await {
                Ok(stream) => {
                    self.preferred = Some(candidate);
                    return Ok(stream);
                }
                Err(error) => first_error = first_error.or(Some(error.kind())),
            }
        }
        let error = first_error.unwrap_or(io::ErrorKind::AddrNotAvailable);
        self.is_refused = error == io::ErrorKind::ConnectionRefused;
        Err(format!("cannot connect to {}: {error}", address.authority))
    }

    /// Performs the TLS handshake without verifying the certificate: that names the service and not
    /// `localhost`, and a check sends no secret.
    async fn secure(
        &mut self,
        stream: TcpStream,
        host: &str,
    ) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = match self.tls.take() {
            Some(connector) => connector,
            None => http_client::unverified_tls()
                .map_err(io::Error::other)?
                .into(),
        };
        self.tls.insert(connector).connect(name, stream).await
    }
}

/// Resolves the address of a check. `localhost` needs no resolver, which would take a thread and
/// read files for each check.
async fn resolve(address: &ProbeAddress) -> io::Result<Vec<SocketAddr>> {
    let ProbeAddress { host, port, .. } = address;
    if host.eq_ignore_ascii_case("localhost") {
        let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        return Ok(loopback.map(|ip| SocketAddr::new(ip, *port)).into());
    }
    Ok(lookup_host((host.as_str(), *port)).await?.collect())
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Empty<Bytes>>,
    max_status: u16,
    redirect: &mut Option<String>,
) -> Verdict {
    let invalid = |error: hyper::Error| format!("no valid HTTP response: {}", with_causes(&error));
    let handshake = hyper::client::conn::http1::Builder::new()
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(invalid)?;
    let verdict = async {
        let response = sender.send_request(request).await.map_err(invalid)?;
        *redirect = describe_redirect(&response);
        judge(response, max_status).await
    };
    let connection = async {
        // ignore errors of the connection: the request reports them
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        verdict = verdict => verdict,
        verdict = connection => verdict,
    }
}

/// Describes a redirect, as in `HTTP 302 Found to /login`. Leaves out the query, which may contain
/// a token.
fn describe_redirect(response: &Response<Incoming>) -> Option<String> {
    let status = Some(response.status()).filter(StatusCode::is_redirection)?;
    let location = String::from_utf8_lossy(response.headers().get(LOCATION)?.as_bytes());
    Some(format!("HTTP {status} to {}", location.split('?').next()?))
}

/// Passes a response with a status from 200 to `max_status`. The output of a failure is the status
/// and, unless the body is HTML, its beginning.
async fn judge(response: Response<Incoming>, max_status: u16) -> Verdict {
    let (head, mut body) = response.into_parts();
    let has_passed = (200..=max_status).contains(&head.status.as_u16());
    let content_type = head.headers.get(CONTENT_TYPE);
    let is_page = content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html"));
    let (mut length, mut excerpt) = (0, Vec::new());
    let deadline = Instant::now() + BODY_TIME;
    while length < MAX_BODY
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if !has_passed && !is_page {
            excerpt.extend(data.iter().take(MAX_EXCERPT - excerpt.len()));
        }
    }
    match String::from_utf8_lossy(&excerpt).trim() {
        _ if has_passed => Ok(()),
        "" => Err(format!("HTTP {}", head.status)),
        text => Err(format!("HTTP {}: {}", head.status, from_cause(text))),
    }
}

/// Leaves out the fields of a long JSON object that would push the cause out of the reported line.
/// The object may be cut off, so it is not parsed.
fn from_cause(body: &str) -> String {
    let keys = ["error", "errors", "reason", "message", "detail"];
    match keys
        .iter()
        .find_map(|key| body.find(&format!("\"{key}\":")))
    {
        Some(start @ 40..) if body.starts_with('{') => format!("{{... {}", &body[start..]),
        _ => body.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::from_cause;

    #[test]
    fn a_long_object_begins_with_its_cause() {
        let long = format!(r#"{{"build":"{:200}","error":"no database"}}"#, "");
        assert_eq!(from_cause(&long), r#"{... "error":"no database"}"#);
        let short = r#"{"ok":false,"error":"no database"}"#;
        assert_eq!(from_cause(short), short);
    }
}
