//! HTTP/1.1 with keep-alive.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api_types::warning::{WARNING_HEADER, Warning};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Response};
use percent_encoding::percent_decode;
use tokio::time::{Instant, timeout};

use crate::servers::{Connection, RequestBody, Servers};
use crate::{Endpoint, HttpError, Strict, old_servers};

/// Connections that were idle for longer are not reused: fleetd closes them after 30 s.
const MAX_IDLE: Duration = Duration::from_secs(20);

/// HTTP connections to the servers of one cluster.
pub(crate) struct Http {
    servers: Servers,
    /// Limit for the response headers.
    timeout: Duration,
    user_agent: &'static str,
    strict: Option<Strict>,
    on_warnings: fn(&[Warning]),
    /// Open connections, with the time at which each became idle.
    idle: Mutex<Vec<(Instant, Connection)>>,
    /// Whether the release of the servers has been checked.
    knows_release: AtomicBool,
}

impl Http {
    pub(crate) fn new(
        servers: Servers,
        timeout: Duration,
        user_agent: &'static str,
        strict: Option<Strict>,
        on_warnings: fn(&[Warning]),
    ) -> Self {
        Http {
            servers,
            timeout,
            user_agent,
            strict,
            on_warnings,
            idle: Mutex::default(),
            knows_release: AtomicBool::new(false),
        }
    }

    /// Sends a request and reads the whole response.
    #[boxed::future]
    pub(crate) async fn exchange(&self, request: &Message) -> Result<Response<Bytes>, HttpError> {
        self.check_release_before(request).await?;
        self.send_and_read(request).await
    }

    /// Keeps a change from reaching a server whose release is too old.
    async fn check_release_before(&self, request: &Message) -> Result<(), HttpError> {
        let probes = old_servers::probes(&request.method, &request.path);
        if probes.is_empty() {
            return Ok(());
        }
        for (method, path) in probes {
            if !self.knows_release.load(Ordering::Relaxed) {
                let probe = Message {
                    method,
                    path: path.to_owned(),
                    body: None,
                    extra_time: Duration::ZERO,
                };
                self.send_and_read(&probe).await?;
            }
        }
        self.knows_release.store(true, Ordering::Relaxed);
        Ok(())
    }

    #[boxed::future]
    async fn send_and_read(&self, request: &Message) -> Result<Response<Bytes>, HttpError> {
        let (connection, response) = self.send(request).await?;
        let (head, body) = response.into_parts();
        let body = body
            .collect()
            .await
            .map_err(|error| self.broken(connection.server, error))?
            .to_bytes();
        if let Ok(mut idle) = self.idle.lock() {
            idle.push((Instant::now(), connection));
        }
        Ok(Response::from_parts(head, body))
    }

    /// Sends a request and returns the response as soon as its headers have arrived. A `stream` is a
    /// body that continues during the response.
    #[boxed::future]
    pub(crate) async fn open(
        &self,
        request: &Message,
        stream: Option<RequestBody>,
    ) -> Result<Response<Incoming>, HttpError> {
        self.check_release_before(request).await?;
        let (_, response) = match stream {
            None => self.send(request).await?,
            Some(_) => {
                self.send_on(self.connection().await?, request, stream)
                    .await?
            }
        };
        Ok(response)
    }

    /// Sends a request. If the server does not respond to a `GET`, sends it to another one.
    async fn send(&self, request: &Message) -> Result<(Connection, Response<Incoming>), HttpError> {
        let connection = self.connection().await?;
        let server = connection.server;
        let error = match self.send_on(connection, request, None).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let has_others = self.servers.avoid(server);
        self.close_idle(server);
        if request.method != Method::GET || !has_others {
            return Err(error);
        }
        tracing::debug!(%error, "sending the request to another server");
        let other = self.connection().await?;
        self.send_on(other, request, None).await
    }

    async fn send_on(
        &self,
        mut connection: Connection,
        request: &Message,
        stream: Option<RequestBody>,
    ) -> Result<(Connection, Response<Incoming>), HttpError> {
        let Message { method, path, .. } = request;
        let limit = self.timeout + request.extra_time;
        tracing::debug!("HTTP {method} {path}");
        let endpoint = self.servers.endpoint(connection.server);
        let mut message = request.build(endpoint, self.user_agent);
        if let Some(strict) = &self.strict {
            if strict.withholds(method, path) {
                return Err(HttpError::Strict);
            }
            strict.add_to(message.headers_mut());
        }
        let message = message.map(|body| stream.unwrap_or_else(|| body.boxed_unsync()));
        let response = timeout(limit, connection.sender.send_request(message))
            .await
            .map_err(|_| HttpError::TimedOut {
                endpoint: endpoint.to_string(),
                timeout: limit,
            })?
            .map_err(|error| self.broken(connection.server, error))?;
        tracing::debug!("HTTP {path} {}", response.status());
        if old_servers::check(endpoint, path, &response)? {
            self.knows_release.store(true, Ordering::Relaxed);
        }
        let lines = response.headers().get_all(WARNING_HEADER).iter();
        let lines = lines.map(|line| {
            percent_decode(line.as_bytes())
                .decode_utf8_lossy()
                .into_owned()
        });
        (self.on_warnings)(&Vec::from_iter(lines.map(Warning::from)));
        Ok((connection, response))
    }

    /// Returns an idle connection that is still open, or a new one.
    async fn connection(&self) -> Result<Connection, HttpError> {
        while let Some(mut connection) = self.take_idle() {
            if connection.sender.ready().await.is_ok() {
                return Ok(connection);
            }
        }
        self.servers.connect().await
    }

    fn take_idle(&self) -> Option<Connection> {
        let (since, connection) = self.idle.lock().ok()?.pop()?;
        // the remaining connections have been idle for longer
        (since.elapsed() < MAX_IDLE).then_some(connection)
    }

    /// Closes the idle connections to a server.
    fn close_idle(&self, server: usize) {
        if let Ok(mut idle) = self.idle.lock() {
            idle.retain(|(_, connection)| connection.server != server);
        }
    }

    fn broken(&self, server: usize, source: hyper::Error) -> HttpError {
        HttpError::Broken {
            endpoint: self.servers.endpoint(server).to_string(),
            source,
        }
    }
}

/// A request that can be sent to any server.
#[derive(Clone)]
pub(crate) struct Message {
    pub(crate) method: Method,
    pub(crate) path: String,
    /// The content type and the content.
    pub(crate) body: Option<(&'static str, Bytes)>,
    /// Extends the limit for the response headers.
    pub(crate) extra_time: Duration,
}

impl Message {
    fn build(&self, endpoint: &Endpoint, user_agent: &'static str) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::default());
        *request.method_mut() = self.method.clone();
        // callers percent-encode every name, so the path is always valid
        *request.uri_mut() = format!("{}{}", endpoint.base_path, self.path)
            .parse()
            .unwrap_or_default();
        let host = HeaderValue::from_str(&endpoint.host_and_port());
        let headers = request.headers_mut();
        headers.insert(HOST, host.unwrap_or(HeaderValue::from_static("fleetd")));
        headers.insert(USER_AGENT, HeaderValue::from_static(user_agent));
        if let Some((content_type, body)) = &self.body {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
            *request.body_mut() = Full::from(body.clone());
        }
        request
    }
}
