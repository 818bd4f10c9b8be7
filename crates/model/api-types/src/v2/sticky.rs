//! The data that a unit with `Sticky=yes` leaves behind when it is moved.

use serde::{Deserialize, Serialize};
use unitfile::{UnitFile, UnitName, expand_specifiers};

use model::Cluster;
use model::text::names;

/// A unit whose data is on its machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StickyUnit {
    /// The name of the unit.
    pub name: String,
    /// The directories of its `StateDirectory=`. It may keep data elsewhere, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<String>,
}

impl StickyUnit {
    /// Describes a unit of the cluster. `None` unless it is sticky and runs on one machine.
    pub fn find(cluster: &Cluster, name: &UnitName) -> Option<StickyUnit> {
        let unit = cluster.units.get(name)?;
        let requirements = unit.requirements.as_ref()?;
        let file = &cluster.files.get(&unit.hash)?.file;
        (requirements.sticky && !requirements.global).then(|| StickyUnit::new(name, file))
    }

    fn new(name: &UnitName, file: &UnitFile) -> StickyUnit {
        let mut directories = Vec::new();
        for value in file.values("Service", "StateDirectory") {
            if value.is_empty() {
                directories.clear();
            }
            // what follows a colon is a symbolic link
            let paths = value
                .split_whitespace()
                .filter_map(|it| it.split(':').next());
            let absolute = |path| format!("/var/lib/{}", expand_specifiers(path, name));
            directories.extend(paths.map(absolute));
        }
        StickyUnit {
            name: name.to_string(),
            directories,
        }
    }

    /// Names the data of units: `the data of db.service (/var/lib/db)`. `None` without units.
    pub fn describe_data(units: &[StickyUnit]) -> Option<String> {
        let describe = |unit: &StickyUnit| match unit.directories.as_slice() {
            [] => unit.name.clone(),
            directories => format!("{} ({})", unit.name, directories.join(", ")),
        };
        let described: Vec<String> = units.iter().map(describe).collect();
        let described: Vec<&str> = described.iter().map(String::as_str).collect();
        (!units.is_empty()).then(|| format!("the data of {}", names(&described)))
    }
}
