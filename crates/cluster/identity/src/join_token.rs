//! What a machine needs to become a member.

use std::fmt;
use std::str::FromStr;

use hex::FromHex;
use ring::digest::{SHA256, digest};
use ring::hmac;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use crate::{Error, Fingerprint, random};

/// Length of the secret in bytes.
const SECRET_LENGTH: usize = 16;
/// Length of a chosen token in bytes.
const CHOSEN_LENGTH: usize = 32;

/// A join token, printed as `SECRET.FINGERPRINT`. The secret authenticates the machine to the
/// cluster, the fingerprint of the CA authenticates the cluster to the machine.
///
/// A token that is chosen before the cluster exists is only a secret. The CA's certificate then
/// has a seal that takes the place of the fingerprint.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// Random bits as hexadecimal digits.
    pub secret: String,
    /// The fingerprint of the cluster's CA; `None` in a chosen token.
    pub ca: Option<Fingerprint>,
}

impl JoinToken {
    /// Creates a token with a new secret for the cluster with the CA `ca`.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn new(ca: Fingerprint) -> Result<Self, Error> {
        Ok(JoinToken {
            secret: hex::encode(random::<SECRET_LENGTH>()?),
            ca: Some(ca),
        })
    }

    /// Whether this is a token for the cluster with the CA `certificate` (PEM).
    pub fn is_for(&self, certificate: &str) -> bool {
        CertificateDer::from_pem_slice(certificate.as_bytes())
            .is_ok_and(|der| self.is_for_der(&der))
    }

    pub(crate) fn is_for_der(&self, certificate: &[u8]) -> bool {
        if let Some(ca) = self.ca {
            return ca == Fingerprint::of_der(certificate);
        }
        let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
            return false;
        };
        parsed
            .extensions()
            .iter()
            .any(|extension| match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(seal) => {
                    hmac::verify(&self.key(), parsed.public_key().raw, seal.0).is_ok()
                }
                _ => false,
            })
    }

    /// Proves that the creator of a CA knew the secret: an HMAC of the CA's public key, which its
    /// certificate has as the key identifier. It is useless with any other key.
    pub(crate) fn seal(&self, public_key_info: &[u8]) -> Vec<u8> {
        hmac::sign(&self.key(), public_key_info).as_ref().to_vec()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes())
    }

    /// The digest of the secret, which the cluster stores instead of the secret.
    pub fn secret_hash(&self) -> String {
        secret_hash(&self.secret)
    }
}

/// The digest of a join token's secret, as the cluster stores it.
pub fn secret_hash(secret: &str) -> String {
    hex::encode(digest(&SHA256, secret.as_bytes()).as_ref())
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.secret)?;
        self.ca.map_or(Ok(()), |ca| write!(f, ".{ca}"))
    }
}

/// Omits the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("ca", &self.ca)
            .finish_non_exhaustive()
    }
}

impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        if <[u8; CHOSEN_LENGTH]>::from_hex(text).is_ok() {
            return Ok(JoinToken {
                secret: text.to_owned(),
                ca: None,
            });
        }
        let (secret, ca) = text.split_once('.').ok_or(Error::JoinToken)?;
        <[u8; SECRET_LENGTH]>::from_hex(secret).map_err(|_| Error::JoinToken)?;
        Ok(JoinToken {
            secret: secret.to_owned(),
            ca: Some(ca.parse().map_err(|_| Error::JoinToken)?),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyIdMethod, KeyPair, PublicKeyData};

    use super::{JoinToken, secret_hash};
    use crate::{Authority, Fingerprint};

    #[test]
    fn a_token_is_read_as_it_was_printed() {
        let token = JoinToken::new(Fingerprint::of_der(b"ca")).unwrap();
        let text = token.to_string();
        assert_eq!(text.len(), 32 + 1 + 64);
        assert_eq!(text.parse::<JoinToken>().unwrap(), token);
        assert_eq!(token.secret_hash(), secret_hash(&token.secret));
        assert!(!format!("{token:?}").contains(&token.secret));
    }

    #[test]
    fn a_chosen_token_is_only_for_the_key_that_it_has_sealed() {
        let [token, other] = ["a", "b"].map(|digit| digit.repeat(64).parse::<JoinToken>().unwrap());
        let ca = Authority::create_for(Some(&token)).unwrap();
        assert!(token.is_for(ca.certificate()) && !other.is_for(ca.certificate()));
        assert!(!token.is_for(Authority::create().unwrap().certificate()));

        let key = KeyPair::from_pem(ca.key()).unwrap();
        let mut copy = CertificateParams::default();
        copy.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        copy.key_identifier_method =
            KeyIdMethod::PreSpecified(token.seal(&key.subject_public_key_info()));
        assert!(token.is_for(&copy.self_signed(&key).unwrap().pem()));
        assert!(
            !token.is_for(
                &copy
                    .self_signed(&KeyPair::generate().unwrap())
                    .unwrap()
                    .pem()
            )
        );
    }

    #[test]
    fn incomplete_tokens_are_rejected() {
        let text = JoinToken::new(Fingerprint::of_der(b"ca"))
            .unwrap()
            .to_string();
        for invalid in [
            "",
            ".",
            &text[1..],
            &text[..text.len() - 1],
            &text[..32],
            "é.é",
        ] {
            assert!(invalid.parse::<JoinToken>().is_err(), "{invalid}");
        }
    }
}
