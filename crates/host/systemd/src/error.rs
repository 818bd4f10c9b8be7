//! Why a call to systemd failed.

use zbus::DBusError;

/// An error of a call to systemd.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SystemdError {
    /// systemd or its bus cannot be reached at the moment. The call may have taken effect.
    #[error("{operation}: systemd cannot be reached")]
    Unreachable {
        /// The D-Bus method.
        operation: &'static str,
        /// The error of the connection.
        #[source]
        source: zbus::Error,
    },
    /// systemd refused the call.
    #[error("{message}")]
    Refused {
        /// The name of the D-Bus error, such as `org.freedesktop.systemd1.NoSuchUnit`.
        name: String,
        /// The message of the D-Bus error.
        message: String,
    },
    /// A socket, timer or path unit cannot start because the unit that it activates is not on this
    /// machine.
    #[error(
        "{missing}, which {unit} activates, is not on this machine; load or start {missing} as well, and add MachineOf={missing} to [X-Fleet] in {unit}"
    )]
    TriggeredUnitMissing {
        /// The socket, timer or path unit.
        unit: String,
        /// The unit that it activates.
        missing: String,
    },
    /// The reply does not have the documented type.
    #[error("{operation}: malformed reply from systemd")]
    MalformedReply {
        /// The D-Bus method or property.
        operation: &'static str,
        /// The error of the decoder.
        #[source]
        source: zbus::Error,
    },
}

/// journald or journalctl has not answered in time. The journal may still have the entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the journal does not answer")]
pub struct JournalBusy;

impl SystemdError {
    /// Tells a refusal by systemd from a failure of the bus.
    pub(crate) fn from_call(operation: &'static str, error: zbus::Error) -> SystemdError {
        match error {
            zbus::Error::MethodError(name, message, _) if !is_bus_error(&name) => {
                SystemdError::Refused {
                    message: message.unwrap_or_else(|| name.to_string()),
                    name: name.to_string(),
                }
            }
            // zbus has a type of its own for errors with standard names
            zbus::Error::FDO(error)
                if !is_bus_error(&error.name()) || is_rate_limit(operation, &error) =>
            {
                SystemdError::Refused {
                    message: error.description().unwrap_or_default().to_owned(),
                    name: error.name().to_string(),
                }
            }
            source => SystemdError::Unreachable { operation, source },
        }
    }

    /// Whether systemd refused the call because it does not have the unit in memory.
    pub fn is_no_such_unit(&self) -> bool {
        matches!(self, SystemdError::Refused { name, .. } if name.ends_with(".NoSuchUnit"))
    }

    /// Whether systemd refused a job because it would wait for itself, perhaps through other queued jobs.
    pub fn is_cycle(&self) -> bool {
        matches!(self, SystemdError::Refused { name, .. } if name.ends_with(".TransactionOrderIsCyclic"))
    }

    /// Whether the same call may succeed later without a change to the unit.
    pub fn is_transient(&self) -> bool {
        match self {
            SystemdError::Refused { name, .. } => {
                let name = name.rsplit('.').next().unwrap_or_default();
                TEMPORARY_REFUSALS.contains(&name)
            }
            _ => true,
        }
    }
}

/// The errors with which systemd refuses a reload for the time being: `/run` has less than 16 MiB of
/// free space, or there were too many reloads (`ReloadLimitBurst=`).
const TEMPORARY_REFUSALS: [&str; 2] = ["DiskFull", "LimitsExceeded"];

/// Whether systemd itself has returned an error that dbus-daemon also uses for its own limits.
fn is_rate_limit(operation: &str, error: &zbus::fdo::Error) -> bool {
    operation == "Reload" && matches!(error, zbus::fdo::Error::LimitsExceeded(_))
}

/// Whether the bus itself returned this error because systemd does not respond.
fn is_bus_error(name: &str) -> bool {
    const BUS_ERRORS: [&str; 7] = [
        "NoReply",
        "Disconnected",
        "Timeout",
        // systemd was not on the bus for 25 s
        "TimedOut",
        "ServiceUnknown",
        "NameHasNoOwner",
        "LimitsExceeded",
    ];
    name.strip_prefix("org.freedesktop.DBus.Error.")
        .is_some_and(|error| BUS_ERRORS.contains(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(operation: &'static str, error: zbus::fdo::Error) -> SystemdError {
        SystemdError::from_call(operation, zbus::Error::FDO(Box::new(error)))
    }

    #[test]
    fn refusals_of_a_reload_and_errors_of_the_bus_are_transient() {
        let limit = "Reload() request rejected due to rate limit.";
        let limited = error("Reload", zbus::fdo::Error::LimitsExceeded(limit.to_owned()));
        assert!(limited.is_transient());
        assert_eq!(limited.to_string(), limit);

        let timed_out = zbus::fdo::Error::TimedOut("Failed to activate service".to_owned());
        let timed_out = error("StartUnit", timed_out);
        assert!(matches!(timed_out, SystemdError::Unreachable { .. }));

        let refused = |name: &str| SystemdError::Refused {
            name: format!("org.freedesktop.systemd1.{name}"),
            message: String::new(),
        };
        assert!(refused("DiskFull").is_transient());
        assert!(!refused("BadUnitSetting").is_transient());
    }
}
