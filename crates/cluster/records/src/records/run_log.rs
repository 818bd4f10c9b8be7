//! `run/<unit>/<machine>`: the last runs of a job on a machine, or the stamp of a timer.

use model::MachineId;
use model::run::RunLog;
use unitfile::UnitName;

use super::Record;

/// Written by the machine, without a lease. The API deletes it with the unit.
impl Record for RunLog {
    const PREFIX: &'static str = "run/";
    type Id = (UnitName, MachineId);
}
