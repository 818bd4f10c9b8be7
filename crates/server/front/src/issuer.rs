//! Orders and renews the certificates while this machine leads. Each host name has a task of its own.
//!
//! The *authority* is the ACME server. The attempts and the certificate of each host name are in
//! the *vault*, the encrypted part of the records.

mod acme;
mod key_replacement;

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use front_plan::{Front, Key, Orders, Task};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use members::Vault;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::{INTERVAL, View, next};

pub(crate) use key_replacement::run as replace_keys;

/// The time between two tasks of one host name, in which the view gets the outcome of the first.
const PAUSE: Duration = Duration::from_secs(1);

/// Starts the tasks that are due. Each task writes a record, and that change begins the next task.
pub(crate) async fn run(vault: &Vault, mut view: watch::Receiver<View>) {
    let (mut tasks, mut busy) = (FuturesUnordered::new(), BTreeSet::<String>::new());
    loop {
        let View { front, leads } = tokio::select! {
            latest = next(&mut view) => latest,
            Some(host) = tasks.next() => {
                busy.remove::<String>(&host);
                view.mark_changed();
                continue;
            }
        };
        if leads
            && front.answers_challenges()
            && let Some((host, task)) = front.next_task(&busy, now())
        {
            let (front, host) = (front.clone(), host.to_owned());
            busy.insert(host.clone());
            tasks.push(async move {
                if let Err(error) = Box::pin(carry_out(task, &host, &front, vault)).await {
                    tracing::warn!(host, %error, "cannot record the order of a certificate");
                    sleep(INTERVAL).await;
                }
                sleep(PAUSE).await;
                host
            });
        }
    }
}

async fn carry_out(task: Task, host: &str, front: &Front, vault: &Vault) -> io::Result<()> {
    match task {
        Task::Order => order(host, front, vault).await,
        Task::AskForAdvice => ask_for_advice(host, front, vault).await,
        Task::Forget => {
            vault
                .update(&Key::Orders(host).name(), |orders| *orders = None::<Orders>)
                .await
        }
    }
}

/// Orders a certificate if that is still due. The attempt is recorded first, as a failure, so that
/// it counts towards the limits even if this leader dies before it records the outcome.
async fn order(host: &str, front: &Front, vault: &Vault) -> io::Result<()> {
    let name = Key::Orders(host).name();
    let begin = |stored: &mut Option<Orders>| {
        let orders = stored.get_or_insert_default();
        orders
            .begin(&front.settings.authority, now())
            .then(|| orders.clone())
    };
    let Some(orders) = vault.update(&name, begin).await? else {
        return Ok(());
    };
    let outcome = Box::pin(acme::order(front, host, orders.replaced())).await;
    // restored records may have an account that was closed after a leak
    if let (Err(error), Some(account)) = (&outcome, &front.records.account)
        && error.is::<acme::ClosedAccount>()
    {
        key_replacement::replace_account(vault, account).await?;
    }
    let outcome = outcome.map_err(|error| acme::failure(&error));
    match &outcome {
        Ok(_) => tracing::info!(host, "certificate issued"),
        Err(failure) => tracing::warn!(
            host,
            complaint = failure.complaint,
            "no certificate was issued"
        ),
    }
    // retry until the store has the certificate, because the authority issues only a few for each
    // name
    let end =
        |orders: &mut Option<Orders>| orders.get_or_insert_default().end(outcome.clone(), now());
    while vault.update(&name, end).await.is_err() {
        sleep(INTERVAL).await;
    }
    Ok(())
}

/// Asks the authority when to renew the certificate (RFC 9773). After an error, an empty window
/// keeps the previous advice and only postpones the next question.
async fn ask_for_advice(host: &str, front: &Front, vault: &Vault) -> io::Result<()> {
    let orders = front.records.orders.get(host);
    let Some(certificate) = orders.and_then(|orders| orders.certificate.as_ref()) else {
        return Ok(());
    };
    let advice = acme::advice(front, certificate)
        .await
        .unwrap_or_else(|error| {
            tracing::debug!(host, %error, "no renewal information");
            front_plan::Advice {
                window: 0..0,
                pause: acme::requested_pause(&error).map(|pause| pause.as_secs()),
            }
        });
    let note = |orders: &mut Option<Orders>| {
        orders
            .get_or_insert_default()
            .advise(certificate, &advice, now())
    };
    vault.update(&Key::Orders(host).name(), note).await
}

fn now() -> u64 {
    os::time::unix_time().as_secs()
}
