//! Finds operations in a snapshot.

use unitfile::UnitName;

use crate::Cluster;
use crate::operation::Operation;

impl Cluster {
    /// The number of the next operation.
    pub fn next_operation_number(&self) -> u64 {
        let latest = self
            .operations
            .values()
            .map(|operation| operation.number)
            .max();
        latest.unwrap_or(0).saturating_add(1)
    }

    /// Finds an operation by its number, or the latest `scale` or `rebalance` by its subject.
    pub fn operation(&self, name: &str) -> Option<&Operation> {
        let all = self.operations.values();
        let named = all
            .filter(|operation| operation.kind.is_named_by_subject() && operation.subject == name);
        let latest = named
            .max_by_key(|operation| (operation.is_running(), operation.revision, operation.number));
        latest.or_else(|| self.operations.get(name))
    }

    /// Whether a machine may stop a unit at any moment to replace its data, or has just done so.
    pub fn is_data_being_replaced(&self, unit: &UnitName) -> bool {
        let running = self
            .operations
            .values()
            .filter(|operation| operation.is_running());
        running
            .filter_map(Operation::begun_replacement)
            .any(|step| step.unit == *unit)
    }

    /// The number of the latest deployment of a unit's set; 0 if there is none.
    pub fn latest_deployment_of(&self, unit: &str) -> u64 {
        let set = self.units.get(unit).and_then(|unit| unit.set.as_ref());
        let latest = set.and_then(|set| self.sets.get(set)?.latest());
        latest.map_or(0, |deployment| deployment.number)
    }
}
