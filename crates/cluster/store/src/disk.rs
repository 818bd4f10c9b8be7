//! Whether a member's disk takes writes.
//!
//! Heartbeats and renewals of leases need no disk, so a member whose disk hangs would look healthy
//! although it applies nothing. It measures its own writes instead:
//!
//! | a write has taken | the member |
//! |---|---|
//! | [`HANGS_AFTER`] | counts as offline, and hands the lead over |
//! | [`GIVE_UP_AFTER`] | renews no leases, so that its clients are replaced |
//!
//! It gives up the lead and the leases only if most voters work without it. Otherwise nothing could
//! replace it, and storage that all members share would end all leases at once.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::log::{make_dir, run_blocking};
use crate::node::{Node, Request};
use crate::parts::Parts;
use crate::{Error, Store};

/// A disk hangs if a write has taken this long.
pub(crate) const HANGS_AFTER: Duration = Duration::from_secs(5);
/// Busy disks pause for several seconds, which must not cost a lease.
pub(crate) const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// About the size of a new copy.
const TEST_BYTES: usize = 2 << 20;

/// The result of a write.
#[derive(Debug, Clone)]
pub enum DiskTest {
    /// The write is durable.
    Written,
    /// The write has not ended after this time.
    Pending(Duration),
    /// A write has failed. A member with a copy has stopped.
    Failed(Arc<Error>),
}

impl Store {
    /// Writes to the disk, and waits for up to `limit`. A write in progress serves as well. `None` if
    /// the store starts, or has stopped for another reason.
    pub async fn test_disk(&self, limit: Duration) -> Option<DiskTest> {
        let replica = match self.parts() {
            Parts::Copy(replica) | Parts::Both(replica, _) => replica,
            Parts::Client(client) => {
                return Some(match timeout(limit, write_test_file(&client.dir)).await {
                    Ok(Ok(())) => DiskTest::Written,
                    Ok(Err(error)) => DiskTest::Failed(Arc::new(error)),
                    Err(_) => DiskTest::Pending(limit),
                });
            }
        };
        let (done, written) = oneshot::channel();
        // fails if the store has stopped, and drops `done`
        _ = replica.node.request(Request::TestDisk(done));
        match timeout(limit, written).await {
            Ok(Ok(())) => Some(DiskTest::Written),
            Ok(Err(_)) => {
                let error = replica.closed().await.err()?;
                matches!(*error, Error::File { .. }).then_some(DiskTest::Failed(error))
            }
            Err(_) => replica.node.write_duration().map(DiskTest::Pending),
        }
    }
}

/// Tests the disk of a member without a copy.
pub(crate) async fn write_test_file(dir: &Path) -> Result<(), Error> {
    let (dir, path) = (dir.to_owned(), dir.join("test"));
    run_blocking(move || {
        let write = || {
            make_dir(&dir)?;
            let mut file = File::create(&path)?;
            // nothing remains, whatever becomes of the write
            _ = std::fs::remove_file(&path);
            file.write_all(&vec![0xff; TEST_BYTES])?;
            file.sync_data()
        };
        write().map_err(|source| Error::File {
            doing: "writing to",
            path: dir.clone(),
            source: source.into(),
        })
    })
    .await
}

impl Node {
    /// For how long the write in progress has lasted.
    fn write_duration(&self) -> Option<Duration> {
        self.writing_since.borrow().as_ref().map(Instant::elapsed)
    }

    /// Whether this member's disk hangs.
    pub(crate) fn disk_hangs(&self) -> bool {
        self.write_duration() >= Some(HANGS_AFTER)
    }

    /// Whether this member must let the leases of its clients expire.
    pub(crate) fn gives_up_leases(&self) -> bool {
        self.write_duration() >= Some(GIVE_UP_AFTER) && self.is_dispensable()
    }

    /// Whether most voters are online without this member.
    pub(crate) fn is_dispensable(&self) -> bool {
        let own_id = self.member.identity.member_id;
        let (roles, health) = (self.roles.borrow(), self.health.borrow());
        let others = health.members.iter().filter(|member| member.id != own_id);
        let online = others.filter(|member| member.online && roles.voters.contains(&member.id));
        online.count() * 2 > roles.voters.len()
    }
}
