//! Encryption of the cluster's credentials.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use crate::{Error, hex, random};

/// Separates this key from others that may be derived from the CA's.
const PURPOSE: &[u8] = b"fleet credentials";

/// Encrypts credentials with a key that is derived from the private key of the cluster's CA.
///
/// Anyone who can read the record of the CA can decrypt them. Users of the API, and readers of etcd's
/// other records, see only their size.
pub struct CredentialCipher(LessSafeKey);

impl CredentialCipher {
    /// Derives the key from the CA's private key (PEM).
    ///
    /// # Errors
    /// If the text has no private key.
    pub fn new(authority_key: &str) -> Result<Self, Error> {
        let authority_key = PrivateKeyDer::from_pem_slice(authority_key.as_bytes())?;
        let secret = Salt::new(HKDF_SHA256, &[]).extract(authority_key.secret_der());
        let key = secret
            .expand(&[PURPOSE], &AES_256_GCM)
            .map_err(|_| Error::Random)?;
        Ok(CredentialCipher(LessSafeKey::new(UnboundKey::from(key))))
    }

    /// Encrypts a value. `label` names it, and must be the same to decrypt it.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn encrypt(&self, label: &str, value: &[u8]) -> Result<Vec<u8>, Error> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut sealed = value.to_vec();
        let label = Aad::from(label.as_bytes());
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), label, &mut sealed)
            .map_err(|_| Error::Random)?;
        sealed.splice(..0, nonce);
        Ok(sealed)
    }

    /// Decrypts a value.
    ///
    /// # Errors
    /// If it was changed, or encrypted with another key or label.
    pub fn decrypt(&self, label: &str, encrypted: &[u8]) -> Result<Vec<u8>, Error> {
        let (nonce, sealed) = encrypted
            .split_first_chunk::<NONCE_LEN>()
            .ok_or(Error::Credential)?;
        let mut sealed = sealed.to_vec();
        let label = Aad::from(label.as_bytes());
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self
            .0
            .open_in_place(nonce, label, &mut sealed)
            .map_err(|_| Error::Credential)?
            .len();
        sealed.truncate(length);
        Ok(sealed)
    }
}

/// Returns a new, random version of a credential.
///
/// # Errors
/// If the operating system returns no random bytes.
pub fn new_credential_version() -> Result<String, Error> {
    random::<8>().map(|bytes| hex::encode(&bytes))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::KeyPair;

    #[test]
    fn only_the_same_key_and_label_decrypt_a_value() {
        let key = KeyPair::generate().unwrap().key;
        let cipher = CredentialCipher::new(&key).unwrap();
        let encrypted = cipher.encrypt("password/1", b"secret").unwrap();
        assert!(!encrypted.windows(6).any(|part| part == b"secret"));
        // another machine derives the same key
        let same = CredentialCipher::new(&key).unwrap();
        assert_eq!(same.decrypt("password/1", &encrypted).unwrap(), b"secret");

        assert!(cipher.decrypt("password/2", &encrypted).is_err());
        assert!(cipher.decrypt("password/1", &encrypted[..20]).is_err());
        assert!(cipher.decrypt("password/1", b"short").is_err());
        let other = CredentialCipher::new(&KeyPair::generate().unwrap().key).unwrap();
        assert!(other.decrypt("password/1", &encrypted).is_err());
    }
}
