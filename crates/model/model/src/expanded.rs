//! What systemd makes of the values in a unit file.

use std::collections::{BTreeMap, BTreeSet};

use unitfile::{UnitFile, UnitName, UnitOption, expand_specifiers};

use crate::files::words;

/// A file as systemd uses it: without the values that an empty one resets, and with the values of
/// specifiers and of the variables that it sets itself.
pub fn expanded(unit: &UnitName, file: &UnitFile) -> UnitFile {
    let assignments = Vec::from_iter(file.values("Service", "Environment").flat_map(words));
    // expand only short variables, which is enough for names and paths; long ones could multiply
    // the size of the file
    let short = assignments.iter().filter(|it| it.len() < 256);
    let variables = BTreeMap::from_iter(short.filter_map(|it| it.split_once('=')));
    let (mut options, mut reset) = (Vec::new(), BTreeSet::new());
    // read backwards, so that an empty value is seen before the values that it resets
    for option in file.read_options().iter().rev() {
        let key = (&option.section, &option.name);
        // systemd cannot reset dependencies
        reset.extend((option.value.is_empty() && option.section != "Unit").then_some(key));
        if reset.contains(&key) {
            continue;
        }
        let mut parts = option.value.split("${");
        let mut value = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let known = part
                .split_once('}')
                .and_then(|(name, rest)| Some([*variables.get(name)?, rest]));
            value.extend(known.unwrap_or(["${", part]));
        }
        options.push(UnitOption {
            value: expand_specifiers(&value, unit),
            ..option.clone()
        });
    }
    options.reverse();
    UnitFile::from_options(options).unwrap_or_else(|_| file.clone())
}
