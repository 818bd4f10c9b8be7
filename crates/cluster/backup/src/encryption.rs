//! Encrypts and decrypts a backup as a stream.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};

use age::armor::ArmoredReader;
use age::stream::StreamWriter;
use age::{Decryptor, Encryptor};

use crate::recognition::Label;
use crate::{Identity, Recipient};

/// How a file of age begins.
pub(crate) const BINARY: &[u8] = b"age-encryption.org/";
/// How a file of `age --armor` begins.
const ARMORED: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";

/// Where a backup is written to. It is complete only after [`finish`](Self::finish).
pub enum Output<W: Write> {
    /// There are no recipients.
    Plain(W),
    /// Each recipient can decrypt it.
    Encrypted(StreamWriter<W>),
}

impl<W: Write> Output<W> {
    /// Encrypts all that is written, if there are recipients.
    ///
    /// # Errors
    /// The header cannot be written.
    pub fn new(file: W, recipients: &[Recipient]) -> io::Result<Self> {
        if recipients.is_empty() {
            return Ok(Output::Plain(file));
        }
        let keys = recipients
            .iter()
            .map(|recipient| &recipient.0 as &dyn age::Recipient)
            .chain([&Label as &dyn age::Recipient]);
        let encryptor = Encryptor::with_recipients(keys).map_err(io::Error::other)?;
        encryptor.wrap_output(file).map(Output::Encrypted)
    }

    /// Writes the end, and flushes the file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn finish(self) -> io::Result<()> {
        match self {
            Output::Plain(mut file) => file.flush(),
            Output::Encrypted(stream) => stream.finish()?.flush(),
        }
    }

    fn stream(&mut self) -> &mut dyn Write {
        match self {
            Output::Plain(file) => file,
            Output::Encrypted(stream) => stream,
        }
    }
}

impl<W: Write> Write for Output<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream().flush()
    }
}

/// Why a backup cannot be decrypted.
#[derive(Debug, thiserror::Error)]
pub enum DecryptError {
    /// No private key was given.
    #[error("the backup is encrypted; give the file with its private key with --identity FILE")]
    NoIdentity,
    /// The backup is encrypted to other keys. The format does not tell to which.
    #[error("the backup is not encrypted to {0}; use the private key of one of its recipients")]
    OtherRecipients(String),
    /// The backup was encrypted with `age --passphrase`.
    #[error("the backup is encrypted with a passphrase; decrypt it with \"age -d\" first")]
    Passphrase,
    /// The header is damaged.
    #[error("the backup is damaged or incomplete")]
    Damaged(#[source] age::DecryptError),
}

/// The bytes of a backup. Seeking fails if they come from a pipe.
pub(crate) trait Input: Read + Seek + Send {}

impl<T: Read + Seek + Send> Input for T {}

/// Returns the plaintext of a file, which need not be encrypted.
pub(crate) fn plaintext(file: File, identities: &[Identity]) -> anyhow::Result<Box<dyn Input>> {
    let mut file = BufReader::new(file);
    let start = file.fill_buf()?;
    // a pipe may deliver only a part at first
    let begins_with =
        |text: &[u8]| !start.is_empty() && start.iter().zip(text).all(|(a, b)| a == b);
    Ok(if begins_with(BINARY) {
        decrypt(file, identities)?
    } else if begins_with(ARMORED) {
        decrypt(ArmoredReader::new(file), identities)?
    } else {
        Box::new(file)
    })
}

fn decrypt(
    file: impl Input + BufRead + 'static,
    identities: &[Identity],
) -> Result<Box<dyn Input>, DecryptError> {
    let decryptor = Decryptor::new_buffered(file).map_err(DecryptError::Damaged)?;
    if decryptor.is_scrypt() {
        return Err(DecryptError::Passphrase);
    }
    if identities.is_empty() {
        return Err(DecryptError::NoIdentity);
    }
    match decryptor.decrypt(
        identities
            .iter()
            .map(|identity| &identity.0 as &dyn age::Identity),
    ) {
        Ok(stream) => Ok(Box::new(stream)),
        Err(age::DecryptError::NoMatchingKeys) => {
            let tried = Vec::from_iter(
                identities
                    .iter()
                    .map(|identity| identity.0.to_public().to_string()),
            );
            Err(DecryptError::OtherRecipients(tried.join(" or ")))
        }
        Err(error) => Err(DecryptError::Damaged(error)),
    }
}
