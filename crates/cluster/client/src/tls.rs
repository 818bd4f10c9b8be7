//! TLS for `https://` endpoints. The server certificate is verified unless the user disables it
//! explicitly.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use identity::tls::accept_any_certificate;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

/// How a client and its server authenticate.
#[derive(Debug, Clone)]
pub enum Credentials {
    /// With certificates from files. The server's certificate names its host.
    Files(TlsOptions),
    /// With certificates of the cluster, as in `identity::tls`. The server is any member.
    Cluster(Arc<ClientConfig>),
}

/// Certificates, and whether to verify the server.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    /// CA certificates to trust instead of the system's (PEM).
    pub ca_file: Option<PathBuf>,
    /// Client certificate chain (PEM).
    pub cert_file: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    pub key_file: Option<PathBuf>,
    /// Accept any server certificate.
    pub insecure: bool,
}

/// Invalid TLS options.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read, or lacks a certificate or a key.
    #[error("cannot read {path:?}")]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: rustls::pki_types::pem::Error,
    },
    /// Only one of certificate and key is given.
    #[error("--cert-file and --key-file must be used together")]
    IncompletePair,
    /// There is no CA certificate in the CA file or on this system.
    #[error("no CA certificate found {0}")]
    NoCaCertificate(String),
    /// rustls rejects the certificate or the key.
    #[error("invalid client certificate or key")]
    InvalidCertificate(#[from] rustls::Error),
}

/// Opens TLS connections.
pub(crate) struct Tls {
    /// Does the handshake.
    pub(crate) connector: TlsConnector,
    /// The name in the server's certificate. `None` if it is the host of the endpoint.
    pub(crate) server_name: Option<ServerName<'static>>,
}

impl Tls {
    /// Prepares connections with these credentials.
    ///
    /// # Errors
    /// If a file cannot be read, or certificate and key do not match.
    pub(crate) fn new(credentials: &Credentials) -> Result<Self, TlsError> {
        Ok(match credentials {
            Credentials::Files(options) => Tls {
                connector: connector(options)?,
                server_name: None,
            },
            Credentials::Cluster(config) => Tls {
                connector: TlsConnector::from(Arc::clone(config)),
                server_name: ServerName::try_from(identity::MEMBER_NAME).ok(),
            },
        })
    }
}

fn connector(options: &TlsOptions) -> Result<TlsConnector, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let verified = if options.insecure {
        builder
            .dangerous()
            .with_custom_certificate_verifier(accept_any_certificate())
    } else {
        builder.with_root_certificates(roots(options.ca_file.as_deref())?)
    };
    let config = match (&options.cert_file, &options.key_file) {
        (Some(cert), Some(key)) => {
            verified.with_client_auth_cert(certificates(cert)?, private_key(key)?)?
        }
        (None, None) => verified.with_no_client_auth(),
        _ => return Err(TlsError::IncompletePair),
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

fn roots(ca_file: Option<&Path>) -> Result<RootCertStore, TlsError> {
    let (found, location) = match ca_file {
        Some(path) => (certificates(path)?, format!("in {}", path.display())),
        None => (
            rustls_native_certs::load_native_certs().certs,
            "on this system; use --ca-file".to_owned(),
        ),
    };
    let mut roots = RootCertStore::empty();
    match roots.add_parsable_certificates(found) {
        (0, _) => Err(TlsError::NoCaCertificate(location)),
        _ => Ok(roots),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect)
        .map_err(|source| TlsError::File {
            path: path.to_owned(),
            source,
        })
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_file(path).map_err(|source| TlsError::File {
        path: path.to_owned(),
        source,
    })
}
