//! Writes raft's entries to disk, one batch at a time, and now and then a checkpoint of the state.

use futures_util::future::BoxFuture;
use raft::eraftpb::Message;
use tokio::time::Instant;

use super::RaftLoop;
use super::apply::Unsaved;
use crate::Error;
use crate::log::{Batch, Checkpoint};
use crate::proto::storepb::Progress;
use crate::raft_node::Input;

/// A write, and the messages to send when it is durable.
pub(super) struct Saving {
    write: BoxFuture<'static, Result<(), Error>>,
    messages: Vec<Message>,
}

impl RaftLoop {
    /// Starts to write what raft has collected, unless a write is in progress.
    pub(super) fn start_save(&mut self) {
        if self.saving.is_some() {
            return;
        }
        let Some(mut save) = self.raft_node.next_save() else {
            return;
        };
        let messages = std::mem::take(&mut save.messages);
        let has_checkpoint = save.snapshot.is_some() || self.needs_checkpoint();
        let checkpoint = has_checkpoint.then(|| self.checkpoint());
        let (log, save) = (self.log.clone(), Some(save));
        let write = async move { log.commit(Batch { save, checkpoint }).await };
        self.saving = Some(Saving {
            write: Box::pin(write),
            messages,
        });
        self.node.writing_since.send_replace(Some(Instant::now()));
    }

    pub(super) fn saved(&mut self, result: Result<(), Error>) -> Result<(), Error> {
        self.node.writing_since.send_replace(None);
        result?;
        for test in self.disk_tests.drain(..) {
            // the caller may have gone
            _ = test.send(());
        }
        if let Some(saving) = self.saving.take() {
            self.send(saving.messages);
        }
        self.drive(Input::Saved)
    }

    /// Writes until nothing is left.
    pub(super) async fn save_all(&mut self) -> Result<(), Error> {
        loop {
            self.start_save();
            self.outbox.send(&*self.node.peers);
            if self.saving.is_none() {
                return Ok(());
            }
            let result = saved(&mut self.saving).await;
            self.saved(result)?;
        }
    }

    /// Writes a last checkpoint, so that the next start has nothing to replay.
    pub(super) async fn finish(mut self) -> Result<(), Error> {
        self.save_all().await?;
        let checkpoint = Some(self.checkpoint());
        let batch = Batch {
            save: None,
            checkpoint,
        };
        self.log.commit(batch).await
    }

    fn checkpoint(&mut self) -> Checkpoint {
        let Unsaved {
            is_complete,
            changes,
            ..
        } = std::mem::take(&mut self.unsaved);
        let state = self.node.state();
        Checkpoint {
            is_complete,
            changes,
            progress: Progress {
                applied: self.applied,
                revision: state.revision(),
                compacted: state.compacted(),
            },
            roles: self.raft_node.roles().clone(),
        }
    }
}

/// Waits until the write in progress is durable.
pub(super) async fn saved(saving: &mut Option<Saving>) -> Result<(), Error> {
    match saving {
        Some(saving) => (&mut saving.write).await,
        None => std::future::pending().await,
    }
}
