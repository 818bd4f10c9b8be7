//! A second plan is empty: a machine that has converged changes neither systemd nor its files,
//! even if it looks at all units again or its fleetd is restarted.

use std::collections::BTreeMap;
use std::time::Duration;

use fleetd::daemon::Shutdown;
use model::MachineId;
use systemd::Systemd as _;
use tokio::time::sleep;

use crate::cluster::SimCluster;
use crate::machine::SimMachine;

/// Time for a new fleetd to adopt its units and to publish their states.
const OBSERVATION: Duration = Duration::from_secs(3);

/// The fields of a unit state that are not compared, because they depend on when the agent started.
/// An agent looks for a unit's first crash only for a while.
const TRANSIENT_FIELDS: [&str; 3] = ["since", "crash", "start_failed"];

/// What is visible of a machine: a line for each file, field of a unit state, and running unit.
pub(crate) type Appearance = BTreeMap<String, String>;

impl SimCluster {
    /// Lets all machines plan again, one of them with a new fleetd. The cluster must have converged.
    pub(crate) async fn check_second_plan(&mut self) {
        let before = self.appearances();
        let restarted = self.rng.below(self.machines.len());
        for (index, machine) in self.machines.values_mut().enumerate() {
            machine.systemd().clear_calls();
            machine.systemd().changes().push_all();
            if index == restarted {
                self.trace
                    .log(format_args!("restarting fleetd on {}", machine.id));
                machine.stop_fleetd(Shutdown::KeepUnits).await;
                machine.start_fleetd().await;
            }
        }
        sleep(OBSERVATION).await;
        self.check_invariants().await;
        for (id, after) in self.appearances() {
            let calls = self.machines[&id].systemd().calls();
            let call = calls.first().map(|call| format!("calls \"{call}\""));
            if let Some(change) = call.or_else(|| find_change(&before[&id], &after)) {
                let violation = format_args!("the second plan of {id} is not empty: {change}");
                self.trace.record_violation(violation);
            }
        }
    }

    fn appearances(&self) -> BTreeMap<MachineId, Appearance> {
        let machines = self.machines.iter();
        machines
            .map(|(id, machine)| (id.clone(), self.appearance(machine)))
            .collect()
    }

    pub(crate) fn appearance(&self, machine: &SimMachine) -> Appearance {
        let mut appearance = machine.disk.files();
        // fleetd's notes about the cluster have revisions and times
        appearance.retain(|path, _| !path.starts_with("/receipts/."));
        for (unit, states) in &self.records().unit_states {
            let state = serde_json::json!(states.get(&machine.id));
            let fields = state.as_object().into_iter().flatten();
            let is_lasting =
                |(field, _): &(&String, _)| !TRANSIENT_FIELDS.contains(&field.as_str());
            for (field, value) in fields.filter(is_lasting) {
                appearance.insert(format!("\"{field}\" of {unit}"), value.to_string());
            }
        }
        for unit in machine.running().keys() {
            let text = machine.systemd().running_text(unit).unwrap_or_default();
            appearance.insert(format!("the running {unit}"), text);
        }
        appearance
    }
}

/// Describes the first difference.
pub(crate) fn find_change(before: &Appearance, after: &Appearance) -> Option<String> {
    let mut subjects = before.keys().chain(after.keys());
    let subject = subjects.find(|it| before.get(*it) != after.get(*it))?;
    let (before, after) = (before.get(subject), after.get(subject));
    Some(format!("{subject} is {after:?} instead of {before:?}"))
}
