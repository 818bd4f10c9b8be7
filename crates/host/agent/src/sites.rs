//! Finds the sites and the ports of this machine's units, without the cluster's records.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use model::endpoints::Availability;
use model::{ActiveState, Requirements};
use unitfile::UnitName;

use crate::Agent;
use crate::blocking::run_blocking;

impl Agent {
    /// Returns the unit of each `Port=`. Unreadable unit files are left out.
    #[boxed::future]
    pub async fn declared_ports(&self) -> BTreeMap<u16, UnitName> {
        let files = Arc::clone(&self.files);
        let found = run_blocking(move || files.scan().unwrap_or_default()).await;
        let mut ports = BTreeMap::new();
        for (unit, found) in found.unwrap_or_default() {
            if let Some(version) = found.file.version().filter(|_| found.phase.is_launched()) {
                let options = version
                    .spec
                    .requirements
                    .with_ports(&self.files.ports(&unit));
                ports.extend(options.ports.iter().map(|port| (port.number, unit.clone())));
            }
        }
        ports
    }

    /// Returns the options and ports of the active units that have a domain.
    ///
    /// # Errors
    /// The unit files cannot be read, or systemd does not answer.
    #[boxed::future]
    pub async fn running_sites(&self) -> io::Result<Vec<(Requirements, Availability)>> {
        let files = Arc::clone(&self.files);
        let found = run_blocking(move || files.scan())
            .await?
            .map_err(io::Error::other)?;
        let versions = found
            .values()
            .filter(|unit| !unit.is_outdated)
            .filter_map(|unit| unit.file.version());
        let specs = Vec::from_iter(versions.map(|version| &version.spec).filter(|spec| {
            !spec.requirements.domains.is_empty() && !spec.names.record.is_template()
        }));
        let names = Vec::from_iter(specs.iter().map(|spec| spec.names.systemd.clone()));
        let statuses = self
            .systemd
            .status(&names)
            .await
            .map_err(io::Error::other)?;
        let (states, addresses) = (self.states(), self.addresses());
        let sites = specs.into_iter().filter_map(|spec| {
            let is_active =
                statuses.get(&spec.names.systemd)?.active_state() == ActiveState::Active;
            let availability = match states.get(&spec.names.record) {
                Some(state) if state.withdrawn => Availability::Withdrawn,
                Some(state) if !state.is_ready() => Availability::Down,
                // no health check runs before the machine has reached the cluster
                _ => Availability::Ready,
            };
            let requirements = spec
                .requirements
                .with_ports(&self.files.ports(&spec.names.record));
            let has_addresses = requirements
                .addresses
                .iter()
                .all(|address| addresses.get(&address.ip()) == Some(&true));
            (is_active && has_addresses).then_some((requirements, availability))
        });
        Ok(sites.collect())
    }
}
