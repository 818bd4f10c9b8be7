//! The machines of the cluster, with the names that people use for them.

use std::collections::BTreeMap;

use api_types::v2::{LostMachine, MachineSummary};
use client::{Client, ClientError, MachineNames};
use maud::{Markup, html};

use crate::error::{Error, Result};
use crate::links::machine_path;
use crate::widgets::Health;

/// All machines by ID, also those that are lost.
pub(crate) struct MachineIndex {
    rows: BTreeMap<String, MachineRow>,
    names: MachineNames,
}

/// A machine as views show it.
#[derive(Default)]
pub(crate) struct MachineRow {
    /// The hostname if it is unique, otherwise the beginning of the ID.
    pub(crate) name: String,
    pub(crate) summary: MachineSummary,
    pub(crate) lost: Option<LostMachine>,
}

impl MachineIndex {
    pub(crate) async fn read(client: &Client) -> std::result::Result<Self, ClientError> {
        let (machines, lost) =
            tokio::try_join!(client.machine_summaries(), client.lost_machines())?;
        Ok(MachineIndex::new(machines, lost))
    }

    pub(crate) fn new(machines: Vec<MachineSummary>, lost: Vec<LostMachine>) -> Self {
        let mut rows: BTreeMap<String, MachineRow> = BTreeMap::new();
        let names = MachineNames::new(&machines);
        for summary in machines {
            let row = rows.entry(summary.machine_id.clone()).or_default();
            row.summary = summary;
        }
        for lost in lost {
            let row = rows.entry(lost.machine_id.clone()).or_default();
            row.summary.machine_id.clone_from(&lost.machine_id);
            row.lost = Some(lost);
        }
        for (id, row) in &mut rows {
            row.name = names.get(id).unwrap_or(short_id(id)).to_owned();
        }
        MachineIndex { rows, names }
    }

    /// A reason that the cluster has given, with the names of machines in place of their IDs.
    pub(crate) fn reason(&self, text: &str) -> String {
        self.names.in_text(text)
    }

    pub(crate) fn offline(&self) -> usize {
        self.iter().filter(|it| !it.summary.live).count()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &MachineRow> {
        self.rows.values()
    }

    /// Finds a machine by its ID, its name or the first eight characters of its ID.
    pub(crate) fn find(&self, text: &str) -> Result<&MachineRow> {
        let named = || {
            self.iter()
                .find(|row| row.name == text || short_id(row.id()) == text)
        };
        self.rows
            .get(text)
            .or_else(named)
            .ok_or_else(|| Error::not_found("machine", text))
    }

    pub(crate) fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.rows.get(id).map_or(short_id(id), |row| &row.name)
    }

    /// The name of a machine, as a link if the cluster still has it.
    pub(crate) fn link(&self, id: &str) -> Markup {
        self.rows
            .get(id)
            .map_or_else(|| html! { (short_id(id)) }, MachineRow::link)
    }
}

impl MachineRow {
    pub(crate) fn id(&self) -> &str {
        &self.summary.machine_id
    }

    pub(crate) fn path(&self) -> String {
        machine_path(self.id())
    }

    pub(crate) fn link(&self) -> Markup {
        html! { a href=(self.path()) { (self.name) } }
    }

    /// The state of the machine itself, whatever its units do.
    pub(crate) fn state(&self) -> (Health, &'static str) {
        let is_announced = self.lost.as_ref().is_some_and(|lost| lost.announced);
        let is_online = self.summary.live;
        match (is_online, &self.summary.cordon) {
            (true, _) if is_announced => (Health::Busy, "leaving"),
            (true, None) if self.summary.unstable.is_some() => (Health::Warning, "unstable"),
            (true, None) if self.summary.witness => (Health::Good, "witness"),
            (true, None) => (Health::Good, "online"),
            (true, Some(cordon)) if cordon.drain.is_some() => (Health::Idle, "draining"),
            (true, Some(_)) => (Health::Idle, "cordoned"),
            (false, cordon) if is_announced || cordon.is_some() => (Health::Warning, "off"),
            (false, _) => (Health::Bad, "lost"),
        }
    }

    pub(crate) fn badge(&self) -> Markup {
        let (health, state) = self.state();
        health.badge(state)
    }
}

fn short_id(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}
