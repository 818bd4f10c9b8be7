//! The programs that the cluster runs before and after its upgrade.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, ensure};
use integration::{Fleet, Machine};

use crate::chaos::evidence::note;

/// Changes fleetd's own units and the drop-ins of fenced units, and prints their names. The next
/// fleetd writes them again and reloads systemd, as it does for the files of an earlier release.
const OUTDATE_UNITS: &str = r#"
    cd /run/systemd/system
    for file in $(grep -ls '^# written by fleetd' fleet*) \
        $(grep -rls '^# written by fleetd because of Fence=' . /etc/systemd/system); do
        echo '# of an earlier release' >>"$file"
        echo "$file"
    done"#;

pub(super) struct Programs {
    /// The release that the cluster begins with, if it begins with an upgrade.
    previous: Option<Fleet>,
    last: Fleet,
    /// The names of the machines that have got `last` in place of `previous`.
    upgraded: Mutex<BTreeSet<String>>,
}

impl Programs {
    pub(super) fn new(previous: Option<Fleet>, last: Fleet) -> Programs {
        Programs {
            previous,
            last,
            upgraded: Mutex::default(),
        }
    }

    /// The programs that the cluster boots with.
    pub(super) fn first(&self) -> &Fleet {
        self.previous.as_ref().unwrap_or(&self.last)
    }

    /// Installs the last programs and restarts fleetd, as the package does.
    pub(super) fn install(&self, machine: &Machine) -> Result<()> {
        let name = machine.name();
        let mut upgraded = self.upgraded.lock().unwrap_or_else(PoisonError::into_inner);
        match &self.previous {
            Some(previous) if upgraded.insert(name.to_owned()) => {
                let folder = previous.programs().display();
                note(&format!("{name}: upgrade from {folder}"));
            }
            _ => {
                let files = machine.read(["sh", "-ec", OUTDATE_UNITS])?.lines().count();
                ensure!(
                    files > 0,
                    "found no units that fleetd has written on {name}"
                );
                note(&format!(
                    "{name}: no change of release; the same programs, with {files} outdated units"
                ));
            }
        }
        machine.replace_fleet(&self.last.clone().conf(format!("metadata=name={name}")))
    }
}
