//! Certificates of the cluster's machines and users, and the TLS configuration that uses them.
//!
//! `fleetctl cluster init` creates the cluster's CA, an [`Authority`]. It signs a certificate for
//! each machine and each user. Those of machines never expire: a machine that was off for years, or
//! that boots with its clock in 1970, is still a member. A certificate is accepted only while a
//! record of the cluster lists its [`Fingerprint`]; removing the record revokes it. The code that
//! accepts connections must check this with [`CertificateOwner`], because TLS verifies only the
//! CA's signature.
//!
//! A certificate names its machine by ID, not by address, so that addresses may change. Clients
//! connect to [`MEMBER_NAME`] if any member will do, and to [`machine_name`] if they need a
//! specific machine.
//!
//! | file | content |
//! |---|---|
//! | `authority`, `key_pair` | the CA; keys and requests for certificates |
//! | `lineage`, `next_identity` | which CA has replaced which; a machine's files meanwhile |
//! | `subject`, `fingerprint` | to whom a certificate belongs, and what identifies it |
//! | `join_token` | what a machine needs to become a member |
//! | `machine_identity`, `user_file`, `private_file` | the files of a machine and of a user |
//! | `directory`, `damage` | the names of a machine's files; their check and repair |
//! | `network_key` | a machine's key for WireGuard |
//! | `signature` | signatures with the key of a certificate |
//! | `credential_cipher` | encryption of the credentials that units read |
//! | `tls` | configurations for servers and clients |

mod authority;
mod credential_cipher;
mod damage;
mod directory;
mod error;
mod fingerprint;
mod join_token;
mod key_pair;
mod lineage;
mod machine_identity;
mod network_key;
mod next_identity;
mod private_file;
mod signature;
mod subject;
pub mod tls;
mod user_file;

use ring::rand::{SecureRandom, SystemRandom};

pub use authority::Authority;
pub use credential_cipher::{
    CredentialCipher, credential_label, new_credential_version, retire_credential_key,
};
pub use error::Error;
pub use fingerprint::Fingerprint;
pub use join_token::{JoinToken, secret_hash};
pub use key_pair::KeyPair;
pub use lineage::Lineage;
pub use machine_identity::MachineIdentity;
pub use network_key::NetworkKey;
pub use next_identity::NextIdentity;
pub use private_file::replace_private_file;
pub use signature::{SIGNATURE_LENGTH, Signer, is_signed_by};
pub use subject::{CertificateOwner, MEMBER_NAME, Subject, check_user_name, machine_name};
pub use user_file::UserFile;

/// Returns random bytes for secrets.
fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map(|()| bytes).map_err(|_| Error::Random)
}
