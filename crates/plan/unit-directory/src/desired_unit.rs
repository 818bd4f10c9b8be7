//! One unit as a directory describes it.

use model::{DesiredState, Kind, Requirements, UnitSpec};
use unitfile::{UnitFile, UnitName};

/// A unit as the cluster is to have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredUnit {
    /// The name of the unit.
    pub name: UnitName,
    /// The unit file, with its drop-ins.
    pub file: UnitFile,
    /// The desired state. `Loaded` means that `apply` does not start the unit. If an operator has
    /// started it and its file is unchanged, it keeps running.
    pub state: DesiredState,
    /// The timer, socket or path unit that starts it.
    pub started_by: Option<UnitName>,
}

impl DesiredUnit {
    pub(crate) fn kind(&self) -> Kind {
        Kind::of(&self.name, &self.file)
    }

    pub(crate) fn spec(&self) -> UnitSpec {
        UnitSpec::new(&self.name, &self.file)
    }

    pub(crate) fn requirements(&self) -> Requirements {
        Requirements::from_unit_file(&self.name, &self.file)
    }
}
