//! Lets tasks pass a point in the order in which they were created.

use tokio::sync::oneshot::{self, Receiver, Sender};

/// Hands out turns.
#[derive(Default)]
pub(crate) struct Turns {
    end_of_latest: Option<Receiver<()>>,
}

/// A place in the line. Dropping it lets the next one go.
pub(crate) struct Turn {
    end_of_previous: Option<Receiver<()>>,
    _end: Sender<()>,
}

impl Turns {
    pub(crate) fn take(&mut self) -> Turn {
        let (sender, receiver) = oneshot::channel();
        Turn {
            end_of_previous: self.end_of_latest.replace(receiver),
            _end: sender,
        }
    }
}

impl Turn {
    /// Waits until the previous turn is over.
    pub(crate) async fn begin(&mut self) {
        if let Some(end) = self.end_of_previous.take() {
            // nothing is ever sent: the channel only closes
            let _ = end.await;
        }
    }
}
