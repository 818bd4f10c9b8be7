//! TLS configurations of members and clients.

mod verifiers;

use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};

pub use self::verifiers::AuthorityReplaced;
use self::verifiers::{IgnoreExpiry, ServerTrust, provider, usual_verifier};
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
    let usual = usual_verifier(roots(ca)?)?;
    let authorities = certificates(ca)?;
    let trusted = authorities.iter().map(|it| Lineage::of_authority_der(it));
    let trusted = trusted.collect();
    let builder = client_builder(ServerTrust::Cluster { usual, trusted })?;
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
    Ok(client_builder(ServerTrust::Token(token.clone()))?.with_no_client_auth())
}

/// Accepts every server that has the key of its certificate.
pub fn accept_any_certificate() -> Arc<dyn ServerCertVerifier> {
    Arc::new(ServerTrust::Any)
}

fn client_builder(
    trust: ServerTrust,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    Ok(ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust)))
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
