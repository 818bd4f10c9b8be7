//! Flotilla's own secrets, such as the certificates of the front.
//!
//! They are encrypted and backed up as credentials are, but no unit and no request can name them.

use std::collections::BTreeSet;
use std::io;

use futures_util::future::select_all;
use identity::{CredentialCipher, credential_label};
use records::{IdentityRecords, VaultEntry};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

/// Values in JSON, by name. Each method fails if the records do not answer, or cannot be decrypted.
#[derive(Debug, Clone)]
pub struct Vault(pub IdentityRecords);

/// Updates a view, the caller's collection of decrypted values. The arguments are the view, the
/// name of a value, and its bytes; `None` removes the value.
pub type Enter<T> = fn(&mut T, &str, Option<&[u8]>);

impl Vault {
    /// Returns a view of the values whose names begin with `prefix`.
    pub async fn read<T: Default>(&self, prefix: &str, enter: Enter<T>) -> io::Result<T> {
        let mut view = T::default();
        for entry in self.entries(prefix).await? {
            enter(&mut view, &entry.name, entry.value.as_deref());
        }
        Ok(view)
    }

    /// Keeps a view of the values below several prefixes up to date. The view is first published
    /// when all prefixes have been read.
    pub async fn follow<T: Default>(
        &self,
        prefixes: &[&str],
        enter: Enter<T>,
        view: &watch::Sender<T>,
    ) -> io::Result<()> {
        let mut watches = Vec::from_iter(prefixes.iter().map(|prefix| self.0.watch_vault(prefix)));
        let (mut initial, mut names) = (T::default(), BTreeSet::new());
        for watch in &mut watches {
            let (entries, _) = watch.next().await;
            for entry in self.decrypt(entries).await? {
                enter(&mut initial, &entry.name, entry.value.as_deref());
                names.insert(entry.name);
            }
        }
        view.send_replace(initial);
        loop {
            let updates = Vec::from_iter(watches.iter_mut().map(|watch| Box::pin(watch.next())));
            let ((entries, is_full_listing), index, _) = select_all(updates).await;
            let entries = self.decrypt(entries).await?;
            view.send_modify(|view| {
                if is_full_listing {
                    // the watch has listed its prefix again, so drop all earlier values below it
                    let replaced = names
                        .iter()
                        .filter(|name| name.starts_with(prefixes[index]));
                    replaced.for_each(|name| enter(view, name, None));
                }
                for entry in entries {
                    enter(view, &entry.name, entry.value.as_deref());
                    match entry.value {
                        Some(_) => names.insert(entry.name),
                        None => names.remove(&entry.name),
                    };
                }
            });
        }
    }

    /// Creates, changes or deletes a value. `change` runs again if another machine has written meanwhile.
    pub async fn update<T, R>(
        &self,
        name: &str,
        change: impl Fn(&mut Option<T>) -> R,
    ) -> io::Result<R>
    where
        T: Serialize + DeserializeOwned,
    {
        loop {
            let stored = self
                .entries(name)
                .await?
                .into_iter()
                .find(|entry| entry.name == name);
            let (revision, before) =
                stored.map_or((0, None), |entry| (entry.revision, entry.value));
            let mut value = before.as_deref().map(serde_json::from_slice).transpose()?;
            let result = change(&mut value);
            let after = value.as_ref().map(serde_json::to_vec).transpose()?;
            if after == before {
                return Ok(result);
            }
            let is_written = self.write(name, revision, after).await?;
            if is_written {
                return Ok(result);
            }
        }
    }

    /// Encrypts all values with the present key. One that is written meanwhile has it already.
    pub(crate) async fn encrypt_again(&self) -> io::Result<()> {
        let cipher = self.cipher().await?;
        for entry in self.0.vault_entries("").await.map_err(io::Error::other)? {
            // skip a value that cannot be decrypted: reading it reports the error
            if let Some(stored) = &entry.value
                && let Ok(value @ Some(_)) = cipher.encrypt_again(&label(&entry.name), stored)
            {
                self.0
                    .put_vault_entry(VaultEntry { value, ..entry })
                    .await
                    .map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    /// Encrypts and stores a value; `None` deletes it. Returns false if the entry has changed since
    /// `revision`, which is 0 for an entry that did not exist.
    async fn write(&self, name: &str, revision: i64, plain: Option<Vec<u8>>) -> io::Result<bool> {
        let cipher = self.cipher().await?;
        let value = plain
            .map(|bytes| cipher.encrypt(&label(name), &bytes))
            .transpose()
            .map_err(io::Error::other)?;
        let entry = VaultEntry {
            name: name.to_owned(),
            revision,
            value,
        };
        self.0
            .put_vault_entry(entry)
            .await
            .map_err(io::Error::other)
    }

    async fn entries(&self, prefix: &str) -> io::Result<Vec<VaultEntry>> {
        self.decrypt(
            self.0
                .vault_entries(prefix)
                .await
                .map_err(io::Error::other)?,
        )
        .await
    }

    async fn decrypt(&self, mut entries: Vec<VaultEntry>) -> io::Result<Vec<VaultEntry>> {
        if entries.is_empty() {
            return Ok(entries);
        }
        let cipher = self.cipher().await?;
        for VaultEntry { name, value, .. } in &mut entries {
            if let Some(value) = value {
                *value = cipher
                    .decrypt(&label(name), value)
                    .map_err(io::Error::other)?;
            }
        }
        Ok(entries)
    }

    async fn cipher(&self) -> io::Result<CredentialCipher> {
        let authority = self.0.authority().await.map_err(io::Error::other)?;
        let authority =
            authority.ok_or_else(|| io::Error::other("the cluster's store has no CA yet"))?;
        CredentialCipher::new(&authority.key, &authority.retired_credential_keys)
            .map_err(io::Error::other)
    }
}

/// The label that the encryption binds a value to. It differs from the labels of all credentials,
/// because their names have no colon.
fn label(name: &str) -> String {
    credential_label("fleet:vault", name)
}
