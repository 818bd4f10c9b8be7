//! Where an agent gets the cluster's credentials.

use std::error::Error;
use std::fmt::Debug;

use futures_util::future::BoxFuture;
use model::credentials::UsedCredential;

/// The result of [`CredentialSource::read`].
pub type CredentialResult = Result<Option<Vec<u8>>, Box<dyn Error + Send + Sync>>;

/// The result of [`CredentialSource::restore`].
pub type RestoreResult = Result<(), Box<dyn Error + Send + Sync>>;

/// Where an agent gets the cluster's credentials.
pub trait CredentialSource: Debug + Send + Sync {
    /// Returns the value of a credential. `None` if it does not exist.
    fn read<'a>(&'a self, credential: &'a UsedCredential) -> BoxFuture<'a, CredentialResult>;

    /// Stores a value that a unit has, if the cluster has lost it. The default suits a source that loses
    /// none.
    fn restore<'a>(
        &'a self,
        _: &'a UsedCredential,
        _value: &'a [u8],
    ) -> BoxFuture<'a, RestoreResult> {
        Box::pin(async { Ok(()) })
    }
}
