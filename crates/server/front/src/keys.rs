//! Creates the key of the account, and checks certificates before Caddy gets them.

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use front_plan::{Account, Certificate};
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::certificate::X509Certificate;

/// Creates an account. The authority learns of it with the first order.
///
/// # Errors
/// The system has no random numbers.
pub fn new_account() -> Result<Account> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    // Compute the thumbprint of RFC 7638. The raw key is a tag byte followed by the two
    // coordinates.
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let [x, y] = [x, y].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate));
    let public = format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#);
    Ok(Account {
        key: key.serialize_pem(),
        thumbprint: URL_SAFE_NO_PAD.encode(digest(&SHA256, public.as_bytes())),
    })
}

/// Reads a chain and its private key, and re-encodes both. Caddy's PEM parser is stricter than
/// others, so it gets only what was checked here.
///
/// # Errors
/// A part is missing or malformed, or the certificate is not for this key and host name.
pub fn check_certificate(host: &str, text: &str) -> Result<Certificate> {
    let (mut chain, key) = read_pem(text)?;
    let signer = rustls::crypto::ring::sign::any_supported_type(&key).ok()
        .context("the private key is damaged, or is not RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")?;
    let has_key = |certificate: &CertificateDer<'static>| {
        CertifiedKey::new(vec![certificate.clone()], signer.clone())
            .keys_match()
            .is_ok()
    };
    let position = chain
        .iter()
        .position(has_key)
        .context("the private key belongs to none of the certificates")?;
    // move the site's certificate to the front; whatever preceded it is a chain from the root down
    chain[..=position].reverse();
    rustls::client::verify_server_name(&(&chain[0]).try_into()?, &host.try_into()?)?;
    let leaf = parse(&chain[0])?;
    ensure!(
        leaf.raw_serial() < &[0x80][..],
        "Caddy refuses a certificate with a negative serial number"
    );
    ensure!(
        leaf.extensions_map().is_ok(),
        "Caddy refuses a certificate with a repeated extension"
    );
    let key_label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let blocks = chain.iter().map(|der| pem_block("CERTIFICATE", der));
    Ok(Certificate {
        pem: blocks
            .chain([pem_block(key_label, key.secret_der())])
            .collect(),
        begins: leaf.validity().not_before.timestamp().try_into()?,
        expires: leaf.validity().not_after.timestamp().try_into()?,
    })
}

/// Returns the distinct certificates and the first key. Line breaks and text between blocks do not matter.
fn read_pem(text: &str) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let (mut chain, mut key) = (Vec::new(), None);
    let text = Vec::from_iter(text.split_whitespace()).concat();
    for (number, block) in text.split("-----BEGIN").enumerate().skip(1) {
        let (label, rest) = block.split_once("-----").unwrap_or((block, ""));
        let damaged =
            || format!("block {number} of the PEM is damaged or incomplete; copy it again");
        let body = rest.split_once("-----END").with_context(damaged)?.0;
        let decoded = || STANDARD.decode(body).ok().with_context(damaged);
        if label == "CERTIFICATE" {
            let certificate = CertificateDer::from(decoded()?);
            parse(&certificate).ok().with_context(damaged)?;
            if !chain.contains(&certificate) {
                chain.push(certificate);
            }
        } else if label.ends_with("PRIVATEKEY")
            && !label.starts_with("ENCRYPTED")
            && !body.starts_with("Proc-Type")
        {
            key.get_or_insert(
                PrivateKeyDer::try_from(decoded()?)
                    .ok()
                    .with_context(damaged)?,
            );
        }
    }
    ensure!(
        !chain.is_empty(),
        "expected a certificate in PEM, which begins with -----BEGIN CERTIFICATE-----"
    );
    Ok((
        chain,
        key.context(
            "expected a private key in PEM, without a passphrase; \"openssl pkey\" converts a key",
        )?,
    ))
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>> {
    let parsed = x509_parser::parse_x509_certificate(der).ok();
    Ok(parsed
        .filter(|(rest, _)| rest.is_empty())
        .context("not an X.509 certificate")?
        .1)
}

fn pem_block(label: &str, der: &[u8]) -> String {
    let lines = Vec::from_iter(der.chunks(48).map(|line| STANDARD.encode(line))).join("\n");
    format!("-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n")
}
