//! [`Client`], and what all requests share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::http::Http;
use crate::servers::Servers;
use crate::tls::Tls;
use crate::{ClientError, Connector, Credentials, Direct, Endpoint, Strict, TlsError, TlsOptions};

/// All characters except those that RFC 3986 calls unreserved.
const RESERVED: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// A client of one cluster's API. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    pub(crate) http: Arc<Http>,
    /// Called when a stream loses the server, with the time for which it tries to reconnect.
    pub(crate) on_connection_lost: fn(&ClientError, Duration),
    /// Whether the server is known not to have API v2.
    v1_only: Arc<AtomicBool>,
    keeps_fleet_messages: bool,
}

/// How to reach an API server.
pub struct ClientOptions {
    /// The servers, at least one. All belong to one cluster; the client uses the first that
    /// responds.
    pub endpoints: Vec<Endpoint>,
    /// Certificates for `https://` endpoints.
    pub credentials: Credentials,
    /// Limit for connecting, and for the response headers.
    pub timeout: Duration,
    /// Opens the connections.
    pub connector: Arc<dyn Connector>,
    /// The value of the `User-Agent` header.
    pub user_agent: &'static str,
    /// Turns warnings into refusals.
    pub strict: Option<Strict>,
    /// Called when a stream loses the server, with the time for which it tries to reconnect.
    pub on_connection_lost: fn(&ClientError, Duration),
}

impl ClientOptions {
    /// Options for `endpoint` with system certificates, a timeout of 3 s and direct connections.
    pub fn new(endpoint: Endpoint) -> Self {
        ClientOptions {
            endpoints: vec![endpoint],
            credentials: Credentials::Files(TlsOptions::default()),
            timeout: Duration::from_secs(3),
            connector: Arc::new(Direct),
            strict: None,
            user_agent: concat!("flotilla/", env!("CARGO_PKG_VERSION")),
            on_connection_lost: |error, _| tracing::warn!(%error, "connection lost; reconnecting"),
        }
    }
}

impl Client {
    /// Creates a client. It connects on the first request.
    ///
    /// # Errors
    /// If the endpoint uses TLS and the TLS options are invalid.
    pub fn new(options: ClientOptions) -> Result<Self, TlsError> {
        let tls = if options.endpoints.iter().any(|endpoint| endpoint.tls) {
            Some(Tls::new(&options.credentials)?)
        } else {
            None
        };
        let servers = Servers::new(options.endpoints, tls, options.timeout, options.connector);
        let http = Http::new(servers, options.timeout, options.user_agent, options.strict);
        Ok(Client {
            http: Arc::new(http),
            on_connection_lost: options.on_connection_lost,
            v1_only: Arc::default(),
            keeps_fleet_messages: false,
        })
    }

    /// Chooses the words of fleet 1.0 for errors. Scripts may match them in the commands that it had.
    pub fn keep_fleet_messages(&mut self, keep: bool) {
        self.keeps_fleet_messages = keep;
    }

    /// Whether errors have the words of fleet 1.0.
    pub fn keeps_fleet_messages(&self) -> bool {
        self.keeps_fleet_messages
    }

    /// Gives an error of the server the format that was chosen for this client.
    pub(crate) fn format_error(&self, error: ClientError) -> ClientError {
        if self.keeps_fleet_messages {
            error
        } else {
            error.in_plain_format()
        }
    }

    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<(StatusCode, Bytes), ClientError> {
        let response = self.http.request(method, path, body, Duration::ZERO).await;
        Ok(response?)
    }

    pub(crate) fn is_v1_only(&self) -> bool {
        self.v1_only.load(Ordering::Relaxed)
    }

    /// Remembers that the server does not have API v2.
    pub(crate) fn set_v1_only(&self) {
        self.v1_only.store(true, Ordering::Relaxed);
    }
}

/// Percent-encodes a path segment or the value of a query parameter.
pub(crate) fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, &RESERVED).to_string()
}

/// Encodes parameters as `name=value&name=value`.
pub(crate) fn encode_query(query: &[(&str, impl AsRef<str>)]) -> String {
    let parameters: Vec<String> = query
        .iter()
        .map(|(name, value)| format!("{name}={}", percent_encode(value.as_ref())))
        .collect();
    parameters.join("&")
}

#[cfg(test)]
mod tests {
    use super::percent_encode;

    #[test]
    fn unit_names_are_percent_encoded() {
        assert_eq!(percent_encode("tmpl@1.service"), "tmpl%401.service");
        assert_eq!(percent_encode("a\\x2db%.service"), "a%5Cx2db%25.service");
        assert_eq!(percent_encode("é"), "%C3%A9");
        assert_eq!(percent_encode("a-b_c.d~e"), "a-b_c.d~e");
    }
}
