//! Filters the journal, so that clients see only the entries of the cluster's units.
//!
//! The name of a unit is not enough: the machine may have had a `web.service` of its own before the
//! cluster's. So the filter also checks the time of each entry.

use std::time::Duration;

use agent::UnitHistory;
use front_plan::caddy::access_log_mark;
use hyper::body::Bytes;
use model::own_service::FRONT;
use serde::Deserialize;
use serde_json::{Map, Value};
use systemd::JournalQuery;

/// The fields that tell where an entry comes from. journald sets those that begin with `_`; of the
/// others, journalctl trusts those that systemd or root has set.
const FIELDS: [&str; 12] = [
    "MESSAGE",
    "PRIORITY",
    "SYSLOG_IDENTIFIER",
    "PODMAN_EVENT",
    "_PID",
    "_UID",
    "_SYSTEMD_UNIT",
    "_SYSTEMD_USER_UNIT",
    "UNIT",
    "USER_UNIT",
    "OBJECT_SYSTEMD_UNIT",
    "COREDUMP_UNIT",
];

/// Selects the entries of the cluster's units.
pub(super) struct AccessFilter {
    history: UnitHistory,
    /// Selects the front's lines that have this text, in place of the entries of units.
    access_log_mark: Option<String>,
    /// Fields that the client has not asked for.
    added_fields: Vec<&'static str>,
}

/// What an entry says about its origin. A field with several values is a list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Origin {
    #[serde(rename = "__REALTIME_TIMESTAMP")]
    time: String,
    #[serde(rename = "MESSAGE")]
    message: Value,
    #[serde(rename = "_PID")]
    pid: Value,
    #[serde(rename = "_UID")]
    uid: Value,
    #[serde(rename = "_SYSTEMD_UNIT")]
    unit: Value,
    #[serde(rename = "_SYSTEMD_USER_UNIT")]
    user_unit: Value,
    #[serde(rename = "UNIT")]
    by_systemd: Value,
    #[serde(rename = "USER_UNIT")]
    by_user_systemd: Value,
    #[serde(rename = "OBJECT_SYSTEMD_UNIT")]
    object: Value,
    #[serde(rename = "COREDUMP_UNIT")]
    core_dump: Value,
    /// podman logs each step of a container, between the lines of its program.
    #[serde(rename = "PODMAN_EVENT")]
    podman_event: Value,
    #[serde(rename = "SYSLOG_IDENTIFIER")]
    identifier: Value,
    #[serde(rename = "PRIORITY")]
    priority: Value,
}

impl AccessFilter {
    /// Adds the fields to `query` that the filter needs.
    pub(super) fn new(history: UnitHistory, query: &mut JournalQuery) -> Self {
        let mut added_fields = Vec::new();
        if !query.fields.is_empty() {
            added_fields.extend(FIELDS);
            added_fields.retain(|field| !query.fields.iter().any(|known| known == field));
            let added = added_fields.iter().map(|field| (*field).to_owned());
            query.fields.extend(added);
        }
        AccessFilter {
            history,
            access_log_mark: (!query.domain.is_empty()).then(|| access_log_mark(&query.domain)),
            added_fields,
        }
    }

    /// Returns the entry as the client may read it. `None` if it belongs to a unit of the machine, or
    /// is an event of podman.
    pub(super) fn apply(&self, line: Bytes) -> Option<Bytes> {
        let origin: Origin = serde_json::from_slice(&line).ok()?;
        let time = Duration::from_micros(origin.time.parse().ok()?);
        let is_selected = match &self.access_log_mark {
            Some(mark) => origin.unit == FRONT.name && origin.message.as_str()?.contains(mark),
            None => origin.units().any(|unit| self.history.covers(unit, time)),
        };
        if origin.is_podman_routine() || !is_selected {
            return None;
        }
        if self.added_fields.is_empty() {
            return Some(line);
        }
        let mut fields: Map<String, Value> = serde_json::from_slice(&line).ok()?;
        fields.retain(|name, _| !self.added_fields.contains(&name.as_str()));
        let mut line = serde_json::to_vec(&fields).ok()?;
        line.push(b'\n');
        Some(line.into())
    }
}

impl Origin {
    /// Whether the entry is an event of podman, or a note of the program that monitors a container.
    fn is_podman_routine(&self) -> bool {
        !self.podman_event.is_null() || (self.identifier == "conmon" && self.priority == "6")
    }

    /// The units that an entry is from or about. `UNIT` counts only in an entry of process 1, or in
    /// one with `USER_UNIT`, as a user's systemd writes it. `OBJECT_SYSTEMD_UNIT` and
    /// `COREDUMP_UNIT` count only in an entry of root.
    fn units(&self) -> impl Iterator<Item = &str> {
        let is_systemd = self.pid == "1" || !self.by_user_systemd.is_null();
        let systemd = [&self.by_systemd, &self.by_user_systemd];
        let root = [&self.object, &self.core_dump];
        let trusted = systemd
            .into_iter()
            .filter(move |_| is_systemd)
            .chain(root.into_iter().filter(|_| self.uid == "0"));
        let all = [&self.unit, &self.user_unit].into_iter().chain(trusted);
        all.flat_map(|value| match value {
            Value::Array(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        })
        .filter_map(Value::as_str)
    }
}
