//! Replaces the ACME account and the keys of the ordered certificates when the cluster's CA has
//! been replaced, because they may have leaked with it.
//!
//! Each step can be repeated, so the next leader continues where the previous one has stopped.
//!
//! The record passes through three states. `AwaitsAuthority` waits for the cluster's new CA, so
//! that the leaked one gives no access to the new keys. `Retires` replaces the account and requests
//! new certificates. `Closes` deactivates the old account at the ACME server.

use std::io;
use std::time::Duration;

use front_plan::{Account, Front, Key, KeyReplacement, Orders};
use members::{ClusterHandle, Vault};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::acme;
use crate::{View, new_account, next};

/// How long the authority may take to close an account.
const CLOSING_LIMIT: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_secs(60);

pub(crate) async fn run(vault: &Vault, cluster: &ClusterHandle, mut view: watch::Receiver<View>) {
    let mut lists = cluster.access_list.subscribe();
    loop {
        tokio::select! {
            _ = next(&mut view) => {}
            Ok(()) = lists.changed() => {}
        }
        let View { front, leads } = view.borrow().clone();
        let generation = lists.borrow().ca_generation();
        if leads && let Err(error) = Box::pin(advance(vault, &front, generation)).await {
            tracing::warn!(%error, "cannot replace the keys of the front: retrying");
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Takes the next step: waits for the cluster's new CA, creates a new account, waits until the
/// fronts are up to date, requests new certificates, and closes the old account.
async fn advance(vault: &Vault, front: &Front, ca_generation: u32) -> io::Result<()> {
    let records = &front.records;
    let Some((replacement, account)) = records
        .key_replacement
        .as_ref()
        .zip(records.account.as_ref())
    else {
        return Ok(());
    };
    // Read the stored state with an update that changes nothing. `front` may lack the previous
    // step, and repeating that would order certificates twice.
    let name = Key::KeyReplacement.name();
    let is_current = |stored: &mut Option<KeyReplacement>| stored.as_ref() == Some(replacement);
    if !vault.update(&name, is_current).await? {
        return Ok(());
    }
    let next = match replacement {
        KeyReplacement::AwaitsAuthority(leaked) if ca_generation <= *leaked => return Ok(()),
        KeyReplacement::AwaitsAuthority(_) => Some(KeyReplacement::Retires(account.clone())),
        KeyReplacement::Retires(old) if old == account => return replace_account(vault, old).await,
        KeyReplacement::Retires(_) if !front.is_up_to_date() => return Ok(()),
        KeyReplacement::Retires(old) => {
            request_orders(vault, front).await?;
            // without an order, the ACME server has never seen the account, so there is none to
            // close
            (!records.orders.is_empty()).then(|| KeyReplacement::Closes(old.clone()))
        }
        KeyReplacement::Closes(old) => {
            let closed = timeout(CLOSING_LIMIT, Box::pin(acme::close(front, old))).await?;
            closed.map_err(|error| {
                io::Error::other(format!("closing the previous account: {error:#}"))
            })?;
            tracing::info!("the previous account at the certificate authority is closed");
            None
        }
    };
    let advance = |stored: &mut Option<KeyReplacement>| {
        // the CA may have been replaced once more meanwhile
        if is_current(stored) {
            stored.clone_from(&next);
        }
    };
    vault.update(&name, advance).await
}

/// Creates a new account, unless `old` is already replaced.
pub(super) async fn replace_account(vault: &Vault, old: &Account) -> io::Result<()> {
    let new = new_account().map_err(io::Error::other)?;
    let replace = |stored: &mut Option<Account>| {
        if stored.as_ref() == Some(old) {
            *stored = Some(new.clone());
        }
    };
    vault.update(&Key::Account.name(), replace).await
}

/// Requests a new certificate for each host name that has orders. Each order creates a new key.
async fn request_orders(vault: &Vault, front: &Front) -> io::Result<()> {
    for host in front.records.orders.keys() {
        let request = |stored: &mut Option<Orders>| {
            stored.iter_mut().for_each(|orders| orders.requested = true);
        };
        vault.update(&Key::Orders(host).name(), request).await?;
    }
    Ok(())
}
