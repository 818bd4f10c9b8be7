//! HTTP requests to other members.

use std::io;
use std::time::Duration;

use api_types::v1::ErrorBody;
use axum::body::Body;
use axum::http::request::Builder;
use axum::http::{Request, Response, StatusCode};
use futures_util::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use model::MachineId;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_util::task::AbortOnDropHandle;

use super::ClusterHandle;

/// The beginning of the URL of every request. The certificate names the machine, not the address.
const SERVER: &str = "https://member.fleet.internal";

/// How much of a response is received before it is read. A slow reader must not fill the memory.
const WINDOW: u32 = 64 << 10;

/// The same for a download, whose reader is fast. A small window would limit its speed.
const DOWNLOAD_WINDOW: u32 = 2 << 20;

/// Time without traffic after which a ping is sent, and the maximum time for its answer. A machine
/// without power does not close its connections.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum time for the head of the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum size of the body of an error.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// The body of a successful response. Dropping it closes the connection.
pub struct MemberResponse {
    body: Incoming,
    connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl MemberResponse {
    /// The body as it arrives.
    pub fn into_stream(self) -> impl Stream<Item = hyper::Result<Bytes>> + Send {
        let body = self.body.into_data_stream();
        stream::unfold(
            (body, self.connection),
            |(mut body, connection)| async move { Some((body.next().await?, (body, connection))) },
        )
    }

    /// Reads the whole body as JSON.
    ///
    /// # Errors
    /// The connection breaks, or the body is malformed or larger than `max_bytes`.
    pub async fn json<T: DeserializeOwned>(self, max_bytes: usize) -> io::Result<T> {
        read_json(self.body, max_bytes).await
    }
}

impl ClusterHandle {
    /// Sends a request to a member, on a connection of its own. The URL of the request is a path.
    ///
    /// # Errors
    /// The machine is not a member, does not answer in time, or refuses the request.
    #[boxed::future]
    pub async fn request(
        &self,
        machine: &MachineId,
        head: Builder,
        body: Vec<u8>,
    ) -> io::Result<MemberResponse> {
        self.send(machine, head, body.into(), WINDOW).await
    }

    /// As [`request`](Self::request), for a response of many megabytes. The body may be a stream that
    /// continues during the response.
    ///
    /// # Errors
    /// As [`request`](Self::request).
    pub async fn download(
        &self,
        machine: &MachineId,
        head: Builder,
        body: impl Into<Body>,
    ) -> io::Result<MemberResponse> {
        self.send(machine, head, body.into(), DOWNLOAD_WINDOW).await
    }

    async fn send(
        &self,
        machine: &MachineId,
        head: Builder,
        body: Body,
        window: u32,
    ) -> io::Result<MemberResponse> {
        let request = head.body(body).map_err(io::Error::other)?;
        let Some(address) = self.access_list.address(machine) else {
            return Err(io::Error::other("not a member of the cluster"));
        };
        let stream = self.connector.connect(Some(machine), &address).await?;
        send_with_window(stream, request, window).await
    }
}

/// Sends a request on a new connection to a member.
pub(super) async fn send_on(
    stream: TlsStream<TcpStream>,
    request: Request<Full<Bytes>>,
) -> io::Result<MemberResponse> {
    send_with_window(stream, request.map(Body::new), WINDOW).await
}

async fn send_with_window(
    stream: TlsStream<TcpStream>,
    mut request: Request<Body>,
    window: u32,
) -> io::Result<MemberResponse> {
    let url = format!("{SERVER}{}", request.uri());
    *request.uri_mut() = url.parse().map_err(io::Error::other)?;
    let (mut sender, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(window)
        .initial_connection_window_size(window)
        .max_frame_size(window / 4)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    let connection = AbortOnDropHandle::new(os::task::spawn(connection));
    let response = timeout(RESPONSE_TIMEOUT, sender.send_request(request))
        .await?
        .map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(refusal(response).await));
    }
    Ok(MemberResponse {
        body: response.into_body(),
        connection,
    })
}

/// The message of an unsuccessful response.
async fn refusal(response: Response<Incoming>) -> String {
    let status = response.status();
    let error = read_json::<ErrorBody>(response.into_body(), MAX_ERROR_BYTES).await;
    match error.map(|body| body.error.message) {
        Ok(message) if !message.is_empty() => message,
        _ if status == StatusCode::NOT_FOUND => "its fleetd is too old for this request".to_owned(),
        _ => status.to_string(),
    }
}

/// Reads a body of up to `max_bytes` as JSON.
pub(super) async fn read_json<T: DeserializeOwned>(
    body: Incoming,
    max_bytes: usize,
) -> io::Result<T> {
    let bytes = Limited::new(body, max_bytes)
        .collect()
        .await
        .map_err(io::Error::other)?
        .to_bytes();
    Ok(serde_json::from_slice(&bytes)?)
}
