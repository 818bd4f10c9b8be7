//! Copies a volume from its holder in the background, and publishes what this machine's replica
//! has.
//!
//! The *holder* is the machine with the valid data of a volume. A *pull* copies that data to this
//! machine: in passes of rsync, or for a replicated volume as a stream of snapshots.
//!
//! Only the pull of a replicated volume has a `size`. A replica is *current* while the holder keeps
//! confirming that it has all writes. A pull is *obstructed* if the next snapshot does not fit
//! beside the present one, or if the present one differs from the holder's.

use std::time::Duration;

use anyhow::Result;
use model::volume::{Replica, VolumeName};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use volume_plan::{Copied, LossMeter, Pass, Pull};

use crate::Volumes;
use crate::place::Volume;
use crate::task::{Change, DIFFERS, History, Report, Task, Upkeep};

/// A replica counts as current for this long after the holder has said so.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);

/// What a machine has of another machine's directory, and the task that gets more.
pub(super) struct Pulling {
    pub(super) copied: Copied,
    previous_pass: Option<FinishedPass>,
    task: Option<Running>,
    replica: Option<Replica>,
    /// The latest attempt in which a snapshot has begun to arrive.
    receiving: Option<Attempt>,
    /// Whether a snapshot has begun to arrive, and has not arrived.
    is_incomplete: bool,
    /// Estimates the period of writes that a failover to this replica would lose.
    loss: LossMeter,
    /// The instant from which the times in `loss` are measured.
    clock_origin: Instant,
    /// When the holder last sent or confirmed a snapshot.
    heard_at: Option<Instant>,
    published: Option<Published>,
}

#[derive(Clone, Copy)]
struct FinishedPass {
    generation: u64,
    /// By the holder's clock.
    began_at: Duration,
}

/// An attempt to receive a snapshot. Attempts compare by generation first.
#[derive(PartialEq, PartialOrd)]
struct Attempt {
    generation: u64,
    /// Whether the machine may delete its replica to make room.
    may_drop: bool,
}

/// The replica as this machine has last written it to the records.
#[derive(PartialEq)]
struct Published {
    /// The revision of the machine's registration. The record may be gone after another one.
    registration: i64,
    replica: Option<Replica>,
}

struct Running {
    volume: VolumeName,
    pull: Pull,
    news: mpsc::Receiver<Result<News>>,
    /// Whether a snapshot has begun to arrive in this pull.
    is_receiving: bool,
    is_obstructed: bool,
    progress: Option<String>,
    _task: AbortOnDropHandle<()>,
}

/// A report of the pull, or `None` when the pull has completed.
type News = Option<Report>;

impl Pulling {
    pub(super) fn new(has_copy: bool) -> Pulling {
        let copied = if has_copy {
            Copied::Leftovers
        } else {
            Copied::Nothing
        };
        Pulling {
            copied,
            previous_pass: None,
            task: None,
            replica: None,
            receiving: None,
            is_incomplete: false,
            loss: LossMeter::default(),
            clock_origin: Instant::now(),
            heard_at: None,
            published: None,
        }
    }

    /// Starts over, after the machine's files have changed in another way.
    pub(super) fn forget(&mut self, has_copy: bool) {
        *self = Pulling {
            published: self.published.take(),
            ..Pulling::new(has_copy)
        };
    }

    pub(super) fn replica(&self) -> Option<&Replica> {
        self.replica.as_ref()
    }

    /// Whether the holder has just sent or confirmed a snapshot, or is sending one.
    pub(super) fn has_heard_holder(&self) -> bool {
        let is_from_holder = |task: &Running| task.pull.replica.is_none() && task.is_receiving;
        self.heard_at.is_some() || self.task.as_ref().is_some_and(is_from_holder)
    }

    /// After a failed pull, whether the cause seems to be the connection and not the data: the
    /// machine has a replica, and no further snapshot had begun to arrive.
    pub(super) fn has_lost_holder(&self) -> bool {
        !self.is_incomplete && self.replica().and_then(Replica::state).is_some()
    }

    pub(super) fn progress(&self) -> Option<&str> {
        self.task.as_ref()?.progress.as_deref()
    }

