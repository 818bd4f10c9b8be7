//! The orders to restart, reload or stop a unit, and how far the machine has carried them out.
//!
//! The agent notes the serial number of the last finished order in a file. After a restart of
//! fleetd, the next agent reads that note, and does not repeat the order.

use model::{Order, OrderResult, Verb};

/// The latest order for a unit, and the latest one that was carried out.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    /// The order in the schedule.
    pub(crate) latest: Option<Order>,
    /// None until the unit has its files and an assignment. Orders from before are not for this copy.
    handled: Option<OrderResult>,
    /// The serial number that the next agent would find.
    noted: u64,
}

impl Orders {
    /// The orders of a unit for which an earlier agent has noted this serial number.
    pub(crate) fn found(serial: Option<u64>) -> Orders {
        Orders {
            latest: None,
            handled: serial.map(succeeded),
            noted: serial.unwrap_or_default(),
        }
    }

    /// Begins to track orders. Without a note, the latest order counts as carried out: a unit that
    /// moves here after order 3 obeys only order 4 and later. Further calls change nothing.
    pub(crate) fn begin_tracking(&mut self) {
        self.handled = Some(self.result());
    }

    /// Returns the order that is yet to be carried out.
    pub(crate) fn open(&self) -> Option<Order> {
        let handled = self.handled.as_ref()?;
        self.latest.filter(|order| order.serial > handled.serial)
    }

    /// Whether the open order has this verb.
    pub(crate) fn ask_for(&self, verb: Verb) -> bool {
        self.open().is_some_and(|order| order.verb == verb)
    }

    /// Ends an order. `failure` is empty if it has succeeded.
    pub(crate) fn finish(&mut self, order: Order, failure: &str) {
        if let Some(handled) = self
            .handled
            .as_mut()
            .filter(|handled| handled.serial < order.serial)
        {
            (handled.serial, handled.failure) = (order.serial, failure.to_owned());
        }
    }

    /// Returns the serial number to note for the next agent, if it has changed.
    pub(crate) fn take_note(&mut self) -> Option<u64> {
        let serial = self.handled.as_ref()?.serial;
        (std::mem::replace(&mut self.noted, serial) != serial).then_some(serial)
    }

    /// Returns the result to publish.
    pub(crate) fn result(&self) -> OrderResult {
        let latest = || succeeded(self.latest.map_or(0, |order| order.serial));
        self.handled.clone().unwrap_or_else(latest)
    }
}

fn succeeded(serial: u64) -> OrderResult {
    let failure = String::new();
    OrderResult { serial, failure }
}
