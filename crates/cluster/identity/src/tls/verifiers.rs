//! Verifiers that let a refused machine or user learn the reason.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::{JoinToken, Lineage};

/// The server's certificate is of a later CA of the client's cluster.
#[derive(Debug, thiserror::Error)]
#[error("the cluster has replaced its CA, and certificates of the old one no longer count")]
pub struct AuthorityReplaced;

impl AuthorityReplaced {
    /// Whether this is why a connection has failed.
    pub fn has_caused(error: &io::Error) -> bool {
        error
            .get_ref()
            .is_some_and(|cause| match cause.downcast_ref() {
                Some(Error::Other(OtherError(other))) => other.is::<AuthorityReplaced>(),
                _ => cause.is::<AuthorityReplaced>(),
            })
    }
}

/// Which servers a client accepts.
#[derive(Debug)]
pub(super) enum ServerTrust {
    /// The members of a cluster. One with a later CA than those in `trusted` is [`AuthorityReplaced`].
    Cluster {
        usual: Arc<WebPkiServerVerifier>,
        trusted: Vec<Lineage>,
    },
    /// A member that sends the certificate of the token's CA along with its own.
    Token(JoinToken),
    Any,
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |usual: &WebPkiServerVerifier, chain| {
            usual.verify_server_cert(end_entity, chain, server_name, ocsp_response, now)
        };
        match self {
            ServerTrust::Cluster { usual, trusted } => {
                verify(usual, intermediates).map_err(|error| {
                    let is_later =
                        |issuer: Lineage| trusted.iter().all(|known| issuer.succeeds(*known));
                    if Lineage::of_later_issuer(end_entity).is_some_and(is_later) {
                        Error::Other(OtherError(Arc::new(AuthorityReplaced)))
                    } else {
                        error
                    }
                })
            }
            ServerTrust::Token(token) => {
                let ca = intermediates
                    .iter()
                    .find(|certificate| token.is_for_der(certificate));
                let mut roots = RootCertStore::empty();
                roots.add(ca.ok_or(CertificateError::UnknownIssuer)?.clone())?;
                verify(&*usual_verifier(roots)?, &[])
            }
            ServerTrust::Any => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signature, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

pub(super) fn usual_verifier(roots: RootCertStore) -> Result<Arc<WebPkiServerVerifier>, Error> {
    let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider());
    builder
        .build()
        .map_err(|error| Error::General(error.to_string()))
}

/// Verifies a client as usual, but accepts an expired certificate. The server checks the expiry for
/// each request, and can answer with more than a TLS alert.
#[derive(Debug)]
pub(super) struct IgnoreExpiry(pub(super) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for IgnoreExpiry {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // verify as if it were 1970: all certificates are valid from then on, and none has expired
        let beginning = UnixTime::since_unix_epoch(Duration::ZERO);
        self.0
            .verify_client_cert(end_entity, intermediates, beginning)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