    /// Reads from the image which replica the machine has, if no pull has reported that. It is then
    /// published, so that an operator can continue with it.
    pub(super) async fn inspect(&mut self, volume: Volume) {
        if self.replica.is_some() || self.task.is_some() || !crate::images::may_exist(&volume.name)
        {
            return;
        }
        match Task::Upkeep(volume, Upkeep::Inspect)
            .run()
            .await
            .map(|mut reports| reports.pop())
        {
            Ok(Some(Report::Found(replica))) => self.note_replica(replica, false),
            Ok(_) => self.replica = Some(Replica::default()),
            Err(error) => self.replica.get_or_insert_default().problem = format!("{error:#}"),
        }
    }

    /// Notes what the records have just said about the holder.
    pub(super) fn note_holder(&mut self, is_down: bool) {
        self.loss.note_holder(is_down, self.clock_origin.elapsed());
    }

    /// Starts a pull, unless it runs.
    pub(super) fn start(&mut self, volume: Volume, pull: &Pull, history: Box<History>) {
        if self.task.as_ref().is_some_and(|task| task.pull == *pull) {
            return;
        }
        self.abandon();
        if self.copied == Copied::Nothing {
            self.copied = Copied::Leftovers;
        }
        let since = self
            .previous_pass
            .filter(|pass| pass.generation == pull.generation)
            .map_or(Duration::ZERO, |pass| pass.began_at);
        let name = volume.name.clone();
        let task = Task::Change(volume, Change::Pull(pull.clone(), since), history);
        let (sender, news) = mpsc::channel(1);
        let forward = async move {
            let end = async {
                let mut running = task.start().await?;
                while let Some(report) = running.next_report().await? {
                    sender.send(Ok(Some(report))).await.ok();
                }
                Ok(None)
            };
            sender.send(end.await).await.ok();
        };
        let _task = AbortOnDropHandle::new(os::task::spawn(forward));
        self.task = Some(Running {
            volume: name,
            pull: pull.clone(),
            news,
            is_receiving: false,
            is_obstructed: false,
            progress: None,
            _task,
        });
    }

    /// Ends the pull. A replica then falls behind.
    pub(super) fn abandon(&mut self) {
        let abandoned = self.task.take().map(|task| task.pull);
        let is_replicated = abandoned.is_some_and(|pull| pull.size.is_some());
        if is_replicated {
            self.copied = Copied::Leftovers;
        }
        self.mark_not_current();
    }

    fn mark_not_current(&mut self) {
        self.heard_at = None;
        if let Some(replica) = &mut self.replica {
            replica.current = false;
        }
    }

    fn clear_problem(&mut self) {
        if let Some(replica) = &mut self.replica {
            replica.problem.clear();
        }
    }

    /// Waits for news of the pull. Returns the pull, and whether it has just completed or caught up
    /// with the holder. Cancel safe.
    pub(super) async fn next_news(&mut self) -> (Pull, Result<bool>) {
        let Some(task) = &mut self.task else {
            return std::future::pending().await;
        };
        let news = task
            .news
            .recv()
            .await
            .unwrap_or_else(|| Err(anyhow::anyhow!("the task has ended")));
        let pull = task.pull.clone();
        let has_caught_up = matches!(news, Ok(None | Some(Report::CaughtUp | Report::Comparing)));

        match news {
            Ok(Some(Report::Progress(text))) => task.progress = Some(text),
            Ok(Some(Report::Copied(time))) => {
                self.previous_pass = Some(FinishedPass {
                    generation: pull.generation,
                    began_at: time,
                });
            }
            Ok(Some(Report::Replica(replica))) => {
                self.is_incomplete = false;
                // `pull.replica` names the machine that sends in place of a lost holder
                let is_from_holder = pull.replica.is_none();
                self.note_replica(replica, is_from_holder);
            }
            Ok(Some(Report::Found(replica))) => self.note_replica(replica, false),
            Ok(Some(Report::Receiving)) => {
                task.is_receiving = true;
                self.note_receiving(&pull);
            }
            Ok(Some(Report::Obstructed)) => task.is_obstructed = true,
            Ok(Some(Report::CaughtUp)) => {
                self.copied = Copied::Generation(pull.generation, Pass::Live);
                self.clear_problem();
            }
            Ok(Some(Report::Comparing)) => {
                self.copied = Copied::Leftovers;
                self.clear_problem();
            }
            Ok(Some(Report::Differs)) => {
                if !std::mem::replace(&mut task.is_obstructed, true) {
                    tracing::warn!(volume = %task.volume, "the replica differs from its holder's data");
                }
                self.copied = Copied::Obstructing;
                if let Some(replica) = &mut self.replica {
                    DIFFERS.clone_into(&mut replica.problem);
                }
            }
            Ok(Some(Report::NotCompared(reason))) => {
                let volume = &task.volume;
                tracing::info!(%volume, reason, "cannot compare a replica with its holder yet");
            }
            Ok(Some(_)) => {}
            Ok(None) => {
                self.task = None;
                self.copied = Copied::Generation(pull.generation, pull.pass);
            }
            Err(error) => {
                let is_obstructed = task.is_obstructed;
                self.abandon();
                if is_obstructed {
                    self.copied = Copied::Obstructing;
                }
                if pull.size.is_some() {
                    self.replica.get_or_insert_default().problem = format!("{error:#}");
                }
                return (pull, Err(error));
            }
        }
        (pull, Ok(has_caught_up))
    }

