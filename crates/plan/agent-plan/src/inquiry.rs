//! What a machine needs to know beyond its own schedule, mostly from the cluster's records.
//!
//! An answer is kept while consecutive plans use it. Meanwhile the question is repeated after
//! pauses, unless the answer has settled it, as "no other machine runs the unit" does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::handover::HandoverState;
use model::health_peers::Peers;
use model::{DesiredState, MachineId};
use unitfile::UnitName;

use crate::time::Pauses;

/// A question about a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// Does another machine run it?
    OtherCopy,
    /// Has its next machine started it?
    Handover,
    /// Must its next machine still fetch its version?
    Fetch,
    /// Which state does its operator want? A removal looks the same for a move and for `destroy`.
    Desired,
    /// Do the other instances of its service fail their health checks, too?
    Peers,
    /// Since when has it been ready on any machine?
    ReadySince,
    /// Does its rollout find the old version [out of service](model::Rollout::is_out_of_service)?
    OutOfService,
    /// Do the records still send requests to this machine's copy?
    Listing,
    /// Does a program of the machine itself listen on this port of the unit?
    ForeignServer(u16),
}

/// The answer to a [`Question`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The machine that runs the unit, apart from this one.
    OtherCopy(Option<MachineId>),
    /// How far the next machine is.
    Handover(HandoverState),
    /// Whether the next machine must still fetch the version.
    AwaitsFetch(bool),
    /// The desired state; inactive for a unit that was destroyed.
    Desired(DesiredState),
    /// The health of the other instances.
    Peers(Peers),
    /// The Unix time since which a copy has been ready; none if no copy is.
    ReadySince(Option<u64>),
    /// Whether the old version serves no clients.
    OutOfService(bool),
    /// Whether the records have the copy as ready, and not as withdrawn.
    Listed(bool),
    /// Whether a program that is no unit of the cluster has the port.
    ForeignServer(bool),
    /// The records have no answer, for this reason.
    Unknown(String),
}

impl Question {
    fn pauses(self) -> Pauses {
        let constant = |first| Pauses {
            first,
            longest: first,
        };
        match self {
            Question::OtherCopy | Question::Fetch | Question::ForeignServer(_) => Pauses::WAITING,
            Question::Handover => constant(Duration::from_millis(200)),
            // ask again soon: the answer changes with a write that this machine has just begun
            Question::Listing => Pauses {
                first: Duration::from_millis(10),
                longest: Duration::from_millis(200),
            },
            Question::Desired | Question::OutOfService => constant(Duration::from_secs(1)),
            Question::Peers | Question::ReadySince => Pauses {
                first: Duration::from_secs(1),
                longest: Duration::from_secs(4),
            },
        }
    }
}

pub(crate) type Topic = (UnitName, Question);

/// The questions that the latest plan depended on.
#[derive(Debug, Default)]
pub(crate) struct Inquiries(BTreeMap<Topic, Inquiry>);

#[derive(Debug, Default)]
struct Inquiry {
    /// The latest answer, and since when it has been the same.
    answer: Option<(Answer, Duration)>,
    progress: Progress,
    answers: u32,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Asked,
    /// A plan has stopped using the question, so the outstanding answer will be discarded.
    Obsolete,
    AskAgainAt(Duration),
    Settled,
}

impl Inquiries {
    /// Returns the latest answer, and since when it has been the same.
    pub(crate) fn answer(&self, topic: &Topic) -> Option<&(Answer, Duration)> {
        self.0.get(topic)?.answer.as_ref()
    }

    /// Returns when to ask; none if the question is open or settled.
    pub(crate) fn due_at(&self, topic: &Topic) -> Option<Duration> {
        match self.0.get(topic).map(|inquiry| &inquiry.progress) {
            None => Some(Duration::ZERO),
            Some(Progress::AskAgainAt(time)) => Some(*time),
            Some(Progress::Asked | Progress::Obsolete | Progress::Settled) => None,
        }
    }

    pub(crate) fn asked(&mut self, topic: Topic) {
        self.0.entry(topic).or_default().progress = Progress::Asked;
    }

    pub(crate) fn answered(&mut self, topic: &Topic, answer: Answer, now: Duration) {
        let Some(inquiry) = self.0.get_mut(topic) else {
            return;
        };
        if inquiry.progress == Progress::Obsolete {
            self.0.remove(topic);
            return;
        }
        inquiry.progress = match answer {
            Answer::OtherCopy(None) | Answer::Listed(false) => Progress::Settled,
            _ => Progress::AskAgainAt(now + topic.1.pauses().after(inquiry.answers)),
        };
        inquiry.answers = inquiry.answers.saturating_add(1);
        let same = inquiry.answer.take().filter(|(known, _)| *known == answer);
        inquiry.answer = same.or(Some((answer, now)));
    }

    /// Forgets the answers that a plan has not used.
    pub(crate) fn retain(&mut self, used: &BTreeSet<Topic>) {
        self.0.retain(|topic, inquiry| {
            let is_open = matches!(inquiry.progress, Progress::Asked | Progress::Obsolete);
            if is_open && !used.contains(topic) {
                (inquiry.answer, inquiry.progress) = (None, Progress::Obsolete);
            }
            is_open || used.contains(topic)
        });
    }
}
