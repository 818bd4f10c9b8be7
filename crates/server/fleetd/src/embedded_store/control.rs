//! The embedded store as the cluster API shows and controls it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use api_types::v2::{BackupSummary, DiskState, StoreRole};
use axum::body::Body;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use members::{
    ClusterHandle, StoreControl, StoreMember, StoreStatus, add_this_machine, keep_present_authority,
};
use model::MachineId;
use store::{DiskTest, MemberStatus, NewCluster, Role, Store};
use tempfile::{NamedTempFile, TempDir, TempPath};
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::sync::{Mutex, watch};
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

use super::{EmbeddedStore, automatic_backups, last_leader, summary};

/// Access to a running store.
struct Control {
    store: Store,
    dir: PathBuf,
    max_copies: usize,
    has_new_records: CancellationToken,
    previous_records: Option<PathBuf>,
    /// Held while a backup is written: all have the same temporary name.
    backup_file: Mutex<()>,
    backup_error: watch::Receiver<Option<String>>,
    key_prefix: String,
}

impl EmbeddedStore {
    /// Lets the cluster API control this store.
    pub fn control(&self) -> impl StoreControl + 'static {
        Control {
            store: self.store.clone(),
            dir: self.places.disk.clone(),
            max_copies: self.max_copies,
            has_new_records: self.has_new_records.clone(),
            backup_file: Mutex::default(),
            backup_error: self.backup_error.clone(),
            key_prefix: self.key_prefix.clone(),
            previous_records: self.previous_records.clone(),
        }
    }
}

impl StoreControl for Control {
    fn status(&self) -> StoreStatus {
        let status = self.store.cluster_status();
        let parse = |name: &String| MachineId::parse(name).ok();
        let members = status.members.iter();
        StoreStatus {
            leader: status.leader.as_ref().and_then(parse),
            is_writable: status.is_writable,
            without_leader: match status.leader {
                Some(_) => Duration::ZERO,
                None => status.without_leader.max(last_leader::age(&self.dir)),
            },
            members: members
                .filter_map(|member| Some((parse(&member.name)?, describe(member))))
                .collect(),
            max_copies: self.max_copies,
            removed_by: status.superseded_by,
            previous_records: self.previous_records.clone(),
        }
    }

    fn has_copy(&self) -> bool {
        self.store.has_copy()
    }

    fn silent_members(&self) -> watch::Receiver<Vec<String>> {
        self.store.silent_members()
    }

