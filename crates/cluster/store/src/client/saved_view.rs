//! The file with the copies that a client tries after a restart. With it, the client starts without an
//! answer of another member.

use std::convert::Infallible;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message as _;
use tokio::sync::watch;

use super::{Known, without_leader};
use crate::log::{make_dir, run_blocking};
use crate::proto::peerpb::View;

const FILE: &str = "client";

/// The view in the directory of a client. Without one, or if it is damaged, the member joins again.
pub(crate) fn read_view(dir: &Path) -> Option<View> {
    let view = View::decode(&fs::read(dir.join(FILE)).ok()?[..]).ok()?;
    (!view.copies.is_empty()).then_some(view)
}

/// [`read_view`] on a blocking thread.
pub(crate) async fn saved_view(dir: &Path) -> Option<View> {
    let dir = dir.to_owned();
    run_blocking(move || read_view(&dir)).await
}

/// Deletes the view of a member that has a copy. If that fails, the copy still takes precedence.
pub(crate) async fn delete_view(dir: &Path) {
    let file = dir.join(FILE);
    _ = run_blocking(move || fs::remove_file(file)).await;
}

/// Saves the view whenever its copies have changed.
pub(super) async fn follow(mut known: watch::Receiver<Known>, dir: PathBuf) -> Infallible {
    let mut saved = saved_view(&dir).await;
    loop {
        let view = without_leader(known.borrow_and_update().view.clone());
        if saved.as_ref() != Some(&view) {
            let (dir, bytes) = (dir.clone(), view.encode_to_vec());
            if let Err(error) = run_blocking(move || write(&dir, &bytes)).await {
                tracing::warn!(%error, "cannot note which machines have a copy of the store");
            }
            saved = Some(view);
        }
        // fails only if the sender is dropped, which the client owns
        _ = known.changed().await;
    }
}

/// Writes the file so that an interruption leaves the old or the new one.
fn write(dir: &Path, bytes: &[u8]) -> io::Result<()> {
    make_dir(dir)?;
    os::file::replace_durably(&dir.join(FILE), bytes, 0o644)
}
