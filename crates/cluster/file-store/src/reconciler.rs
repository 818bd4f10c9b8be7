//! Keeps this machine's copies and its records about them in agreement with the [plan](crate::plan).
//!
//! A *manifest* lists the shipped files of a unit. A *copy* is a manifest with all those files on
//! one machine.
//!
//! A manifest is *named* while a unit file refers to it. An upload comes before its unit file, so
//! it makes a *reservation*, which keeps the manifest for a limited time. The reservation is
//! *fulfilled* once the manifest is named.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use model::Machine;
use model::content::{Copies, Digest};
use records::{CopyWatch, Membership};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::plan::{ABANDONED, Local, Plan, Situation, ZONE_CANDIDATES, candidates, lacks_copies};
use crate::{Contents, Error, Holding};

/// Interval at which failed steps are repeated, timers are compared and files are checked.
const INTERVAL: Duration = Duration::from_secs(5);

/// Interval at which the reconciler looks at the timers and the progress of failed fetches.
const FAILURE_INTERVAL: Duration = Duration::from_millis(500);

/// The number of manifests that are fetched at a time, apart from those that units wait for.
const MAX_FETCHES: usize = 4;

struct Reconciler {
    contents: Contents,
    watch: CopyWatch,
    manifests: BTreeMap<Digest, Tracked>,
    /// Each fetch is a task, which continues while the reconciler waits for the disk.
    fetches: FuturesUnordered<BoxFuture<'static, (Digest, Result<(), String>)>>,
    /// Why the last deletion has failed, so that it is logged once.
    deletion_error: Option<String>,
}

/// What the reconciler remembers about a manifest.
struct Tracked {
    last_needed: Instant,
    /// Whether the reconciler has seen a unit file refer to the manifest.
    was_named: bool,
    /// The size of the store in bytes when the running fetch began; `None` if no fetch runs.
    fetching: Option<u64>,
    /// Why and when the last fetch has failed.
    failure: Option<FetchFailure>,
}

#[derive(Debug, Clone)]
struct FetchFailure {
    problem: String,
    at: Instant,
}

impl Contents {
    /// Maintains this machine's copies: fetches, publishes, verifies and deletes them.
    #[boxed::future]
    pub async fn run(self, memberships: watch::Receiver<Option<Membership>>) -> Infallible {
        tokio::select! {
            never = self.reconcile(memberships) => never,
            never = self.scrub() => never,
        }
    }

    async fn reconcile(&self, mut memberships: watch::Receiver<Option<Membership>>) -> Infallible {
        let mut reconciler = Reconciler {
            contents: self.clone(),
            watch: self.0.registry.watch_copies().await,
            manifests: BTreeMap::new(),
            fetches: FuturesUnordered::new(),
            deletion_error: None,
        };
        loop {
            let membership = memberships.borrow_and_update().clone();
            reconciler.reconcile(membership).await;
            let has_failure = reconciler
                .manifests
                .values()
                .any(|tracked| tracked.failure.is_some());
            let interval = if has_failure {
                FAILURE_INTERVAL
            } else {
                INTERVAL
            };
            // Poll while copies are missing, even without any files here. This machine may have to
            // take a copy when machines with lower IDs are lost, and may not be watching them.
            let has_work = !reconciler.manifests.is_empty()
                || lacks_copies(reconciler.watch.copies(), self.0.voters);
            tokio::select! {
                () = reconciler.watch.changed() => {}
                () = self.0.wake.notified() => {}
                Ok(()) = memberships.changed() => {}
                Some((manifest, result)) = reconciler.fetches.next() => reconciler.fetched(manifest, result),
                () = sleep(interval), if has_work => {}
            }
        }
    }

    /// Whether this machine, which has no files, may have to take a missing copy. Only the first
    /// few machines by ID can be chosen. The others watch neither the machines nor the unit files
    /// of the cluster.
    async fn may_be_chosen(&self, copies: &Copies, has_zone: bool) -> bool {
        if copies.records.is_empty() {
            return false;
        }
        let count =
            candidates(copies, self.0.voters).max(if has_zone { ZONE_CANDIDATES } else { 0 });
        let Ok(first) = self.0.registry.first_machines(count).await else {
            return true;
        };
        let is_ahead = |other: &&Machine| other.id < self.0.machine && Copies::can_keep(other);
        first.iter().filter(is_ahead).count() < count
    }

    /// Verifies stored files at intervals, and wakes the reconciler when damage was found.
    async fn scrub(&self) -> Infallible {
        let mut damaged = 0;
        loop {
            sleep(INTERVAL).await;
            if self.usage().bytes > 0 {
                self.on_disk(|store| store.scrub()).await;
            }
            let found = self.usage().damaged;
            if found != damaged {
                damaged = found;
                self.0.wake.notify_one();
            }
        }
    }
}