    /// Notes that a snapshot begins to arrive.
    ///
    /// If the pull of generation 3 has failed, its problem stays visible during retries. It is
    /// cleared when a restore begins generation 4, or when the machine may now delete its replica,
    /// because it says nothing about the long copy that follows.
    fn note_receiving(&mut self, pull: &Pull) {
        self.is_incomplete = true;
        let attempt = Some(Attempt {
            generation: pull.generation,
            may_drop: pull.may_drop,
        });
        if self.receiving < attempt {
            self.receiving = attempt;
            self.clear_problem();
        }
    }

    /// Records the state of the replica. For an unchanged snapshot it keeps the later
    /// `complete_until`, because a new task knows only when the snapshot was taken.
    fn note_replica(&mut self, mut replica: Replica, is_from_holder: bool) {
        let has_no_known_state = || {
            self.replica
                .as_ref()
                .is_none_or(|known| known.state().is_none())
        };
        if is_from_holder || has_no_known_state() {
            // use the absolute difference: a snapshot from the future shows that the clock was set
            // back, and may be of any age
            let age = crate::unix_time().abs_diff(replica.complete_until);
            self.loss.note_news(age, self.clock_origin.elapsed());
        }
        self.heard_at = is_from_holder.then(Instant::now);
        if let Some(known) = self.replica.take() {
            if known.snapshot == replica.snapshot {
                replica.complete_until = replica.complete_until.max(known.complete_until);
            }
            replica.problem = known.problem;
        }
        self.replica = Some(replica);
    }

    /// When the replica stops counting as current if the holder stays silent. `None` if that has
    /// already happened.
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.heard_at.map(|time| time + CONFIRMATION_TIME)
    }

    /// Writes the record of the replica if it is outdated. An idle volume causes no writes.
    pub(super) async fn publish(&mut self, volumes: &Volumes, name: &VolumeName) {
        if self.next_check().is_some_and(|time| time <= Instant::now()) {
            self.mark_not_current();
        }
        let Ok(membership) = volumes.membership() else {
            return;
        };
        let loss_limit_from_holder = volumes
            .record(name)
            .and_then(|record| record.vouched_loss(&volumes.machine, volumes.registry.epoch()));
        let loss = self.loss.loss(membership.ttl, loss_limit_from_holder);
        if let Some(replica) = &mut self.replica {
            replica.loss = loss;
        }
        // leave the time of a current replica out of the comparison, or each confirmation by the
        // holder would cause a write
        let significant = self.replica.clone().map(|replica| Replica {
            complete_until: if replica.current {
                Duration::ZERO
            } else {
                replica.complete_until
            },
            ..replica
        });
        let wanted = Some(Published {
            registration: membership.revision,
            replica: significant,
        });
        let record_may_exist = self.copied != Copied::Nothing || self.published.is_some();
        if record_may_exist && wanted != self.published {
            match membership.put_replica(name, self.replica.as_ref()).await {
                Ok(true) => self.published = wanted,
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "cannot publish a replica"),
            }
        }
    }
}
