//! Options of a connection, and the servers that they describe.

mod certificates;

use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_client::{
    Certificate, Channel, Client, ConnectOptions, Error as EtcdError, Identity, TlsOptions,
};
use hyper_util::client::legacy::connect::HttpConnector;
use serde::{Deserialize, Serialize};
use tonic::transport::Endpoint;

use self::certificates::reloading_channel;
use crate::server::{Credentials, Server};
use crate::{Error, EtcdCause};

/// Interval of keep-alive probes on an idle connection. etcd closes connections that are probed
/// more often than every five seconds (its `--grpc-keepalive-min-time`).
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// A connection without answers is closed after the request timeout, clamped to these bounds. The
/// upper bound detects a server that has lost its power even if requests have no time limit.
const MIN_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// How to connect to etcd: the `etcd_*` options of fleet.conf.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Options {
    /// Client URLs of the servers. `http://` is added where the scheme is missing.
    pub endpoints: Vec<String>,
    /// Name of the etcd user; empty if etcd requires no authentication.
    pub username: String,
    /// Password of the etcd user.
    pub password: String,
    /// PEM file of the certificate authorities that sign etcd's certificate. The system's are used
    /// if `None`.
    pub ca_file: Option<PathBuf>,
    /// PEM file of the client certificate.
    pub cert_file: Option<PathBuf>,
    /// PEM file of the client certificate's key.
    pub key_file: Option<PathBuf>,
    /// Timeout of a call, including retries and fail-over.
    pub request_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            endpoints: vec!["http://127.0.0.1:2379".to_owned()],
            username: String::new(),
            password: String::new(),
            ca_file: None,
            cert_file: None,
            key_file: None,
            request_timeout: Duration::from_secs(1),
        }
    }
}

impl Options {
    /// Creates the servers without connecting to them.
    pub(crate) async fn servers(&self) -> Result<Vec<Server>, Error> {
        let uses_tls = self.uses_tls()?;
        // a server without a quorum fails the watches on it instead of leaving them silent
        let options = ConnectOptions::new().with_require_leader(true);
        let failed = |source| Error::etcd("connecting to etcd", source);
        let mut servers = Vec::new();
        for endpoint in &self.endpoints {
            let channel = if uses_tls {
                reloading_channel(self, endpoint)?
            } else {
                Channel::Tonic(self.open(endpoint)?)
            };
            let client = Client::from_channel(channel, Some(options.clone()))
                .await
                .map_err(failed)?;
            servers.push(Server::new(client, self.credentials()));
        }
        Ok(servers)
    }

    /// Creates a connection with the certificates that the files have now.
    pub(crate) fn open(&self, endpoint: &str) -> Result<tonic::transport::Channel, Error> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_tcp_user_timeout(Some(self.keep_alive_timeout()));
        Ok(self
            .endpoint(endpoint)?
            .connect_with_connector_lazy(connector))
    }

    /// Checks the URLs and the certificates, without a connection.
    ///
    /// # Errors
    /// Fails as [`Etcd::connect`](crate::Etcd::connect) would.
    pub fn check(&self) -> Result<(), Error> {
        let mut endpoints = self.endpoints.iter();
        endpoints.try_for_each(|endpoint| self.endpoint(endpoint).map(drop))
    }

    fn keep_alive_timeout(&self) -> Duration {
        self.request_timeout
            .clamp(MIN_KEEP_ALIVE_TIMEOUT, MAX_KEEP_ALIVE_TIMEOUT)
    }

    /// Describes a connection that is opened when it is needed, and closed when the server stops
    /// answering: by the kernel while data is unacknowledged, by keep-alive probes while the
    /// connection is idle.
    ///
    /// [`ConnectOptions`] cannot set `TCP_USER_TIMEOUT`. Without it, a connection resumes only
    /// seconds after a short network outage has ended.
    fn endpoint(&self, endpoint: &str) -> Result<Endpoint, Error> {
        let url = if endpoint.contains("://") {
            endpoint.to_owned()
        } else {
            format!("http://{endpoint}")
        };
        let endpoint = Endpoint::from_shared(url)
            .map_err(|source| Error::etcd("connecting to etcd", source.into()))?
            .connect_timeout(self.request_timeout.min(MAX_KEEP_ALIVE_TIMEOUT))
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(self.keep_alive_timeout())
            .keep_alive_while_idle(true);
        if !self.uses_tls()? {
            return Ok(endpoint);
        }
        endpoint
            .tls_config(self.tls()?)
            .map_err(|error| self.unusable_files(error.into()))
    }

    /// Explains why the TLS library refuses the certificates.
    fn unusable_files(&self, error: EtcdError) -> Error {
        let files = [&self.ca_file, &self.cert_file, &self.key_file]
            .into_iter()
            .flatten();
        let files = Vec::from_iter(files.map(|path| path.display().to_string())).join(", ");
        let cause = EtcdCause(error).to_string();
        let cause = match cause.trim_start_matches("transport error: ") {
            text if text.contains("UnsupportedCertVersion") => {
                "the client certificate has X.509 version 1; issue it again with an extension, such as \
                 extendedKeyUsage=clientAuth"
            }
            text if text.contains("failed to parse private key") => {
                "the key is not supported; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"
            }
            text => text,
        };
        Error::Options(format!("cannot use TLS with the files [{files}]: {cause}"))
    }

    fn credentials(&self) -> Option<Credentials> {
        let has_user = !self.username.is_empty();
        has_user.then(|| Credentials {
            username: self.username.clone(),
            password: self.password.clone(),
        })
    }

    fn uses_tls(&self) -> Result<bool, Error> {
        let is_https = |url: &&String| url.starts_with("https://");
        let https = self.endpoints.iter().filter(is_https).count();
        match (https, self.endpoints.len()) {
            (_, 0) => Err(Error::Options("no endpoint is given".to_owned())),
            (0, _) => Ok(false),
            (https, all) if https == all => Ok(true),
            _ => Err(Error::Options(
                "http and https endpoints cannot be mixed".to_owned(),
            )),
        }
    }

    fn tls(&self) -> Result<TlsOptions, Error> {
        let tls = match &self.ca_file {
            Some(path) => TlsOptions::new().ca_certificate(Certificate::from_pem(read(path)?)),
            None => TlsOptions::new().with_enabled_roots(),
        };
        match (&self.cert_file, &self.key_file) {
            (Some(cert), Some(key)) => {
                Ok(tls.identity(Identity::from_pem(read(cert)?, read(key)?)))
            }
            (None, None) => Ok(tls),
            _ => Err(Error::Options(
                "a certificate and its key are needed together".to_owned(),
            )),
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })
}
