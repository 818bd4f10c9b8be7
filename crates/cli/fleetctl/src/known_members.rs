//! The present members of the clusters that this user has reached with a user file.
//!
//! A user file has the members of the day on which it was written. It may be read-only or shared, and it
//! has a private key, so only `replace-ca` changes it. The members that a cluster has now are in a file of
//! their own, one address per line, which may be deleted at any time.
//!
//! The CA alone does not identify a cluster: one that was restored from a backup of another has the
//! same CA. So the name of the file also depends on the members in the user file.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use api_types::v2::ClusterStatus;
use client::Client;
use identity::{Fingerprint, UserFile, replace_private_file, secret_hash};
use tokio::time::timeout;

use crate::args::tilde;

/// The directory with a file for each cluster.
const DIRECTORY: &str = "~/.local/state/fleetctl/members";

/// Maximum number of members that are kept.
const MAX_MEMBERS: usize = 16;

/// Maximum time to ask for the members after a command.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The client of the command that runs, and where to keep the members of its cluster.
static CURRENT: Mutex<Option<(Client, KnownMembers)>> = Mutex::new(None);

/// The file of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct KnownMembers(PathBuf);

impl KnownMembers {
    /// The file of the cluster that a user file belongs to. `None` if the user file has no valid
    /// certificate.
    pub(crate) fn of(file: &UserFile) -> Option<Self> {
        let ca = Fingerprint::of_pem(&file.ca).ok()?;
        let name = format!("{ca}.{}", secret_hash(&file.members.join(",")));
        Some(KnownMembers(tilde::expand(DIRECTORY).join(name)))
    }

    /// The addresses to try, as `host:port`, with those that are `written` in the user file.
    ///
    /// A stored file from before 1.7.0 is named after the CA alone. Its addresses may be those of
    /// another cluster, so they come last, and count only until this file exists.
    pub(crate) fn with(&self, written: &[String]) -> Vec<String> {
        match read(&self.0) {
            known if known.is_empty() => [written, &read(&self.0.with_extension(""))].concat(),
            known => [&known, written].concat(),
        }
    }

    fn save(&self, members: &[String]) -> anyhow::Result<()> {
        if members.is_empty() || members == read(&self.0) {
            return Ok(());
        }
        if let Some(directory) = self.0.parent() {
            std::fs::create_dir_all(directory)?;
        }
        let text: String = members.iter().map(|member| format!("{member}\n")).collect();
        Ok(replace_private_file(&self.0, text.as_bytes())?)
    }
}

fn read(path: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Makes [`update`] ask the server of this client.
pub(crate) fn update_later(client: &Client, members: KnownMembers) {
    if let Ok(mut current) = CURRENT.lock() {
        *current = Some((client.clone(), members));
    }
}

/// Asks for the present members after a successful command, and keeps them. The command does not depend
/// on it, so that a failure is only logged.
pub(crate) async fn update() {
    let current = CURRENT.lock().ok().and_then(|mut current| current.take());
    let Some((client, members)) = current else {
        return;
    };
    let Ok(Ok(status)) = timeout(TIMEOUT, client.cluster_status()).await else {
        tracing::debug!("the cluster does not tell its members");
        return;
    };
    if let Err(error) = members.save(&addresses(status)) {
        tracing::debug!("cannot keep the members of the cluster: {error:#}");
    }
}

/// The addresses of the members, those that are online first.
fn addresses(status: ClusterStatus) -> Vec<String> {
    let mut members = status.members;
    members.retain(|member| !member.address.is_empty());
    members.sort_by_key(|member| member.online == Some(false));
    let addresses = members.into_iter().map(|member| member.address);
    addresses.take(MAX_MEMBERS).collect()
}
