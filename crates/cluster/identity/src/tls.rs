//! TLS configurations of members and clients.

mod verifiers;

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig,
    SignatureScheme,
};

pub use self::verifiers::AuthorityReplaced;
use self::verifiers::{IgnoreExpiry, MemberVerifier};
use crate::{Error, JoinToken, Lineage, MachineIdentity};

/// The configuration of a member's port. Clients may connect without a certificate; one that they
/// send must be signed by the cluster's CA. It may have expired: see
/// [`CertificateOwner::expires`](crate::CertificateOwner::expires).
///
/// The server sends the CA's certificate too, so that a machine with a join token can check it.
///
/// # Errors
/// If the machine's certificate or key is invalid.
pub fn server_config(identity: &MachineIdentity, alpn: &[&[u8]]) -> Result<ServerConfig, Error> {
    let roots = Arc::new(roots(&identity.ca)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut chain = certificates(&identity.certificate)?;
    chain.extend(certificates(&identity.ca)?);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(IgnoreExpiry(verifier)))
        .with_single_cert(chain, private_key(&identity.key)?)?;
    config.alpn_protocols = to_vecs(alpn);
    Ok(config)
}

/// The configuration of a machine or user that connects to members of the cluster with the CA `ca`
/// (PEM), with its own certificate and private key (PEM) if it has any.
///
/// The server name is [`MEMBER_NAME`](crate::MEMBER_NAME) or
/// [`machine_name`](crate::machine_name()), whatever the address. A member with a later CA fails the
/// handshake with [`AuthorityReplaced`].
///
/// # Errors
/// If a certificate or the key is invalid.
pub fn client_config(
    ca: &str,
    certificate_and_key: Option<(&str, &str)>,
    alpn: &[&[u8]],
) -> Result<ClientConfig, Error> {
    let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots(ca)?), provider())
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let authorities = certificates(ca)?;
    let trusted = authorities.iter().map(|it| Lineage::of_authority_der(it));
    let trusted = trusted.collect();
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(MemberVerifier { usual, trusted }));
    let mut config = match certificate_and_key {
        Some((certificate, key)) => {
            builder.with_client_auth_cert(certificates(certificate)?, private_key(key)?)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = to_vecs(alpn);
    Ok(config)
}

/// The configuration of a machine that joins: it recognizes the cluster's CA only by
/// its join token. The server name is [`MEMBER_NAME`](crate::MEMBER_NAME).
///
/// A server of another cluster fails the handshake with [`CertificateError::UnknownIssuer`].
///
/// # Errors
/// If rustls does not support the protocol versions.
pub fn join_config(token: &JoinToken) -> Result<ClientConfig, Error> {
    let provider = provider();
    let verifier = KnownAuthority {
        token: token.clone(),
        provider: Arc::clone(&provider),
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn to_vecs(alpn: &[&[u8]]) -> Vec<Vec<u8>> {
    alpn.iter().map(|protocol| protocol.to_vec()).collect()
}

fn roots(ca: &str) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(ca)? {
        roots.add(certificate)?;
    }
    Ok(roots)
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    Ok(CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?)
}

fn private_key(pem: &str) -> Result<PrivateKeyDer<'static>, Error> {
    Ok(PrivateKeyDer::from_pem_slice(pem.as_bytes())?)
}

/// Accepts servers whose certificate is signed by the CA of a join token. The server sends
/// the CA's certificate.
#[derive(Debug)]
struct KnownAuthority {
    token: JoinToken,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for KnownAuthority {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let ca = intermediates
            .iter()
            .find(|certificate| self.token.is_for_der(certificate))
            .ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider))
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?
            .verify_server_cert(end_entity, &[], server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Accepts every server certificate, but checks handshake signatures.
#[derive(Debug)]
pub struct AcceptAnyCertificate(pub Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
