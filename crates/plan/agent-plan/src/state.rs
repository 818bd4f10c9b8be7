//! Everything that a machine remembers between two plans.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Status;
use model::volume::{Access, VolumeName};
use unitfile::UnitName;

use crate::claims::Claims;
use crate::inquiry::Inquiries;
use crate::intent::Basis;
use crate::plan::Note;
use crate::site_ports::SitePorts;
use crate::unit::Units;

/// The state that the stages share.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) units: Units,
    /// The basis of the latest intents.
    pub(crate) basis: Basis,
    pub(crate) departure: Option<Departure>,
    pub(crate) inquiries: Inquiries,
    /// The status of units for whose return others wait. They need not be the cluster's.
    pub(crate) dependencies: BTreeMap<UnitName, Status>,
    pub(crate) claims: Claims,
    pub(crate) site_ports: SitePorts,
    /// What the units of each managed volume may do.
    pub(crate) volumes: BTreeMap<VolumeName, Access>,
    /// The units whose processes the guard has paused.
    pub(crate) paused: BTreeSet<UnitName>,
    /// Whether systemd may know units that it did not know at the latest plan.
    pub(crate) has_new_units: bool,
    /// The notes that the next plan writes.
    pub(crate) notes: Vec<(UnitName, Note)>,
    /// The units whose state may have changed since it was last published.
    pub(crate) changed: BTreeSet<UnitName>,
}

/// The times of a machine that leaves the cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Departure {
    /// When units stop even if no other machine has started them.
    pub(crate) handovers_until: Duration,
    /// When the machine stops waiting for its units.
    pub(crate) deadline: Duration,
}
