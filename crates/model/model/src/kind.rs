//! What kind of unit a file describes: a service, a job, or a unit that starts another one.

use unitfile::{UnitFile, UnitName, UnitType, expand_specifiers};

use crate::ActiveState;

/// The kind of a unit, as far as the cluster treats the kinds differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// A service that is expected to keep running, unless a timer has started it.
    Service {
        /// Whether its file says that it keeps running even then, as with `Restart=always`.
        keeps_running: bool,
    },
    /// A service that ends by itself (`Type=oneshot`).
    Job {
        /// `RemainAfterExit=`: the unit stays active after its run.
        remains: bool,
    },
    /// A timer, socket or path unit, with the unit that it starts. A template starts none.
    Trigger(Option<UnitName>),
    /// A mount, target or any other unit.
    Other,
}

impl Kind {
    /// Returns the kind of the unit with this name and file.
    pub fn of(name: &UnitName, file: &UnitFile) -> Kind {
        let value = |option| file.values("Service", option).last().unwrap_or_default();
        let remains = file.is_enabled("Service", "RemainAfterExit");
        let trigger = |section, option| Kind::Trigger(activated_unit(name, file, section, option));
        match name.unit_type() {
            UnitType::Service if is_job(file) => Kind::Job { remains },
            UnitType::Service => Kind::Service {
                keeps_running: remains
                    || value("Restart") == "always"
                    || !matches!(value("Type"), "" | "simple" | "exec" | "idle"),
            },
            UnitType::Timer => trigger("Timer", "Unit"),
            UnitType::Path => trigger("Path", "Unit"),
            UnitType::Socket => trigger("Socket", "Service"),
            _ => Kind::Other,
        }
    }

    /// Whether the unit ends by itself (`Type=oneshot`).
    pub fn is_job(&self) -> bool {
        matches!(self, Kind::Job { .. })
    }

    /// The unit that a timer, socket or path unit starts.
    pub fn activated_unit(&self) -> Option<&UnitName> {
        match self {
            Kind::Trigger(unit) => unit.as_ref(),
            _ => None,
        }
    }

    /// Whether a unit in this state is in a run that ends by itself. `by_timer`: a timer has started it.
    pub fn is_running_job(&self, state: ActiveState, by_timer: bool) -> bool {
        match self {
            Kind::Job { .. } => state == ActiveState::Activating,
            Kind::Service {
                keeps_running: false,
            } => by_timer && matches!(state, ActiveState::Activating | ActiveState::Active),
            _ => false,
        }
    }
}

/// Whether a service with this file is a [job](Kind::Job).
pub(crate) fn is_job(file: &UnitFile) -> bool {
    file.values("Service", "Type").last() == Some("oneshot")
}

fn activated_unit(
    name: &UnitName,
    file: &UnitFile,
    section: &str,
    option: &str,
) -> Option<UnitName> {
    match file.values(section, option).last() {
        _ if name.is_template() => None,
        Some(value) if !value.is_empty() => UnitName::parse(&expand_specifiers(value, name)).ok(),
        _ => UnitName::parse(&format!("{}.service", name.stem())).ok(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn active_service_of_a_timer_is_a_running_job_unless_it_keeps_running() {
        let name = UnitName::parse("backup.service").unwrap();
        for (option, is_running) in [
            ("Type=exec", true),
            ("Restart=on-failure", true),
            ("Restart=always", false),
            ("Type=notify", false),
            ("RemainAfterExit=Yes", false),
            ("Type=oneshot\nRemainAfterExit=yes", false),
        ] {
            let file = UnitFile::parse(format!("[Service]\n{option}\n").as_bytes()).unwrap();
            let kind = Kind::of(&name, &file);
            let runs = |by_timer| kind.is_running_job(ActiveState::Active, by_timer);
            assert_eq!((runs(true), runs(false)), (is_running, false), "{option}");
        }
    }
}
