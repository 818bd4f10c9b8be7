//! What happens to units on their machines, apart from fleetd: clients, times, files and crashes.

use anyhow::Result;
use testkit::Rng;
use unitfile::{UnitName, UnitType};

use crate::machine::SimMachine;
use crate::units::{self, Catalog};

/// Something that starts or ends a unit behind the back of fleetd.
#[derive(Debug, Clone)]
pub(crate) enum Stimulus {
    /// Clients begin or cease to connect to a socket.
    Connections(UnitName, bool),
    /// The file of a path unit appears or disappears.
    File(UnitName, bool),
    /// The time in `OnCalendar=` has come.
    Elapse(UnitName),
    /// The process of a service with `Restart=` is killed.
    Crash(UnitName),
}

impl Stimulus {
    /// Chooses one; none if no unit of the catalog responds to any.
    pub(crate) fn random(rng: &mut Rng, catalog: &Catalog) -> Option<Stimulus> {
        let begins = rng.percent(75);
        let possible = catalog
            .names()
            .iter()
            .cloned()
            .filter_map(|unit| match unit.unit_type() {
                UnitType::Socket => Some(Stimulus::Connections(unit, begins)),
                UnitType::Path => Some(Stimulus::File(unit, begins)),
                UnitType::Timer => Some(Stimulus::Elapse(unit)),
                _ => units::is_restarted(unit.as_str()).then_some(Stimulus::Crash(unit)),
            });
        rng.choose(&Vec::from_iter(possible))
    }

    pub(crate) fn apply(&self, machine: &SimMachine) -> Result<()> {
        let systemd = machine.systemd();
        match self {
            Stimulus::Connections(socket, wait) => systemd.set_connections(socket, *wait),
            Stimulus::File(path, exists) => {
                machine.disk.set_state_file(path.stem(), *exists)?;
                systemd.notice_files();
            }
            Stimulus::Elapse(timer) => systemd.elapse(timer),
            // a service that fails while it stops stays failed, whatever `Restart=` says
            Stimulus::Crash(service) if systemd.jobs().contains_key(service) => {}
            Stimulus::Crash(service) => systemd.crash(service),
        }
        Ok(())
    }
}
