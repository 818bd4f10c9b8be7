//! Finds the addresses that a service may reach on this machine, before systemd has loaded it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use agent_plan::Version;
use dns::AddressFilter;
use unitfile::UnitFile;

use super::DROP_IN_NAME;
use crate::unit_files::Directories;

/// Where `systemctl set-property` and packages put their files.
const CONTROL: [&str; 2] = ["/etc/systemd/system.control", "/run/systemd/system.control"];
const PACKAGES: &str = "/usr/lib/systemd/system";

/// Returns the filter from a service's own file, the machine's drop-ins for it, and its slices.
pub(super) fn of_service(version: &Version, directories: &Directories) -> AddressFilter {
    let own = [&directories.units, &directories.runtime_units].map(PathBuf::as_path);
    let search_path = [&CONTROL.map(Path::new)[..], &own, &[Path::new(PACKAGES)]].concat();
    let name = &version.spec.names.systemd;
    let template = name
        .instance()
        .map(|_| format!("{}@.service", name.prefix()));
    // `service.d` has the drop-ins for all services
    let names = [name.as_str(), "service"]
        .into_iter()
        .chain(template.as_deref());
    let drop_ins = read_drop_ins(&search_path, names);
    let files = Vec::from_iter([&*version.file].into_iter().chain(&drop_ins));
    let mut filter = AddressFilter::default();
    add(&mut filter, "Service", &files);

    for slice in slices_of(&files) {
        let file = search_path
            .iter()
            .find_map(|directory| read(&directory.join(&slice)));
        let drop_ins = read_drop_ins(&search_path, [slice.as_str()].into_iter());
        let slice_files = Vec::from_iter(file.iter().chain(&drop_ins));
        add(&mut filter, "Slice", &slice_files);
    }
    filter
}

/// The slices whose filters apply to the service with these files. For `Slice=a-b.slice` they are
/// `a.slice`, `a-b.slice` and the root, `-.slice`.
fn slices_of(files: &[&UnitFile]) -> Vec<String> {
    let values = files
        .iter()
        .flat_map(|file| file.values("Service", "Slice"));
    let own = values.last().and_then(|name| name.strip_suffix(".slice"));
    let own = own.unwrap_or("system");
    let parents = own.match_indices('-').map(|(end, _)| &own[..end]);
    let stems = parents.chain([own, "-"]);
    stems.map(|stem| format!("{stem}.slice")).collect()
}

fn add(filter: &mut AddressFilter, section: &str, files: &[&UnitFile]) {
    let values = |option| {
        files
            .iter()
            .flat_map(move |file| file.values(section, option))
    };
    filter.add(values("IPAddressAllow"), values("IPAddressDeny"));
}

/// Reads the drop-ins of `units` from the search path, sorted by name as systemd applies them. Of
/// several files with one name, the first counts. fleetd's drop-in for DNS names is left out.
fn read_drop_ins<'a>(search_path: &[&Path], units: impl Iterator<Item = &'a str>) -> Vec<UnitFile> {
    let mut found = BTreeMap::new();
    for unit in units {
        for directory in search_path {
            let Ok(entries) = fs::read_dir(directory.join(format!("{unit}.d"))) else {
                continue;
            };
            for entry in entries.flatten() {
                found.entry(entry.file_name()).or_insert(entry.path());
            }
        }
    }
    found.retain(|name, path| {
        name != DROP_IN_NAME
            && path
                .extension()
                .is_some_and(|extension| extension == "conf")
    });
    found.values().filter_map(|path| read(path)).collect()
}

fn read(path: &Path) -> Option<UnitFile> {
    UnitFile::parse(&fs::read(path).ok()?).ok()
}
