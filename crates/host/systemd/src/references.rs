//! The units that systemd must not forget until the ending of their run was read.

use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};
use unitfile::UnitName;

/// The units to which a connection holds references. They are lost with the connection.
#[derive(Debug, Default)]
pub(crate) struct References(Mutex<Held>);

#[derive(Debug, Default)]
pub(crate) struct Held {
    /// The unique name of the connection.
    connection: String,
    pub(crate) units: BTreeSet<UnitName>,
}

impl References {
    pub(crate) fn lock(&self, connection: String) -> MutexGuard<'_, Held> {
        let mut held = self.0.lock();
        if held.connection != connection {
            *held = Held {
                connection,
                units: BTreeSet::new(),
            };
        }
        held
    }
}
