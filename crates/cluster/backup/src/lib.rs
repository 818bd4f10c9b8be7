//! The file of a backup: its entries, and its encryption with [age](https://age-encryption.org/v1).
//!
//! | module | content |
//! |---|---|
//! | `entries` | the records and the files of units in one file |
//! | `encryption` | encrypts and decrypts that file as a stream, so that no plaintext reaches a disk |
//! | `keys` | public and private keys, as `age-keygen` prints them |
//! | `recognition` | tells a backup from other files, without a key |

mod encryption;
mod entries;
mod keys;
mod recognition;

pub use encryption::{DecryptError, Output};
pub use entries::{Backup, Writer};
pub use keys::{Identity, KeyError, Recipient, contains_public_key, parse_key_file, printable};
pub use recognition::is_backup;
