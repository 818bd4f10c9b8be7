//! Where the contents of the files of units come from.

use std::error::Error;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use model::content::{Content, Digest};
use model::files::Manifest;

/// The result of [`ContentSource::fetch`].
pub type FetchResult = Result<Arc<Manifest>, Box<dyn Error + Send + Sync>>;

/// Where an agent gets the contents of files.
pub trait ContentSource: Debug + Send + Sync {
    /// Gets a manifest and all its contents onto this machine. Cancel safe.
    fn fetch(&self, manifest: Digest) -> BoxFuture<'_, FetchResult>;

    /// Writes a content that was fetched. Blocks.
    ///
    /// # Errors
    /// The content is missing or damaged, and the next fetch replaces it; or it cannot be written.
    fn copy_to(&self, content: Content, to: &mut dyn io::Write) -> io::Result<()>;
}