impl Reconciler {
    /// Makes one pass: observes the disk and the records, plans, and then fetches, publishes and
    /// deletes. Does nothing on a machine that has never had to deal with files and cannot be
    /// chosen for a copy.
    async fn reconcile(&mut self, membership: Option<Membership>) {
        let shared = self.contents.0.clone();
        let space_requests = std::mem::take(&mut *shared.space_requests.lock());
        let holdings = self.contents.on_disk(|store| store.holdings()).await;
        let is_involved = shared.copies.borrow().is_some()
            || !holdings.is_empty()
            || !shared.reservations.lock().is_empty();
        let has_zone = membership
            .as_ref()
            .is_some_and(|own| !own.machine.zone.is_empty());
        if !is_involved
            && !self
                .contents
                .may_be_chosen(self.watch.copies(), has_zone)
                .await
        {
            return;
        }
        self.watch.follow_cluster().await;
        let copies = Arc::new(self.watch.copies().clone());
        shared.copies.send_replace(Some(copies.clone()));
        let local = self.observe(&copies, &holdings);
        let situation = Situation {
            machine: &shared.machine,
            voters: shared.voters,
            copies: &copies,
            local: &local,
            needs_space: !space_requests.is_empty(),
        };
        let plan = situation.plan();
        let Some(membership) = membership else {
            return;
        };
        self.start_fetches(&plan.fetch);
        // publish before deleting, so that no record promises a copy that is gone
        if let Err(error) = membership.publish_copies(&plan.publish, &self.watch).await {
            tracing::debug!(%error, "publishing the copies of files failed");
            return;
        }
        // without current records, the machine cannot tell what is needed
        if self.watch.is_connected() {
            self.delete(plan).await;
        }
        // dropping the requests answers them
        drop(space_requests);
    }

    /// Updates the timers, and describes the manifests that this machine knows.
    fn observe(
        &mut self,
        copies: &Copies,
        holdings: &BTreeMap<Digest, Holding>,
    ) -> BTreeMap<Digest, Local> {
        let (shared, now) = (&self.contents.0, Instant::now());
        let mut reservations = shared.reservations.lock();
        reservations.retain(|_, reservation| now < reservation.until);
        for (manifest, reservation) in reservations.iter_mut() {
            reservation.is_fulfilled |= copies.named.contains(manifest);
        }
        // After the records were lost or restored, a unit file may be missing by accident. Hide
        // `was_named` then, so that the plan keeps the files for a day instead of a minute.
        let rollback = shared.registry.last_rollback();
        let may_be_restored = rollback.is_some_and(|at| at.elapsed() < ABANDONED);
        let records = copies.records.keys();
        let known = BTreeSet::from_iter(records.chain(holdings.keys()).chain(reservations.keys()));
        self.manifests
            .retain(|manifest, tracked| tracked.fetching.is_some() || known.contains(manifest));
        let (mut local, stored) = (BTreeMap::new(), self.contents.usage().bytes);
        for manifest in known {
            let tracked = self.manifests.entry(*manifest).or_insert(Tracked {
                last_needed: now,
                was_named: false,
                fetching: None,
                failure: None,
            });
            tracked.was_named |= copies.named.contains(manifest);
            let reserved = reservations
                .get(manifest)
                .is_some_and(|reservation| !reservation.is_fulfilled);
            if reserved || copies.is_needed(manifest) {
                tracked.last_needed = now;
            }
            let holding = holdings.get(manifest).copied();
            // clear the last failure as soon as the store grows during a retry, which may take long
            let is_receiving = tracked.fetching.is_some_and(|before| stored > before);
            if is_receiving || holding == Some(Holding::Complete) {
                tracked.failure = None;
            }
            let described = Local {
                holding,
                reserved,
                problem: tracked.failure.clone().map(|failure| failure.problem),
                idle: now - tracked.last_needed,
                was_named: tracked.was_named && !may_be_restored,
            };
            local.insert(*manifest, described);
        }
        local
    }

    fn start_fetches(&mut self, manifests: &BTreeSet<Digest>) {
        for (manifest, tracked) in &mut self.manifests {
            if !manifests.contains(manifest) {
                tracked.failure = None;
            }
        }
        for &manifest in manifests {
            let Some(tracked) = self.manifests.get_mut(&manifest) else {
                continue;
            };
            let is_running = tracked.fetching.is_some();
            let failure = tracked.failure.as_ref();
            let has_just_failed = failure.is_some_and(|failure| failure.at.elapsed() < INTERVAL);
            if is_running || has_just_failed || self.fetches.len() >= MAX_FETCHES {
                continue;
            }
            tracked.fetching = Some(self.contents.usage().bytes);
            let contents = self.contents.clone();
            let fetch = async move { contents.fetch(manifest).await.map(drop) };
            let task = AbortOnDropHandle::new(os::task::spawn(fetch));
            let outcome = task.map(move |joined| match joined {
                Ok(result) => (manifest, result.map_err(|error| error.to_string())),
                Err(error) => (manifest, Err(error.to_string())),
            });
            self.fetches.push(outcome.boxed());
        }
    }

    fn fetched(&mut self, manifest: Digest, result: Result<(), String>) {
        let Some(tracked) = self.manifests.get_mut(&manifest) else {
            return;
        };
        if let (Err(error), None) = (&result, &tracked.failure) {
            tracing::warn!(%manifest, error, "cannot get a copy of files: retrying");
        }
        tracked.fetching = None;
        tracked.failure = result.err().map(|problem| FetchFailure {
            problem,
            at: Instant::now(),
        });
    }

    async fn delete(&mut self, plan: Plan) {
        let deletion = self.contents.on_disk(move |store| {
            for manifest in &plan.delete {
                tracing::info!(%manifest, "deleting files that no unit file names");
                store.release(manifest)?;
            }
            if plan.sweep {
                store.sweep()?;
            }
            Ok::<(), Error>(())
        });
        let error = deletion.await.err().map(|error| error.to_string());
        if let (Some(error), None) = (&error, &self.deletion_error) {
            tracing::warn!(error, "cannot delete unused files: retrying");
        }
        self.deletion_error = error;
    }
}
