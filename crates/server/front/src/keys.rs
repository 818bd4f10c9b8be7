//! Creates the key of the account, and checks certificates before Caddy gets them.

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use front_plan::{Account, Certificate};
use ring::digest::{SHA256, digest};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// Creates an account. The authority learns of it with the first order.
///
/// # Errors
/// The system has no random numbers.
pub fn new_account() -> Result<Account> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    // RFC 7638. The point is a tag and its two coordinates.
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let [x, y] = [x, y].map(|it| URL_SAFE_NO_PAD.encode(it));
    let public = format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#);
    Ok(Account {
        key: key.serialize_pem(),
        thumbprint: URL_SAFE_NO_PAD.encode(digest(&SHA256, public.as_bytes())),
    })
}

/// Reads a chain and its private key. For one that it cannot use, Caddy would refuse all sites.
///
/// # Errors
/// A part is missing or malformed, or the certificate is not for this key and host name.
pub fn check_certificate(host: &str, pem: String) -> Result<Certificate> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?;
    let leaf = chain
        .first()
        .context("expected a certificate in PEM")?
        .clone();
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .ok()
        .context("expected a private key in PEM, without a passphrase")?;
    CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider())
        .context("the private key is not that of the first certificate")?;
    rustls::client::verify_server_name(&(&leaf).try_into()?, &host.try_into()?)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&leaf)?;
    anyhow::ensure!(
        parsed.raw_serial() < &[0x80][..],
        "Caddy refuses a certificate with a negative serial number"
    );
    let life = parsed.validity();
    Ok(Certificate {
        pem,
        begins: life.not_before.timestamp().try_into()?,
        expires: life.not_after.timestamp().try_into()?,
    })
}
