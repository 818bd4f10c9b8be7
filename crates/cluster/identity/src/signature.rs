//! Signatures with the key of a certificate, for messages outside of TLS.

use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, UnparsedPublicKey,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::Error;

/// The length of a signature in bytes.
pub const SIGNATURE_LENGTH: usize = 64;

/// Signs messages with a private key.
pub struct Signer {
    key: EcdsaKeyPair,
    random: SystemRandom,
}

impl Signer {
    /// Uses a key (PEM) of [`KeyPair`](crate::KeyPair).
    ///
    /// # Errors
    /// If the key is malformed, or of another kind.
    pub fn new(key: &str) -> Result<Self, Error> {
        let der = PrivatePkcs8KeyDer::from_pem_slice(key.as_bytes())?;
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::from_pkcs8(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
            der.secret_pkcs8_der(),
            &random,
        )
        .map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(Signer { key, random })
    }

    /// Signs a message. TLS signs with the same key: another party must not choose the first 64 bytes of
    /// a message.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn sign(&self, message: &[u8]) -> Result<[u8; SIGNATURE_LENGTH], Error> {
        let signature = self
            .key
            .sign(&self.random, message)
            .map_err(|_| Error::Random)?;
        signature.as_ref().try_into().map_err(|_| Error::Random)
    }
}

/// Whether the key of a certificate (PEM) has signed a message.
pub fn is_signed_by(certificate: &str, message: &[u8], signature: &[u8]) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(certificate.as_bytes()) else {
        return false;
    };
    let Ok((_, certificate)) = X509Certificate::from_der(&der) else {
        return false;
    };
    let key = &certificate.public_key().subject_public_key.data;
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key)
        .verify(message, signature)
        .is_ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{Authority, KeyPair, Subject};

    #[test]
    fn a_signature_belongs_to_one_key_and_one_message() {
        let authority = Authority::create().unwrap();
        let identity = || {
            let key_pair = KeyPair::generate().unwrap();
            let subject = Subject::User("alice".to_owned());
            let certificate = authority.sign(&key_pair.certificate_request, &subject);
            (certificate.unwrap(), Signer::new(&key_pair.key).unwrap())
        };
        let ((certificate, signer), (other_certificate, _)) = (identity(), identity());
        let signature = signer.sign(b"message").unwrap();
        assert!(is_signed_by(&certificate, b"message", &signature));
        assert!(!is_signed_by(&certificate, b"another", &signature));
        assert!(!is_signed_by(&certificate, b"message", &signature[1..]));
        assert!(!is_signed_by(&other_certificate, b"message", &signature));
        assert!(!is_signed_by("", b"message", &signature));
    }
}