    fn test_disk(&self, limit: Duration) -> BoxFuture<'_, Option<DiskState>> {
        Box::pin(async move {
            Some(match self.store.test_disk(limit).await? {
                DiskTest::Written => DiskState::Works,
                DiskTest::Pending(duration) => DiskState::Pending {
                    seconds: duration.as_secs(),
                },
                DiskTest::Failed(error) => DiskState::Failed {
                    error: format!("{:#}", anyhow::Error::new(error)),
                },
            })
        })
    }

    fn remove_member<'a>(&'a self, id: &'a MachineId) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            self.store
                .remove_member(id.as_str())
                .await
                .map_err(|status| refusal(status.message()))
        })
    }

    fn backup(&self) -> BoxFuture<'_, anyhow::Result<Body>> {
        Box::pin(async move {
            let _exclusive = self.backup_file.lock().await;
            let path = store::beside(&self.dir, ".backup");
            self.store.backup(&path).await?;
            let file = File::open(&path).await?;
            // the file stays readable until it is closed
            tokio::fs::remove_file(&path).await?;
            Ok(Body::from_stream(ReaderStream::new(file)))
        })
    }

    fn backup_age(&self) -> Option<Duration> {
        automatic_backups::latest_age(&automatic_backups::directory(&self.dir))
    }

    fn backup_error(&self) -> Option<String> {
        self.backup_error.borrow().clone()
    }

    fn inspect(&self, backup: Body) -> BoxFuture<'_, anyhow::Result<BackupSummary>> {
        Box::pin(async move {
            let directory = self.dir.parent().unwrap_or(&self.dir);
            let path = receive(backup, directory).await?;
            Box::pin(summary::read(&path, &self.key_prefix)).await
        })
    }

    fn has_leader_at<'a>(&'a self, id: &'a MachineId, address: &'a str) -> BoxFuture<'a, bool> {
        self.store.has_leader_at(id.as_str(), address)
    }

    fn restore<'a>(
        &'a self,
        backup: Body,
        cluster: &'a ClusterHandle,
    ) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let directory = self.dir.parent().unwrap_or(&self.dir);
            let path = receive(backup, directory).await?;
            store::check_backup(&path)
                .await
                .map_err(|error| match error {
                    store::Error::Damaged { reason, .. } => {
                        anyhow!("the file is damaged, or not a backup ({reason})")
                    }
                    other => other.into(),
                })?;
            // Edit the uploaded file twice before it replaces the store. First, an old backup must
            // not bring back a CA that has since been replaced.
            let list = cluster.access_list.subscribe();
            if list.borrow().ca_replacement.is_some() {
                let scratch = TempDir::with_prefix_in("upload-", directory)?;
                let ca = cluster.identity.get().ca.clone();
                keep_present_authority(&self.store, &ca, &path, scratch.path()).await?;
            }
            // Second, this machine must be a member in it, with a new certificate if the backup has
            // another CA. That may fail for a backup that is too large to change in memory; the
            // next start then issues the certificate.
            let new_identity = add_this_machine(cluster, &path)
                .await
                .unwrap_or_else(|error| {
                    tracing::warn!("cannot add this machine to the backup: {error:#}");
                    None
                });
            // remove the other members, or they would continue with the present records; they join
            // again by themselves
            self.store
                .remove_others()
                .await
                .map_err(|status| refusal(status.message()))?;
            self.replace(async {
                let previous = store::restore(&path, &self.dir).await?;
                // save the certificate only now: the members of the previous store would refuse it
                if let Some(identity) = new_identity {
                    identity.save(cluster).await.context(
                        "the records are restored, but this machine's new certificate is not saved; \
                         remove the cause and repeat the command",
                    )?;
                    tracing::warn!("this machine has a new certificate, from the CA in the restored store");
                }
                Ok(previous)
            })
            .await
        })
    }

    fn recover(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(self.replace(async { Ok(store::recover(&self.dir).await?) }))
    }

    fn find_new_cluster(&self) -> BoxFuture<'_, Option<NewCluster>> {
        self.store.find_new_cluster()
    }

    fn restart(&self) {
        self.has_new_records.cancel();
    }
}

impl Control {
    /// Closes the store, puts another one in its place, and lets fleetd start again.
    async fn replace(
        &self,
        replace: impl Future<Output = anyhow::Result<Option<PathBuf>>>,
    ) -> anyhow::Result<()> {
        // the directory is usable even if the store has failed
        _ = self.store.close().await;
        let replaced = replace.await;
        self.has_new_records.cancel();
        if let Some(kept) = replaced? {
            tracing::warn!(kept = %kept.display(), "the previous store is kept");
        }
        Ok(())
    }
}

/// Writes an upload to a file that only this user can read. The file is removed with its path.
async fn receive(body: Body, directory: &Path) -> anyhow::Result<TempPath> {
    let (file, path) = NamedTempFile::with_prefix_in("upload-", directory)?.into_parts();
    let mut file = BufWriter::new(File::from_std(file));
    let mut parts = body.into_data_stream();
    while let Some(part) = parts.next().await {
        let part = part.context("receiving the backup")?;
        file.write_all(&part).await?;
    }
    file.flush().await?;
    Ok(path)
}

/// The message of a failed request, without the prefix that etcd's clients expect.
fn refusal(message: &str) -> anyhow::Error {
    anyhow!("{}", message.trim_start_matches("etcdserver: "))
}

fn describe(member: &MemberStatus) -> StoreMember {
    StoreMember {
        role: match member.role {
            Role::Voter => StoreRole::Voter,
            Role::Standby => StoreRole::Standby,
            Role::Joining => StoreRole::Joining,
        },
        online: member.online,
        is_behind: member.is_behind,
        lag: member.lag,
    }
}
