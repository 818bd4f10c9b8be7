//! The keys of age. No error contains a text that was refused: it may be a private key.

use std::str::FromStr;

use age::x25519;
use bech32::FromBase32;

const PUBLIC_PREFIX: &str = "age1";
const PRIVATE_PREFIX: &str = "AGE-SECRET-KEY-";

/// A public key, to which backups are encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipient(pub(crate) x25519::Recipient);

/// A private key, which decrypts backups.
pub struct Identity(pub(crate) x25519::Identity);

/// Why a text is not the expected key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// A private key stands in place of a public one.
    #[error("this is a private key; \"age-keygen -y FILE\" prints its public key")]
    Private,
    /// A public key stands in place of a private one.
    #[error("this is a public key; use the file that \"age-keygen\" wrote")]
    Public,
    /// The checksum or the length is wrong.
    #[error("the key is mistyped or incomplete; copy it again")]
    Mistyped,
    /// A key of SSH or of a plugin, or no key at all.
    #[error(
        "expected a public key from \"age-keygen\" (age1 and 58 characters); keys of SSH and of plugins are not supported"
    )]
    NoRecipient,
    /// A key of SSH or of a plugin, an encrypted key, or no key at all.
    #[error(
        "expected a private key from \"age-keygen\" (AGE-SECRET-KEY-1...); with other keys, decrypt the backup with \"age -d\" first"
    )]
    NoIdentity,
}

impl FromStr for Recipient {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        if contains_private_key(text) {
            return Err(KeyError::Private);
        }
        // other kinds of keys have a longer prefix, such as age1yubikey1
        match bech32::decode(text) {
            Ok((prefix, data, _)) if prefix == "age" && is_usable(&data) => {
                text.parse().map(Recipient).map_err(|_| KeyError::Mistyped)
            }
            Err(_) if text.starts_with(PUBLIC_PREFIX) => Err(KeyError::Mistyped),
            _ => Err(KeyError::NoRecipient),
        }
    }
}

/// Whether a private key can belong to this public key. The crate `age` panics on points of low order,
/// such as a placeholder of zeros.
fn is_usable(data: &[bech32::u5]) -> bool {
    let point = Vec::<u8>::from_base32(data).ok();
    let point = point.and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
    point.is_some_and(|point| x25519_dalek::x25519([1; 32], point) != [0; 32])
}

impl FromStr for Identity {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        text.parse().map(Identity).map_err(|_| {
            if text.starts_with(PUBLIC_PREFIX) {
                KeyError::Public
            } else if text.starts_with(&format!("{PRIVATE_PREFIX}1")) {
                KeyError::Mistyped
            } else {
                KeyError::NoIdentity
            }
        })
    }
}

/// Parses a file with one key on each line. Empty lines and those that begin with `#` are ignored.
///
/// # Errors
/// A line is not a key, or the file has none.
pub fn parse_key_file<Key: FromStr<Err = KeyError>>(text: &str) -> Result<Vec<Key>, String> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let keys = lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(|(number, line)| line.parse().map_err(|it| format!("line {number}: {it}")))
        .collect::<Result<Vec<Key>, _>>()?;
    if keys.is_empty() {
        return Err("the file has no key; \"age-keygen\" makes one".to_owned());
    }
    Ok(keys)
}

/// A text for messages: it ends where a private key begins.
pub fn printable(text: &str) -> String {
    match text.to_ascii_uppercase().find(PRIVATE_PREFIX) {
        Some(start) => format!("{}...", &text[..start + PRIVATE_PREFIX.len()]),
        None => text.to_owned(),
    }
}

fn contains_private_key(text: &str) -> bool {
    text.to_ascii_uppercase().contains(PRIVATE_PREFIX)
}

/// Whether a text contains a public key, even a mistyped one.
pub fn contains_public_key(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric());
    words.any(|word| word.starts_with(PUBLIC_PREFIX) && word.len() > 40)
}
