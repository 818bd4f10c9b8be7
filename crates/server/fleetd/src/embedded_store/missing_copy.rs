//! Tells clients what to do while this machine has no store that it can open, and no member admits it.

use std::io;
use std::path::Path;
use std::time::Duration;

use api::Listener;
use axum::http::StatusCode;
use tokio::time::{sleep, timeout};

use super::previous_records;
use crate::signals::Signals;
use crate::{notify, refusal};

/// The time for which requests wait instead. A member usually admits this machine within a second.
const PATIENCE: Duration = Duration::from_secs(10);

/// For how long a fleetd that cannot start answers requests.
const ANSWER_TIME: Duration = Duration::from_millis(300);

/// Refuses requests with an explanation if the store in `dir` is still missing after [`PATIENCE`], until
/// a signal stops fleetd. The caller drops the future when the store has started.
///
/// A signal has no effect here while a store is likely to start: only the daemon can hand units over.
///
/// # Errors
/// A socket cannot be used.
pub(crate) async fn explain(
    dir: &Path,
    listeners: &[Listener],
    signals: &mut Signals,
) -> io::Result<()> {
    sleep(PATIENCE).await;
    if dir.exists() {
        return std::future::pending().await;
    }
    let last_resort = match previous_records(dir) {
        Some(previous) => format!(
            "return to this machine's previous records with \"mv -T {} {} && systemctl restart fleet\", and \
             then run \"fleetctl cluster recover\" or \"fleetctl cluster restore\"",
            previous.display(),
            dir.display()
        ),
        None => "restore a backup on a new machine".to_owned(),
    };
    let message = format!(
        "this machine has no copy of the cluster's store, and no member has given it one; \"journalctl -u fleet\" \
         says why. If all other members are lost for good, {last_resort}"
    );
    notify::status("Waiting for a member that has the cluster's store");
    tokio::select! {
        failed = refusal::serve(listeners, status_of, message) => match failed? {},
        () = signals.stop() => Ok(()),
    }
}

/// Answers the waiting requests with the reason why the store does not start. Their clients would
/// otherwise wait through one restart of fleetd after the other.
pub(crate) async fn explain_failure(error: &anyhow::Error, listeners: &[Listener]) {
    let message = format!("fleetd cannot start: {error:#}");
    let _ = timeout(ANSWER_TIME, refusal::serve(listeners, status_of, message)).await;
}

/// Returns the status with which a request is refused. After a 503, clients retry, and fleetctl
/// then points to `cluster status`. That command gets a 409, because fleetctl does not print the
/// message of a 503.
fn status_of(path: &str) -> StatusCode {
    if path.starts_with("/fleet/v2/cluster") {
        StatusCode::CONFLICT
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}
