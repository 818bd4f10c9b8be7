//! The cluster's credentials, in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use agent::{CredentialResult, CredentialSource};
use futures_util::future::{BoxFuture, ready};
use model::credentials::UsedCredential;

/// The value of a credential whose reading panics.
pub(crate) const PANICS: &str = "panics";

/// Values by name and version.
#[derive(Debug, Clone, Default)]
pub(crate) struct TestCredentials(Arc<Mutex<BTreeMap<(String, String), String>>>);

impl TestCredentials {
    pub(crate) fn set(&self, name: &str, version: &str, value: &str) {
        let key = (name.to_owned(), version.to_owned());
        self.0.lock().unwrap().insert(key, value.to_owned());
    }

    fn get(&self, credential: &UsedCredential) -> Option<Vec<u8>> {
        let values = self.0.lock().unwrap();
        let is_wanted = |(name, version): &(String, String)| {
            let wanted = credential.version.as_ref();
            *name == credential.name && wanted.is_none_or(|wanted| wanted == version)
        };
        let latest = values.iter().rfind(|(key, _)| is_wanted(key));
        latest.map(|(_, value)| value.clone().into_bytes())
    }
}

impl CredentialSource for TestCredentials {
    fn read<'a>(&'a self, credential: &'a UsedCredential) -> BoxFuture<'a, CredentialResult> {
        let value = self.get(credential);
        assert_ne!(value.as_deref(), Some(PANICS.as_bytes()));
        Box::pin(ready(Ok(value)))
    }
}
