//! A machine's key for WireGuard.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::hmac;
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

use crate::{Error, replace_private_file};

/// A private key on Curve25519.
pub struct NetworkKey([u8; 32]);

impl NetworkKey {
    /// Derives the key from that of the machine's certificate. So a repeated request to join names the
    /// same key, and a new identity has a new one.
    pub fn derive(certificate_key: &str) -> Self {
        let salt = hmac::Key::new(hmac::HMAC_SHA256, b"fleet wireguard key");
        let derived = hmac::sign(&salt, certificate_key.trim().as_bytes());
        NetworkKey(std::array::from_fn(|index| derived.as_ref()[index]))
    }

    /// Reads the key from a file for wg(8), or derives it and writes the file. The file keeps the
    /// tunnels up while the certificate is replaced.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn load_or_derive(path: &Path, certificate_key: &str) -> Result<Self, Error> {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        if let Some(saved) = decode(text.trim()) {
            return Ok(NetworkKey(saved));
        }
        let key = NetworkKey::derive(certificate_key);
        replace_private_file(path, BASE64_STANDARD.encode(key.0).as_bytes())?;
        Ok(key)
    }

    /// The public key, as wg(8) prints it.
    pub fn public(&self) -> String {
        BASE64_STANDARD.encode(x25519(self.0, X25519_BASEPOINT_BYTES))
    }

    /// Whether wg(8) accepts a text as a key.
    pub fn is_valid(text: &str) -> bool {
        decode(text).is_some()
    }
}

fn decode(text: &str) -> Option<[u8; 32]> {
    BASE64_STANDARD.decode(text).ok()?.try_into().ok()
}
