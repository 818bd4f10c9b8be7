//! Invariant: a fenced unit never runs with a lower fencing token than it has had before.

use std::collections::BTreeMap;

use model::MachineId;
use unitfile::UnitName;

use crate::machine::SimMachine;

/// The highest token with which each unit was seen running.
#[derive(Debug, Default)]
pub(crate) struct RisingTokens(BTreeMap<UnitName, i64>);

impl RisingTokens {
    pub(crate) fn check(&mut self, machines: &BTreeMap<MachineId, SimMachine>) -> Option<String> {
        for (id, machine) in machines {
            for unit in machine.running().into_keys() {
                let Some(token) = machine.disk.fencing_token(&unit) else {
                    continue;
                };
                let highest = self.0.entry(unit.clone()).or_default();
                if token < *highest {
                    return Some(format!(
                        "{unit} runs on {id} with the fencing token {token}, after {highest}"
                    ));
                }
                *highest = token;
            }
        }
        None
    }
}
