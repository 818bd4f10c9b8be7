//! The units that systemd must not forget until the ending of their run was read, and what it has
//! signalled about them.
//!
//! A `PropertiesChanged` signal has all changing properties of a service, so the latest signal replaces
//! the calls that would ask for them. It is decoded only when a property is needed.

use std::collections::BTreeMap;

use unitfile::UnitName;
use zbus::{DeserializeDict, Message, Type};

/// The units to which the present connection holds references, each with its latest signal. They are
/// lost with the connection.
#[derive(Debug, Default)]
pub(crate) struct References(BTreeMap<UnitName, Option<Message>>);

/// How the present run of a service is going.
#[derive(Debug, DeserializeDict, Type)]
#[zbus(signature = "a{sv}", rename_all = "PascalCase")]
pub(crate) struct ServiceRun {
    /// 0 if there is no main process.
    #[zbus(rename = "MainPID")]
    pub(crate) main_pid: u32,
    pub(crate) result: String,
    #[zbus(rename = "NRestarts")]
    pub(crate) restarts: u32,
}

impl References {
    /// Returns whether the reference is new. An earlier signal is forgotten, as it may be about another run.
    pub(crate) fn insert(&mut self, name: &UnitName) -> bool {
        self.0.insert(name.clone(), None).is_none()
    }

    /// Returns whether there was a reference.
    pub(crate) fn remove(&mut self, name: &UnitName) -> bool {
        self.0.remove(name).is_some()
    }

    pub(crate) fn contains(&self, name: &UnitName) -> bool {
        self.0.contains_key(name)
    }

    /// Keeps a `PropertiesChanged` signal. That of a unit without a reference would become wrong when
    /// systemd forgets the unit.
    pub(crate) fn keep_signal(&mut self, name: &UnitName, signal: &Message) {
        if let Some(latest) = self.0.get_mut(name) {
            *latest = Some(signal.clone());
        }
    }

    /// Returns what systemd has last signalled about a service, if anything.
    pub(crate) fn signalled_run(&self, name: &UnitName) -> Option<ServiceRun> {
        let body = self.0.get(name)?.as_ref()?.body();
        let (_interface, run, _invalidated): (&str, ServiceRun, Vec<&str>) =
            body.deserialize().ok()?;
        Some(run)
    }
}
