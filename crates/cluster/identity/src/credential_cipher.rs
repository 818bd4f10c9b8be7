//! Encryption of the cluster's credentials.

use hex::FromHex;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use crate::{Error, random};

/// Separates this key from others that may be derived from the CA's.
const PURPOSE: &[u8] = b"fleet credentials";
/// The length of a key of AES-256 in bytes.
const KEY_LENGTH: usize = 32;

/// Encrypts credentials with a key that is derived from the private key of the cluster's CA.
///
/// Anyone who can read the record of the CA can decrypt them. Users of the API, and readers of etcd's
/// other records, see only their size.
pub struct CredentialCipher {
    key: LessSafeKey,
    /// The keys of earlier CAs. They only decrypt.
    retired: Vec<LessSafeKey>,
}

impl CredentialCipher {
    /// Derives the key from the CA's private key (PEM). `retired` are results of
    /// [`retire_credential_key`].
    ///
    /// # Errors
    /// If the text has no private key, or a retired key is malformed.
    pub fn new(authority_key: &str, retired: &[String]) -> Result<Self, Error> {
        let retired = retired
            .iter()
            .map(|text| usable_key(&FromHex::from_hex(text).map_err(|_| Error::Credential)?));
        Ok(CredentialCipher {
            key: usable_key(&derive_key(authority_key)?)?,
            retired: retired.collect::<Result<_, _>>()?,
        })
    }

    /// Encrypts a value. `label` names it, and must be the same to decrypt it.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn encrypt(&self, label: &str, value: &[u8]) -> Result<Vec<u8>, Error> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut sealed = value.to_vec();
        let label = Aad::from(label.as_bytes());
        self.key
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
        let mut keys = std::iter::once(&self.key).chain(&self.retired);
        keys.find_map(|key| open(key, label, encrypted))
            .ok_or(Error::Credential)
    }

    /// Encrypts a value of a retired key with the present one. `None` if it has that already.
    ///
    /// # Errors
    /// As [`decrypt`](Self::decrypt) and [`encrypt`](Self::encrypt).
    pub fn encrypt_again(&self, label: &str, encrypted: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        if open(&self.key, label, encrypted).is_some() {
            return Ok(None);
        }
        self.encrypt(label, &self.decrypt(label, encrypted)?)
            .map(Some)
    }
}

fn open(key: &LessSafeKey, label: &str, encrypted: &[u8]) -> Option<Vec<u8>> {
    let (nonce, sealed) = encrypted.split_first_chunk::<NONCE_LEN>()?;
    let mut sealed = sealed.to_vec();
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let opened = key.open_in_place(nonce, Aad::from(label.as_bytes()), &mut sealed);
    let length = opened.ok()?.len();
    sealed.truncate(length);
    Some(sealed)
}

fn derive_key(authority_key: &str) -> Result<[u8; KEY_LENGTH], Error> {
    let authority_key = PrivateKeyDer::from_pem_slice(authority_key.as_bytes())?;
    let secret = Salt::new(HKDF_SHA256, &[]).extract(authority_key.secret_der());
    let mut key = [0; KEY_LENGTH];
    let expanded = secret.expand(&[PURPOSE], &AES_256_GCM);
    let filled = expanded.and_then(|expanded| expanded.fill(&mut key));
    filled.map(|()| key).map_err(|_| Error::Credential)
}

fn usable_key(bytes: &[u8; KEY_LENGTH]) -> Result<LessSafeKey, Error> {
    let key = UnboundKey::new(&AES_256_GCM, bytes).map_err(|_| Error::Credential)?;
    Ok(LessSafeKey::new(key))
}

/// Returns the key for credentials that belongs to the private key (PEM) of a CA, which is replaced.
///
/// # Errors
/// If the text has no private key.
pub fn retire_credential_key(authority_key: &str) -> Result<String, Error> {
    derive_key(authority_key).map(hex::encode)
}

/// What the encryption binds a value to, so that values cannot be exchanged in the records.
pub fn credential_label(name: &str, version: &str) -> String {
    format!("{name}/{version}")
}

/// Returns a new, random version of a credential.
///
/// # Errors
/// If the operating system returns no random bytes.
pub fn new_credential_version() -> Result<String, Error> {
    random::<8>().map(hex::encode)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::KeyPair;

    #[test]
    fn only_the_same_key_and_label_decrypt_a_value() {
        let key = KeyPair::generate().unwrap().key;
        let cipher = CredentialCipher::new(&key, &[]).unwrap();
        let encrypted = cipher.encrypt("password/1", b"secret").unwrap();
        assert!(!encrypted.windows(6).any(|part| part == b"secret"));
        // another machine derives the same key
        let same = CredentialCipher::new(&key, &[]).unwrap();
        assert_eq!(same.decrypt("password/1", &encrypted).unwrap(), b"secret");

        assert!(cipher.decrypt("password/2", &encrypted).is_err());
        assert!(cipher.decrypt("password/1", &encrypted[..20]).is_err());
        assert!(cipher.decrypt("password/1", b"short").is_err());
        let other = CredentialCipher::new(&KeyPair::generate().unwrap().key, &[]).unwrap();
        assert!(other.decrypt("password/1", &encrypted).is_err());
    }
}
