//! The clients that are attached to a copy.
//!
//! A *client* is a member without the records. It shows that it is alive by sending *beats* to a
//! *copy*, a member that has them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::copies::Volunteer;
use crate::proto::peerpb::Beat;

/// The longest time between two beats. fleetd renews its lease a little more often, so that a client at
/// rest sends nothing else.
pub(crate) const MAX_PAUSE: Duration = Duration::from_millis(1_600);

/// A client is silent after this time without a beat.
const SILENT_AFTER: Duration = MAX_PAUSE.saturating_add(Duration::from_millis(300));

/// The clients of a copy.
#[derive(Default)]
pub(crate) struct Clients {
    by_name: Mutex<BTreeMap<String, Attached>>,
    /// Notified by each beat while there is one client. It wakes a leader that had no clients.
    pub(crate) arrived: Notify,
    /// Held while a new member is admitted.
    pub(crate) admission: tokio::sync::Mutex<()>,
}

struct Attached {
    zone: String,
    declines_copy: bool,
    last_beat: Instant,
    /// Notified to invite the client to take a copy. Each connection has its own, so the pointer
    /// also identifies the connection.
    invitation: Arc<Notify>,
}

impl Attached {
    fn is_heard(&self, now: Instant) -> bool {
        now <= self.last_beat + SILENT_AFTER
    }
}

impl Clients {
    /// Whether a client with this name has sent a beat lately.
    pub(crate) fn is_heard(&self, name: &str) -> bool {
        let clients = self.by_name.lock();
        clients
            .get(name)
            .is_some_and(|it| it.is_heard(Instant::now()))
    }

    /// Records a beat. `invitation` belongs to the connection on which it has arrived.
    pub(crate) fn note(&self, beat: Beat, invitation: &Arc<Notify>) {
        let client = Attached {
            zone: beat.zone,
            declines_copy: beat.declines_copy,
            last_beat: Instant::now(),
            invitation: Arc::clone(invitation),
        };
        let mut clients = self.by_name.lock();
        clients.insert(beat.name, client);
        if clients.len() == 1 {
            self.arrived.notify_one();
        }
    }

    /// Removes a client whose connection has ended, unless it has connected again meanwhile.
    pub(crate) fn forget(&self, name: &str, invitation: &Arc<Notify>) {
        let mut clients = self.by_name.lock();
        if clients
            .get(name)
            .is_some_and(|it| Arc::ptr_eq(&it.invitation, invitation))
        {
            clients.remove(name);
        }
    }

    /// The names of the clients that are heard, and those of them that could take a copy.
    pub(crate) fn heard(&self) -> (Vec<String>, Vec<Volunteer>) {
        let (clients, now) = (self.by_name.lock(), Instant::now());
        let heard = || clients.iter().filter(|(_, client)| client.is_heard(now));
        let willing = heard().filter(|(_, client)| !client.declines_copy);
        let volunteers = willing.map(|(name, client)| Volunteer {
            name: name.clone(),
            zone: client.zone.clone(),
        });
        (
            heard().map(|(name, _)| name.clone()).collect(),
            volunteers.collect(),
        )
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.lock().is_empty()
    }

    /// Asks a client to take a copy.
    pub(crate) fn invite(&self, name: &str) {
        if let Some(client) = self.by_name.lock().get(name) {
            client.invitation.notify_one();
        }
    }
}
