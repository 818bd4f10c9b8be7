//! Starts units on a machine that has booted and cannot reach the cluster's records.

use std::sync::Arc;

use agent_plan::Intent;
use model::MachineId;

use crate::agent::{Agent, AgentError};
use crate::driver::Driver;
use crate::last_schedule::LastSchedule;
use crate::unit_files::{Directories, ProvisionalUnits};

/// Whether the last schedule has any unit for [`Agent::start_isolated`].
pub fn has_units_to_start_alone(directories: &Directories, machine: &MachineId) -> bool {
    !LastSchedule::read(directories, machine)
        .versions()
        .is_empty()
}

impl Agent {
    /// Starts the units of the last schedule that can run on no other machine than this one, apart from
    /// those that fleetd has started since the machine booted. Call this before [`Agent::run`], which
    /// adopts them.
    ///
    /// # Errors
    /// The receipts of the unit files cannot be read.
    #[boxed::future]
    pub async fn start_isolated<'a>(
        self: &'a Arc<Self>,
        machine: &'a MachineId,
    ) -> Result<(), AgentError> {
        let saved = LastSchedule::read(&self.files.directories, machine).versions();
        if saved.is_empty() {
            return Ok(());
        }
        let mut driver = Driver::adopt(self, None).await?;
        let files = saved
            .iter()
            .map(|version| (version.hash, Arc::clone(&version.file)));
        driver.known_files = files.collect();
        let intents = driver.machine.intents_alone(&saved);
        let to_start = intents
            .units
            .iter()
            .filter(|(_, intent)| matches!(intent, Intent::Run { .. }));
        let units = Vec::from_iter(to_start.map(|(name, _)| name));
        if !units.is_empty() {
            tracing::warn!(
                ?units,
                "cannot reach the cluster's store: starting the units that can run on no other machine"
            );
            ProvisionalUnits::read(&self.files.directories).add(units, self.registry.epoch());
        }
        while !driver.act(&intents) {
            let news = driver.wait().await;
            driver.observe_news(news).await;
        }
        Ok(())
    }
}
