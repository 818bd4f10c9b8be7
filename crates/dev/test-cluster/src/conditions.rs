//! Lines about what machines have checked.

use model::RecordChange;
use model::condition::{Checker, Checks, Condition, Subject};

use crate::{TestCluster, machine_id};

impl TestCluster {
    /// `finds a,b user:postgres false REASON`: machines publish a condition.
    pub(crate) fn finds(&mut self, machines: &str, subject: &str, status: &str, reason: &[&str]) {
        let condition = match status.parse() {
            Ok(true) => Condition::passed(),
            Ok(false) => Condition::failed(reason.join(" ")),
            Err(_) => Condition::unknown(reason.join(" ")),
        };
        let subject: Subject = subject.parse().unwrap();
        for id in machines.split(',').map(machine_id) {
            let known = self.cluster.condition(&id, &subject);
            let was_true = known.is_some_and(Condition::is_true) && subject.endpoint().is_some();
            let condition = Condition {
                true_until: was_true.into(),
                ..condition.clone()
            };
            self.apply(RecordChange::Condition(
                id,
                subject.clone(),
                Some(condition),
            ));
        }
    }

    /// The leader asks all machines to check the needs of the units.
    pub(crate) fn checks_needs(&mut self) {
        let subjects = self.cluster.needs.keys().cloned().collect();
        self.apply(RecordChange::Checks(
            Checker::All,
            Some(Checks { subjects }),
        ));
    }

    /// A machine registers the address of its endpoints.
    pub(crate) fn address(&mut self, id: &str, address: &str) {
        let mut machine = self.cluster.machines[id].clone();
        address.clone_into(&mut machine.address);
        self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
    }
}
