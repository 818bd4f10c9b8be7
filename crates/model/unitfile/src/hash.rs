//! Hashes that identify unit files.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use sha1::{Digest, Sha1};

/// The SHA-1 hash of a unit file in canonical form. Comments and layout do not affect it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hash([u8; 20]);

impl Hash {
    /// Hashes the canonical form of a unit file.
    pub fn of(canonical_text: &str) -> Self {
        Hash(Sha1::digest(canonical_text.as_bytes()).into())
    }

    /// The first seven hexadecimal digits, as fleetctl shows them.
    pub fn short(&self) -> String {
        self.to_string()[..7].to_owned()
    }
}

/// Prints 40 hexadecimal digits.
impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
        for digit in digits {
            f.write_char(char::from_digit(digit.into(), 16).unwrap_or_default())?;
        }
        Ok(())
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not a hash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid unit file hash {0:?}: expected 40 hexadecimal digits")]
pub struct HashError(String);

impl FromStr for Hash {
    type Err = HashError;

    fn from_str(text: &str) -> Result<Self, HashError> {
        let error = || HashError(text.to_owned());
        if text.len() != 40 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(error());
        }
        let mut bytes = [0; 20];
        for (index, byte) in bytes.iter_mut().enumerate() {
            let digits = &text[2 * index..2 * index + 2];
            *byte = u8::from_str_radix(digits, 16).map_err(|_| error())?;
        }
        Ok(Hash(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_hash_parses_to_the_same_hash() {
        let hash = Hash::of("[Service]\nExecStart=/bin/sleep 9999\n");
        assert_eq!(hash.to_string(), "8381dc3ddca22e2ca9eb3cfb56089be98c60c694");
        assert_eq!(hash.short(), "8381dc3");
        assert_eq!(hash.to_string().parse(), Ok(hash));
        assert_eq!(hash.to_string().to_uppercase().parse(), Ok(hash));
    }

    #[test]
    fn invalid_hashes_are_refused() {
        for text in [
            "",
            "8381dc3",
            &"x".repeat(40),
            &"é".repeat(20),
            &"0".repeat(41),
        ] {
            assert_eq!(text.parse::<Hash>(), Err(HashError(text.to_owned())));
        }
    }
}
