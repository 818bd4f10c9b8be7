//! Lets the plain server take a step at the same moment as a machine of the cluster.

use std::sync::mpsc::{self, Receiver, Sender};

/// One side's end of the cues of an event.
pub(super) enum Cue {
    Giver(Sender<()>),
    Taker(Receiver<()>),
}

impl Cue {
    /// The ends of the cluster and of the plain server.
    pub(super) fn pair() -> [Cue; 2] {
        let (giver, taker) = mpsc::channel();
        [Cue::Giver(giver), Cue::Taker(taker)]
    }

    /// The plain server waits here until the cluster has come as far, or has ended the event.
    pub(super) fn meet(&self) {
        match self {
            Cue::Giver(giver) => _ = giver.send(()),
            Cue::Taker(taker) => _ = taker.recv(),
        }
    }
}
