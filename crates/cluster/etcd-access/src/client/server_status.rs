//! What the servers say about themselves, and what it tells about a restore.
//!
//! A restore with `--bump-revision` does not lower etcd's revision, but its raft log starts from
//! the beginning. After a linearizable read, a server has applied all entries that were committed
//! before. If it then reports fewer applied entries than any server did earlier, etcd was restored.
//!
//! For example, a server has reported 5,000 applied entries. If a server reports 12 after a later
//! read, etcd was restored, however high its revision is.
//!
//! Some releases of etcd show the status only to root. Other users notice a restore only by the
//! revisions of answers (`rollback.rs`) and by the history of watches (`watch/task/history.rs`).

use parking_lot::Mutex;

use crate::error::attempt;
use crate::server::Server;
use crate::{Error, Etcd};

const READING_STATUS: &str = "reading the status of a server";

/// The state of a server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServerStatus {
    /// The version, such as `3.5.13`.
    pub version: String,
    /// The size of the database file in bytes.
    pub db_size: i64,
    /// The size from which on the server takes no changes; 0 if it does not tell (before 3.6).
    pub db_size_quota: i64,
    /// What the server reports as errors, such as an alarm.
    pub errors: Vec<String>,
}

/// How far a server has applied a raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct RaftLog {
    cluster: u64,
    member: u64,
    applied: u64,
    revision: i64,
}

/// The raft log as it is known.
#[derive(Debug, Default)]
pub(crate) struct KnownLog(Mutex<Option<RaftLog>>);

impl KnownLog {
    fn get(&self) -> Option<RaftLog> {
        *self.0.lock()
    }

    /// Remembers a later state of the same log, or with `is_new` the state of another one.
    fn update(&self, log: RaftLog, is_new: bool) {
        let mut known = self.0.lock();
        let is_later =
            |known: &RaftLog| known.cluster == log.cluster && known.applied < log.applied;
        if is_new || known.as_ref().is_none_or(is_later) {
            *known = Some(log);
        }
    }
}

impl Etcd {
    /// Returns the status of each server, in the order of [`Options::endpoints`](crate::Options).
    #[boxed::future]
    pub async fn server_statuses(&self) -> Vec<Result<ServerStatus, Error>> {
        let mut statuses = Vec::new();
        for server in self.servers() {
            let answer = self.status_of(server).await;
            statuses.push(answer.map(|(status, log)| {
                let is_new = false;
                self.known_log().update(log, is_new);
                status
            }));
        }
        statuses
    }

    /// Whether etcd was restored since an earlier call. `key` is one that the client may read.
    pub(crate) async fn is_restored(&self, server: &Server, key: &[u8]) -> Result<bool, Error> {
        let known = self.known_log().get();
        let read = server.call(Box::pin(server.read(key)));
        let member = attempt(READING_STATUS, self.attempt_timeout(), read).await?;
        let log = match self.status_of(server).await {
            Ok((_, log)) => log,
            Err(error) if error.is_unreachable() && known.is_some() => return Err(error),
            // without a status, as for a user who may not read it, no restore can be detected here
            Err(_) => return Ok(false),
        };
        // Compare the applied entries only if the same member has answered both requests. Behind a
        // proxy, the status may come from another member, which merely lags.
        let is_restored = known.is_some_and(|known| {
            known.cluster != log.cluster || (log.member == member && log.applied < known.applied)
        });
        self.known_log().update(log, is_restored);
        if is_restored {
            self.rollback_detector().record_rollback(log.revision);
        }
        Ok(is_restored)
    }

    async fn status_of(&self, server: &Server) -> Result<(ServerStatus, RaftLog), Error> {
        let ask = || async {
            let mut client = server.maintenance();
            attempt(
                READING_STATUS,
                self.attempt_timeout(),
                server.call(Box::pin(client.status())),
            )
            .await
        };
        let response = match ask().await {
            Err(error) if error.is_token_expired() => ask().await?,
            response => response?,
        };
        let header = response.header();
        let log = RaftLog {
            cluster: header.map_or(0, |header| header.cluster_id()),
            member: header.map_or(0, |header| header.member_id()),
            applied: response.raft_applied_index(),
            revision: header.map_or(0, |header| header.revision()),
        };
        let status = ServerStatus {
            version: response.version().to_owned(),
            db_size: response.db_size(),
            db_size_quota: response.db_size_quota(),
            errors: response.errors().to_vec(),
        };
        Ok((status, log))
    }
}
