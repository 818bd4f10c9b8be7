//! One unit or template, with its explanation and its latest events.

use api_types::v2::{Event, Explanation, UnitStatus};
use client::Client;
use unitfile::UnitName;

use crate::error::{Error, Result};
use crate::machine_index::MachineIndex;
use crate::unit_row::{self, UnitRow};

const EVENTS: usize = 15;

/// What the views and actions of a unit know about it.
pub(crate) struct UnitView {
    pub(crate) unit: UnitName,
    pub(crate) explanation: Explanation,
    /// Empty unless the unit is a template.
    pub(crate) instances: Vec<UnitStatus>,
    pub(crate) events: Vec<Event>,
    pub(crate) machines: MachineIndex,
}

impl UnitView {
    /// Reads a unit. As on the command line, `.service` may be left out.
    pub(crate) async fn read(client: &Client, name: &str) -> Result<Self> {
        let not_found = || Error::not_found("unit", name);
        let parsed = UnitName::parse(name).or_else(|_| UnitName::parse(&format!("{name}.service")));
        let unit = parsed.map_err(|_| not_found())?;
        let query = [("unit", pattern(&unit)), ("lines", EVENTS.to_string())];
        let (explanation, events, machines) = tokio::try_join!(
            client.explain(unit.as_str()),
            client.events(&query),
            MachineIndex::read(client)
        )?;
        let mut instances = Vec::new();
        if unit.is_template() {
            instances = client.unit_statuses().await?;
            instances.retain(|status| {
                UnitName::parse(&status.name)
                    .is_ok_and(|name| name != unit && name.template().as_ref() == Some(&unit))
            });
        }
        // instances can be submitted without their template
        let explanation =
            explanation.or_else(|| (!instances.is_empty()).then(Explanation::default));
        Ok(UnitView {
            unit,
            explanation: explanation.ok_or_else(not_found)?,
            instances,
            events,
            machines,
        })
    }

    pub(crate) fn name(&self) -> &str {
        self.unit.as_str()
    }

    pub(crate) fn status(&self) -> &UnitStatus {
        &self.explanation.status
    }

    /// The template of an instance, or else the unit itself.
    pub(crate) fn service(&self) -> UnitName {
        model::Rollout::service(&self.unit)
    }

    /// The unit on each of its machines, or the instances of a template. Problems come first.
    pub(crate) fn rows(&self, now: u64) -> Vec<UnitRow<'_>> {
        if self.instances.is_empty() {
            unit_row::rows([self.status()], now)
        } else {
            unit_row::rows(&self.instances, now)
        }
    }
}

/// Selects a unit, or a template with its instances.
pub(crate) fn pattern(unit: &UnitName) -> String {
    if unit.is_template() {
        unit.as_str().replace('\\', r"\\").replacen("@.", "@*.", 1)
    } else {
        unit.to_string()
    }
}
