//! A request, in one form for all routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::deployment::Content;
use model::volume::VolumeName;
use model::{
    ChangeSet, Cluster, Cordon, DesiredState, FileRecord, MachineId, MoveRequest, RecordChange,
    UnitRecord,
};
use unitfile::{Hash, UnitFile, UnitName};

/// What a request asks for.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// Its parts, which are judged together.
    pub edits: Vec<Edit>,
    /// Whether units with `Sticky=yes` are meant to leave their data (`--sticky`).
    pub sticky: bool,
    /// Where its unit files come from.
    pub source: Source,
}

/// Where the unit files of a change come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Source {
    /// A request for single units.
    #[default]
    Units,
    /// A deployment. Its plan has the findings about the files themselves, because it also sees their
    /// credentials and the unchanged units.
    Deployment {
        /// Whether the author accepts effects outside of the namespace (`--allow-shared`).
        allow_shared: bool,
    },
}

/// One thing that a request asks for.
#[derive(Debug, Clone)]
pub enum Edit {
    /// Creates a unit, or gives it this file.
    Store(UnitName, Arc<UnitFile>, DesiredState),
    /// Chooses the machine of a unit that a later edit creates.
    Place(UnitName, MachineId),
    /// Gives a unit this desired state.
    SetState(UnitName, DesiredState),
    /// Destroys a unit.
    Destroy(UnitName),
    /// Stops or restarts a unit on its machines.
    Interrupt(UnitName),
    /// Moves a unit to this machine.
    Move(UnitName, MachineId),
    /// Backs up the volumes of a unit.
    ReadData(UnitName),
    /// Restores, adopts or empties the volumes of a unit.
    ReplaceData(UnitName),
    /// Deletes directories of a volume.
    RemoveVolume(VolumeName),
    /// Sets or deletes the credential with this name.
    Credential(String),
    /// Sets a key of a machine's metadata. An empty value hides the key.
    Metadata(MachineId, String, String),
    /// Moves the units of a machine away.
    Drain(MachineId),
    /// Lets a machine take units again.
    Uncordon(MachineId),
    /// Drains and reboots a machine when its turn has come.
    Reboot(MachineId),
    /// Forgets a machine, or removes it from the cluster.
    Forget(MachineId),
}

impl Change {
    /// Creates a change whose author has accepted nothing.
    pub fn of(edits: impl IntoIterator<Item = Edit>) -> Self {
        Change {
            edits: Vec::from_iter(edits),
            ..Change::default()
        }
    }

    /// Creates the change that a deployment makes. `file` returns its unit files.
    pub fn of_deployment(
        content: &Content,
        file: impl Fn(&Hash) -> Option<Arc<UnitFile>>,
        allow_shared: bool,
    ) -> Self {
        let edits = content.units.iter().filter_map(|unit| {
            if unit.action.is_removal() {
                return Some(Edit::Destroy(unit.name.clone()));
            }
            let file = file(&unit.hash).filter(|_| unit.action.is_change())?;
            Some(Edit::Store(unit.name.clone(), file, unit.desired()))
        });
        Change {
            source: Source::Deployment { allow_shared },
            ..Change::of(edits)
        }
    }

    /// The names of the units that it destroys.
    pub(crate) fn destroyed(&self) -> BTreeSet<&str> {
        let units = self.edits.iter().filter_map(|edit| match edit {
            Edit::Destroy(unit) => Some(unit.as_str()),
            _ => None,
        });
        units.collect()
    }

    /// Returns the records as they would be before the scheduler has reacted, and what differs in them.
    pub(crate) fn applied_to(&self, cluster: &Cluster) -> (Cluster, ChangeSet) {
        let (mut changed, mut items) = (cluster.clone(), ChangeSet::default());
        for edit in &self.edits {
            for record in edit.clone().into_records(&changed, self.sticky) {
                changed.apply_tracked(record, &mut items);
            }
        }
        (changed, items)
    }
}

impl Edit {
    /// The unit that it names.
    pub(crate) fn unit(&self) -> Option<&UnitName> {
        match self {
            Edit::Store(unit, ..)
            | Edit::SetState(unit, _)
            | Edit::Place(unit, _)
            | Edit::Destroy(unit)
            | Edit::Interrupt(unit)
            | Edit::Move(unit, _)
            | Edit::ReadData(unit)
            | Edit::ReplaceData(unit) => Some(unit),
            _ => None,
        }
    }

    /// The records that it changes, as far as the scheduler reads them. A move or a drain happens at once:
    /// one that waits has the same effects later.
    fn into_records(self, cluster: &Cluster, drain_sticky: bool) -> Vec<RecordChange> {
        let revision = cluster.revision;
        let record =
            |unit, hash, desired| RecordChange::Unit(unit, Some(UnitRecord::new(hash, desired)));
        match self {
            Edit::Store(unit, file, desired) => {
                let hash = file.hash();
                vec![
                    RecordChange::File(hash, Some(FileRecord { file, revision })),
                    record(unit, hash, desired),
                ]
            }
            Edit::SetState(unit, desired) => {
                let stored = cluster.units.get(&unit);
                Vec::from_iter(stored.map(|stored| record(unit, stored.hash, desired)))
            }
            Edit::Place(unit, _) if cluster.units.contains_key(&unit) => Vec::new(),
            Edit::Place(unit, machine) => vec![RecordChange::Target(unit, Some(machine))],
            Edit::Destroy(unit) => {
                vec![
                    RecordChange::Unit(unit.clone(), None),
                    RecordChange::Destroyed(unit, Some(revision)),
                ]
            }
            Edit::Move(unit, machine) => vec![RecordChange::MoveRequest(
                unit,
                Some(MoveRequest {
                    machine,
                    force: true,
                }),
            )],
            Edit::Metadata(machine, key, value) => {
                vec![RecordChange::Metadata(machine, key, Some(value))]
            }
            Edit::Drain(machine) => {
                let cordon = Cordon {
                    drain: Some(u32::MAX),
                    drain_sticky,
                    ..Cordon::default()
                };
                vec![RecordChange::Cordon(machine, Some(cordon))]
            }
            Edit::Uncordon(machine) => vec![RecordChange::Cordon(machine, None)],
            Edit::Forget(machine) => {
                vec![
                    RecordChange::Machine(machine.clone(), None),
                    RecordChange::Forgotten(machine, true),
                ]
            }
            Edit::Interrupt(_)
            | Edit::ReadData(_)
            | Edit::ReplaceData(_)
            | Edit::RemoveVolume(_)
            | Edit::Credential(_)
            | Edit::Reboot(_) => Vec::new(),
        }
    }
}
