//! Compaction of the history.

use crate::{Error, Etcd};

impl Etcd {
    /// Deletes the history before a revision. Other users of the same etcd lose it as well.
    ///
    /// # Errors
    /// Fails if etcd refuses the request or does not answer in time.
    #[boxed::future]
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        let compacted = self.call_default("compacting the history", |server| {
            let mut kv = server.kv();
            async move { kv.compact(revision, None).await }
        });
        match compacted.await {
            Err(error) if !error.is_compacted() => Err(error),
            // it is also a success if another client has already compacted this revision
            _ => Ok(()),
        }
    }
}
