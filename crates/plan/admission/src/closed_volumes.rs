//! Finds the volumes that a change closes for writing, and warns about their other writers: the
//! processes that write to a volume without belonging to its units.

use std::collections::BTreeMap;

use api_types::warning::{Finding, Warning, WarningKind};
use model::MachineId;
use model::volume::{Closing, OtherWriter, VolumeName};

use crate::Edit;
use crate::effects::{Effects, options};

/// A volume that moves, gets other data, or changes between a directory and an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedVolume {
    /// Its name.
    pub name: VolumeName,
    /// The machine that has the volume's valid data. It is registered.
    pub machine: MachineId,
    closing: Closing,
}

impl ClosedVolume {
    /// Judges the processes that write to the volume outside of its units.
    pub fn findings(&self, writers: &[OtherWriter]) -> Vec<Finding> {
        let here = |text: String| format!("on machine {}, {text}", self.machine.short());
        let ended = self.closing.describe_ended(&self.name, writers);
        let ended = ended.map(|text| WarningKind::OtherWriter.says(here(text)));
        let surviving = self.closing.describe_surviving(&self.name, writers);
        let surviving = surviving.map(|text| Warning::note(format!("Note: {}", here(text))));
        ended
            .into_iter()
            .chain(surviving)
            .map(Finding::from)
            .collect()
    }
}

pub(crate) fn find(effects: &Effects<'_>) -> Vec<ClosedVolume> {
    let replaced = effects.change.edits.iter().filter_map(|edit| match edit {
        Edit::ReplaceData(unit) => Some(unit),
        _ => None,
    });
    let moved = effects.moves.iter().map(|step| &step.unit);
    let units = moved.chain(effects.new_files.keys().copied());
    let units = units
        .map(|unit| (unit, false))
        .chain(replaced.map(|unit| (unit, true)));
    let mut closed = BTreeMap::new();
    for (unit, is_replaced) in units {
        let Some(volumes) = options(&effects.after, unit).and_then(|after| after.managed_volumes())
        else {
            continue;
        };
        for name in &volumes.names {
            let record = effects.present.volumes.managed(name);
            let Some(record) =
                record.filter(|record| effects.present.machines.contains_key(&record.machine))
            else {
                continue;
            };
            let target = effects.after.targets.get(unit);
            let leaves = target.is_some_and(|target| *target != record.machine);
            let (had_image, gets_image) = (record.has_image(), volumes.mode.is_replicated());
            if is_replaced || leaves || had_image != gets_image {
                let volume = ClosedVolume {
                    name: name.clone(),
                    machine: record.machine.clone(),
                    closing: if had_image || gets_image {
                        Closing::Image
                    } else {
                        Closing::Directory
                    },
                };
                closed.insert(name, volume);
            }
        }
    }
    closed.into_values().collect()
}
