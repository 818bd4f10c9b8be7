//! Keys and requests for certificates.

use std::io::ErrorKind;
use std::path::Path;

use rcgen::CertificateParams;

use crate::{Error, replace_private_file};

/// The first line of a certificate signing request.
const REQUEST_HEADER: &str = "-----BEGIN CERTIFICATE REQUEST-----";

/// A private key, and the request for a certificate of its public key.
pub struct KeyPair {
    /// The private key, PEM.
    pub key: String,
    /// The certificate signing request, PEM. It contains no name: the CA decides on it.
    pub certificate_request: String,
}

impl KeyPair {
    /// Generates an ECDSA key on the curve P-256.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn generate() -> Result<Self, Error> {
        let key = rcgen::KeyPair::generate()?;
        let request = CertificateParams::default().serialize_request(&key)?;
        Ok(KeyPair {
            key: key.serialize_pem(),
            certificate_request: request.pem()?,
        })
    }

    /// Reads the key and the request from a file, or generates them and writes the file. A machine
    /// that repeats its request to join must send the same one.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn load_or_generate(path: &Path) -> Result<Self, Error> {
        let saved = match std::fs::read_to_string(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.map_err(Error::read(path))?,
        };
        if let Some(position) = saved.find(REQUEST_HEADER) {
            let (key, certificate_request) = saved.split_at(position);
            return Ok(KeyPair {
                key: key.to_owned(),
                certificate_request: certificate_request.to_owned(),
            });
        }
        let generated = KeyPair::generate()?;
        let text = format!("{}{}", generated.key, generated.certificate_request);
        replace_private_file(path, text.as_bytes())?;
        Ok(generated)
    }
}
