//! Invariant: the registry has what API clients were told, and never loses an acknowledged write.

use std::collections::BTreeMap;

use model::Cluster;
use unitfile::UnitName;

use crate::workload::{Response, UnitValue};

/// The possible values of each unit. An acknowledged write leaves one; an indeterminate write adds
/// one.
#[derive(Debug, Default)]
pub(crate) struct AcknowledgedWrites(BTreeMap<UnitName, Vec<UnitValue>>);

impl AcknowledgedWrites {
    /// Records the response to a write.
    pub(crate) fn record(&mut self, unit: &UnitName, value: UnitValue, response: Response) {
        let possible_values = self.0.entry(unit.clone()).or_insert_with(|| vec![None]);
        match response {
            Response::Success => *possible_values = vec![value],
            Response::Refused => {}
            Response::Failed => possible_values.push(value),
        }
    }

    /// Finds a unit whose record has none of its possible values.
    pub(crate) fn check(&self, cluster: &Cluster) -> Option<String> {
        self.0.iter().find_map(|(unit, possible_values)| {
            let record = cluster.units.get(unit);
            let value = record.map(|record| (record.hash, record.desired));
            (!possible_values.contains(&value)).then(|| {
                format!("{unit} is {value:?}; according to the responses it is {possible_values:?}")
            })
        })
    }
}
