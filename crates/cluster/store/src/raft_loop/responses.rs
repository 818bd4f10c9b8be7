//! The requests of this member that wait for their responses.

use std::collections::HashMap;

use crate::node::{ProposeError, ResponseSender};
use crate::random::random_id;

/// The channels of the responses, by request ID.
pub(super) struct Responses {
    waiting: HashMap<u64, Waiting>,
    last_id: u64,
}

struct Waiting {
    sender: ResponseSender,
    /// The term in which the request was proposed.
    term: u64,
}

impl Default for Responses {
    /// Starts with a random ID, because requests of an earlier process may still be committed.
    fn default() -> Self {
        Self {
            waiting: HashMap::new(),
            last_id: random_id().unsigned_abs(),
        }
    }
}

impl Responses {
    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }

    /// Adds a request and returns its ID.
    pub(super) fn add(&mut self, sender: ResponseSender, term: u64) -> u64 {
        let id = self.new_id();
        self.waiting.insert(id, Waiting { sender, term });
        id
    }

    /// Whether a caller waits for the response to a request.
    pub(super) fn contains(&self, id: u64) -> bool {
        self.waiting.contains_key(&id)
    }

    pub(super) fn take(&mut self, id: u64) -> Option<ResponseSender> {
        self.waiting.remove(&id).map(|waiting| waiting.sender)
    }

    /// Ends the requests of earlier terms, after a new leader has begun `term`. Whether they take
    /// effect is unknown: the previous leader may have lost them.
    pub(super) fn begin_term(&mut self, term: u64) {
        let lost = self.waiting.extract_if(|_, waiting| waiting.term < term);
        lost.for_each(|(_, waiting)| waiting.sender.send(Err(ProposeError::LeaderChanged)));
    }

    /// Removes requests whose callers have gone.
    pub(super) fn forget_cancelled(&mut self) {
        self.waiting
            .retain(|_, waiting| !waiting.sender.is_cancelled());
    }
}
