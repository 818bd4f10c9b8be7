//! Gives the agent the contents of files.

use std::io;
use std::sync::Arc;

use agent::{ContentSource, FetchResult};
use file_store::Contents;
use futures_util::future::BoxFuture;
use model::content::{Content, Digest};

/// This machine's contents, as the agent uses them.
#[derive(Debug)]
pub(super) struct AgentContents(pub(super) Contents);

impl ContentSource for AgentContents {
    fn fetch(&self, manifest: Digest) -> BoxFuture<'_, FetchResult> {
        Box::pin(async move { Ok(Arc::new(self.0.fetch(manifest).await?)) })
    }

    fn copy_to(&self, content: Content, to: &mut dyn io::Write) -> io::Result<()> {
        self.0.copy_to(content, to)
    }
}
