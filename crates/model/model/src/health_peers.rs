//! Compares the health of a unit with that of the other instances of its service, before a restart.

use unitfile::UnitName;

use crate::{HealthStatus, MachineId, MachineStates};

/// The other instances of a unit's service that report their health. If they fail too, the cause is
/// probably outside of the unit.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// How many there are, without the unit itself.
    pub count: usize,
    /// How many of them are not ready.
    pub failing: usize,
    /// The one whose restart precedes that of the unit.
    pub ahead: Option<(UnitName, MachineId)>,
}

impl Peers {
    /// Returns the peers of a unit on a machine, from the `states` of its service.
    ///
    /// All machines derive the same order of restarts: a unit that is being restarted comes first, then
    /// the one with the fewest restarts. A unit that never recovers therefore holds up no other.
    pub fn in_service(
        states: &crate::SharedMap<UnitName, MachineStates>,
        unit: &UnitName,
        machine: &MachineId,
    ) -> Peers {
        let mut peers = Peers::default();
        let mut queue = Vec::new();
        for (name, states) in states {
            let is_of_service = service(name) == service(unit);
            for (id, state) in states.iter().filter(|_| is_of_service) {
                let Some(health) = &state.health else {
                    continue;
                };
                if (name, id) != (unit, machine) {
                    peers.count += 1;
                    peers.failing += usize::from(health.status != HealthStatus::Ready);
                }
                if health.recovering {
                    let is_waiting = health.status == HealthStatus::Unhealthy;
                    queue.push((is_waiting, health.restarts, name, id));
                }
            }
        }
        let first = queue.into_iter().min().map(|(.., name, id)| (name, id));
        let ahead = first.filter(|first| *first != (unit, machine));
        peers.ahead = ahead.map(|(name, id)| (name.clone(), id.clone()));
        peers
    }

    /// Whether the unit fails together with others, and they are the majority. The cause is then most
    /// likely something that all of them need, such as a database.
    pub fn fail_together(&self) -> bool {
        // both numbers include the unit itself
        let (failing, instances) = (self.failing + 1, self.count + 1);
        self.failing > 0 && 2 * failing > instances
    }
}

/// What the instances of a template have in common, and no other unit has.
fn service(unit: &UnitName) -> (&str, bool, &str) {
    (unit.prefix(), unit.instance().is_some(), unit.suffix())
}
