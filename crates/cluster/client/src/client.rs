//! [`Client`], and what all requests share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use api_types::warning::Warning;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::http::Http;
use crate::servers::Servers;
use crate::tls::Tls;
use crate::{
    ClientError, Connector, Credentials, Direct, Endpoint, NamespaceChoice, Strict, TlsError,
    TlsOptions, Wording,
};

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
    /// What the server can do, once that is known.
    pub(crate) is_fleet_1_0: Arc<AtomicBool>,
    pub(crate) wording: Wording,
    namespace: NamespaceChoice,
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
    /// The namespace of the names that people give.
    pub namespace: NamespaceChoice,
    /// Called when a stream loses the server, with the time for which it tries to reconnect.
    pub on_connection_lost: fn(&ClientError, Duration),
    /// Called with the warnings in the headers of each response.
    pub on_warnings: fn(&[Warning]),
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
            on_warnings: |_| (),
            namespace: NamespaceChoice::default(),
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
        let http = Http::new(
            servers,
            options.timeout,
            options.user_agent,
            options.strict,
            options.on_warnings,
        );
        Ok(Client {
            http: Arc::new(http),
            on_connection_lost: options.on_connection_lost,
            is_fleet_1_0: Arc::default(),
            wording: Wording::Plain,
            namespace: options.namespace,
        })
    }

    /// The namespace of the names that people give. Requests take whole names.
    pub fn namespace(&self) -> &NamespaceChoice {
        &self.namespace
    }

    /// Chooses the words of errors.
    pub fn with_wording(self, wording: Wording) -> Self {
        Client { wording, ..self }
    }

    /// Whether errors have the words of fleet 1.0.
    pub fn keeps_fleet_messages(&self) -> bool {
        self.wording != Wording::Plain
    }
}

/// Percent-encodes a path segment or the value of a query parameter.
pub(crate) fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, &RESERVED).to_string()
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
