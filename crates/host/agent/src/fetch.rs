//! Gets what a version needs apart from its unit file, while the previous version still runs.

mod time;

use std::time::{Duration, SystemTime};

use agent_plan::{Failure, FailureKind};
use model::UnitSpec;
use model::content::Digest;
use tokio::time::Instant;

use crate::Agent;
use crate::blocking::run_blocking;
use crate::failure::with_causes;
use crate::unit_files::{FileError, Reservation};

impl Agent {
    /// Makes sure that the shipped files in `manifest` are unpacked in their directory, the *tree*,
    /// and sets their modification time. Contents are fetched only if the tree is missing or
    /// damaged.
    ///
    /// Browsers compare the modification time, so it never goes back. Files get the time of their
    /// submission. If those of 10:00 return in a rollback from those of 11:00, they get 11:00:01.
    ///
    /// `reservation` is the tree's lock. It holds the time at which the latest successful
    /// verification began.
    pub(crate) async fn fetch_tree(
        &self,
        spec: &UnitSpec,
        manifest: Digest,
        reservation: Reservation,
    ) -> Result<(), Failure> {
        let (trees, unit) = (&self.files.trees, &spec.names.record);
        trees.check_place(spec).map_err(file_failure)?;
        let requested = Instant::now();
        let mut verified_at = reservation.lock_owned().await;
        // skip the work if it was done since the request, as for another instance of the same
        // template
        if verified_at.is_some_and(|began| began > requested) {
            return Ok(());
        }
        let (tree, began) = (trees.tree(manifest), Instant::now());
        let previous = trees.tree_of(unit);
        let current_mtime = tree.time();
        let mut mtime = current_mtime;
        let is_new_for_unit = previous.as_ref() != Some(&tree);
        if is_new_for_unit {
            let submitted = Box::pin(time::submitted(&self.registry, unit, manifest)).await;
            let after_previous = previous
                .as_ref()
                .and_then(|tree| tree.time()?.checked_add(Duration::from_secs(1)));
            mtime = mtime.max(submitted).max(after_previous);
        }
        let mtime = mtime.unwrap_or_else(SystemTime::now);
        let to_verify = tree.clone();
        let is_intact = blocking(move || to_verify.verify()).await?;
        if is_intact {
            if current_mtime != Some(mtime) {
                blocking(move || tree.set_time(mtime))
                    .await?
                    .map_err(file_failure)?;
            }
            *verified_at = Some(began);
            return Ok(());
        }
        let source = self.contents.clone().ok_or_else(|| {
            failure("cannot fetch its files: this machine is not a member of a cluster")
        })?;
        let fetched = source.fetch(manifest).await;
        let manifest = fetched.map_err(|error| failure(with_causes(&*error)))?;
        // the work continues if the fetch is abandoned, and keeps the lock until it ends
        let unpacked = blocking(move || {
            let began = Instant::now();
            tree.unpack(&manifest, previous.as_ref(), &*source)?;
            tree.set_time(mtime)?;
            *verified_at = Some(began);
            Ok(())
        });
        unpacked.await?.map_err(file_failure)
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let result = run_blocking(work).await;
    result.map_err(|error| failure(format!("cannot install its files: {error}")))
}

/// Reports a file error as a failure of this fetch only. A disk that is too small for these files
/// may have space for those of other units.
fn file_failure(error: FileError) -> Failure {
    failure(Failure::from(error).problem)
}

fn failure(problem: impl Into<String>) -> Failure {
    Failure::new(FailureKind::NotFetched, problem)
}
