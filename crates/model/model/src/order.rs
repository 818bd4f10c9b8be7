//! Orders: an operator's request to restart, reload or stop a unit.
//!
//! An order is part of the unit's record and of its assignment, so the cluster carries it out whatever
//! becomes of the client. A machine carries out each order once, and reports the result in the unit's
//! state. A later order replaces an earlier one that is still open, as a job does in systemd.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::encoding::is_default;

/// A request to do something once with the processes of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    /// What to do.
    pub verb: Verb,
    /// Higher than that of all earlier orders for the unit: usually the time of the request, in
    /// milliseconds since the Unix epoch.
    pub serial: u64,
}

/// What an order asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Stop a launched unit, and start it again.
    Restart,
    /// Run `ExecReload=`.
    Reload,
    /// Stop a loaded unit, even if a socket, timer or path unit has started it.
    Stop,
}

/// The latest order that a machine has carried out.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OrderResult {
    /// The serial number of the order; 0 if there was none.
    pub serial: u64,
    /// Why the order failed; empty if it did not. A restart counts as carried out when the unit has
    /// stopped: the state tells what becomes of the start.
    #[serde(skip_serializing_if = "is_default")]
    pub failure: String,
}

impl Order {
    /// Returns the later of two orders.
    pub fn latest(first: Option<Order>, second: Option<Order>) -> Option<Order> {
        let orders = first.into_iter().chain(second);
        orders.max_by_key(|order| order.serial)
    }
}

impl Verb {
    /// The name in records and in the API, which is also that of the command.
    pub fn as_str(self) -> &'static str {
        match self {
            Verb::Restart => "restart",
            Verb::Reload => "reload",
            Verb::Stop => "stop",
        }
    }

    /// The past participle, such as "restarted".
    pub fn participle(self) -> &'static str {
        match self {
            Verb::Restart => "restarted",
            Verb::Reload => "reloaded",
            Verb::Stop => "stopped",
        }
    }
}

/// A text that is not an order or a verb.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown order {0:?}: expected restart, reload or stop")]
pub struct OrderError(String);

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Verb {
    type Err = OrderError;

    fn from_str(text: &str) -> Result<Self, OrderError> {
        let mut all = [Verb::Restart, Verb::Reload, Verb::Stop].into_iter();
        all.find(|verb| verb.as_str() == text)
            .ok_or_else(|| OrderError(text.to_owned()))
    }
}

/// The form in records: the verb, a space and the serial number.
impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.serial)
    }
}

impl FromStr for Order {
    type Err = OrderError;

    fn from_str(text: &str) -> Result<Self, OrderError> {
        let (verb, serial) = text.split_once(' ').unwrap_or((text, ""));
        Ok(Order {
            verb: verb.parse()?,
            serial: serial.parse().map_err(|_| OrderError(text.to_owned()))?,
        })
    }
}
