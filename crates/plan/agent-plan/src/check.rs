//! The health checks that a machine runs, and their pace.

use std::sync::Arc;
use std::time::Duration;

use model::UnitSpec;
use model::glob::Pattern;
use model::requirements::{HealthCheck, Probe};

use crate::time::Pauses;
use crate::version::Version;

/// A unit that is starting is checked more often, so that it is ready soon after it answers.
const STARTING_PAUSES: Pauses = Pauses {
    first: Duration::from_millis(50),
    longest: Duration::from_secs(1),
};

/// The check of one run of a unit. It is repeated for as long as the machine lists it.
///
/// Results are reported as [`UnitEvent::Checked`](crate::UnitEvent::Checked). A success that follows a
/// success changes no verdict; several are reported together as [`Passed`](crate::UnitEvent::Passed).
#[derive(Debug, Clone, Copy)]
pub struct Check<'a> {
    /// The version of the unit.
    pub version: &'a Arc<Version>,
    /// The options of its check.
    pub options: &'a HealthCheck,
    /// The number of the run.
    pub run: u64,
    /// Until when the unit may take to pass its first check; none if it has a verdict.
    pub ready_by: Option<Duration>,
}

impl Check<'_> {
    /// Whether `other` competes with the unit for the port that is checked, so that it may answer
    /// in the unit's place.
    ///
    /// Two units with that `Port=` compete, unless they serve the port together:
    ///
    /// - One of them starts the other, as a proxy starts its backend.
    /// - The checked unit has an `Address=`, and `other` has none.
    /// - The checked unit follows `other` by `MachineOf=`.
    pub(crate) fn has_rival(&self, other: &UnitSpec) -> bool {
        let (Probe::Http { address, .. } | Probe::Tcp(address)) = &self.options.probe else {
            return false;
        };
        let competes = |unit: &UnitSpec, other: &UnitSpec| {
            let mut ports = unit.requirements.ports.iter();
            ports.any(|port| port.number == address.port)
                && !unit.starts.contains(&other.names.systemd)
        };
        let unit = &self.version.spec;
        let holds_address =
            !unit.requirements.addresses.is_empty() && other.requirements.addresses.is_empty();
        let mut peers = unit
            .requirements
            .peers
            .iter()
            .flat_map(|peer| Pattern::parse(&peer.pattern()));
        unit.names.record != other.names.record
            && competes(unit, other)
            && competes(other, unit)
            && !holds_address
            && !peers.any(|pattern| pattern.matches(other.names.record.as_str()))
    }
}

/// Returns the time to the next check of a unit that is starting, after this many failures.
pub fn starting_pause(options: &HealthCheck, failures: u32) -> Duration {
    STARTING_PAUSES.after(failures).min(options.interval)
}
