//! Finds the unit because of which systemd has given up a start job. The job's result is only
//! `dependency`.

use std::collections::{BTreeSet, VecDeque};
use std::time::SystemTime;

use model::ActiveState;
use unitfile::UnitName;

use crate::dbus::{DbusSystemd, UNIT};
use crate::journal::Subject;
use crate::{Systemd, object_path};

/// The properties with the units that a start needs.
const REQUIREMENTS: [&str; 3] = ["Requires", "Requisite", "BindsTo"];

impl DbusSystemd {
    /// Names the unit that has failed among those which `name` needs, directly or through others.
    /// If none has, names those that are not active.
    pub(crate) async fn explain_dependency(
        &self,
        name: &UnitName,
        started_at: SystemTime,
    ) -> Option<String> {
        let mut seen = BTreeSet::from([name.clone()]);
        let mut open = VecDeque::from([name.clone()]);
        let mut inactive = Vec::new();
        while let Some(unit) = open.pop_front() {
            let mut required = self.required_units(&unit).await?;
            required.retain(|name| seen.insert(name.clone()));
            for (required, status) in self.status(&required).await.ok()? {
                match status.active_state() {
                    ActiveState::Failed | ActiveState::Restarting => {
                        let line = self
                            .explain(&required, Subject::FailedRun(started_at))
                            .await;
                        let line = line.map(|line| format!(": {line}")).unwrap_or_default();
                        return Some(format!("dependency {required} has failed{line}"));
                    }
                    ActiveState::Inactive => {
                        inactive.push(required.to_string());
                        open.push_back(required);
                    }
                    _ => {}
                }
            }
        }
        (!inactive.is_empty()).then(|| format!("dependency not active: {}", inactive.join(", ")))
    }

    async fn required_units(&self, name: &UnitName) -> Option<Vec<UnitName>> {
        let path = object_path::path_of_unit(name.as_str());
        let mut required = Vec::new();
        for property in REQUIREMENTS {
            let names: Vec<String> = self.property(&path, UNIT, property).await.ok()?;
            required.extend(names.iter().filter_map(|name| UnitName::parse(name).ok()));
        }
        Some(required)
    }
}
