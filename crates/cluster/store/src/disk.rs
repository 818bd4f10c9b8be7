//! Tests on request whether a member's disk takes writes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::log::write_test_file;
use crate::node::Request;
use crate::parts::Parts;
use crate::{Error, Store};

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
    #[boxed::future]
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
