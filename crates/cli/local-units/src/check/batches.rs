//! Splits the files of a directory into requests that a server accepts.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{CheckRequest, CheckedFile};
use model::limits::CHECKED_FILES;
use unitfile::{UnitName, drop_in_targets};

/// The size of the files of one request, well below the limit of its body.
const MAX_BYTES: usize = 2 << 20;

/// Returns requests that check all units together. Each has the files that systemd reads for its units.
pub(super) fn split(request: &CheckRequest) -> Vec<CheckRequest> {
    // by the name of the unit, or of the drop-in directory
    let mut files: BTreeMap<&str, Vec<&CheckedFile>> = BTreeMap::new();
    for file in &request.files {
        let directory = file.path.split('/').next().unwrap_or_default();
        files.entry(directory).or_default().push(file);
    }
    let instances = BTreeSet::from_iter(request.instances.iter().map(String::as_str));
    let names = files.keys().chain(&instances);
    let units: BTreeSet<UnitName> = names.flat_map(|name| UnitName::parse(name)).collect();
    // a template comes with its instances; alone, systemd would check an invented one
    let instantiated: BTreeSet<UnitName> = units.iter().filter_map(UnitName::template).collect();
    let mut batches: Vec<Batch<'_>> = Vec::new();
    for unit in units.difference(&instantiated) {
        let own = [Some(unit.clone()), unit.template()].into_iter().flatten();
        let drop_ins = drop_in_targets(unit)
            .into_iter()
            .map(|target| target + ".d");
        let sources = own.map(|name| name.to_string()).chain(drop_ins);
        let needed = Vec::from_iter(
            sources
                .filter_map(|source| files.get(source.as_str()))
                .flatten()
                .copied(),
        );
        if batches
            .last()
            .is_none_or(|batch| !batch.has_room_for(&needed))
        {
            batches.push(Batch::default());
        }
        if let Some(batch) = batches.last_mut() {
            batch.add(&needed, instances.get(unit.as_str()).copied());
        }
    }
    batches.into_iter().map(Batch::into_request).collect()
}

#[derive(Default)]
struct Batch<'a> {
    files: BTreeMap<&'a str, &'a CheckedFile>,
    instances: Vec<String>,
    bytes: usize,
}

impl<'a> Batch<'a> {
    fn has_room_for(&self, files: &[&CheckedFile]) -> bool {
        let bytes: usize = files.iter().map(|file| file.text.len()).sum();
        self.files.len() + files.len() <= CHECKED_FILES.max
            && self.instances.len() < CHECKED_FILES.max
            && self.bytes + bytes <= MAX_BYTES
    }

    fn add(&mut self, files: &[&'a CheckedFile], instance: Option<&str>) {
        for file in files {
            if self.files.insert(&file.path, file).is_none() {
                self.bytes += file.text.len();
            }
        }
        self.instances.extend(instance.map(str::to_owned));
    }

    fn into_request(self) -> CheckRequest {
        CheckRequest {
            files: self.files.into_values().cloned().collect(),
            instances: self.instances,
            addresses: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_has_the_template_and_the_drop_ins_of_its_units() {
        let plain = (0..CHECKED_FILES.max).map(|number| format!("a{number}.service"));
        let others = ["service.d/a.conf", "web@.service", "web@1.service.d/b.conf"];
        let file = |path| CheckedFile {
            path,
            text: String::new(),
        };
        let batches = split(&CheckRequest {
            files: plain.chain(others.map(str::to_owned)).map(file).collect(),
            instances: vec!["web@1.service".to_owned()],
            addresses: Vec::new(),
        });
        let [first, second] = &batches[..] else {
            panic!("{} requests", batches.len());
        };
        let has = |request: &CheckRequest, path| request.files.iter().any(|it| it.path == path);
        assert!(first.files.len() <= CHECKED_FILES.max && has(first, others[0]));
        assert!(others.iter().all(|path| has(second, path)));
        assert_eq!(second.instances, ["web@1.service"]);
        assert_eq!(
            first.files.len() + second.files.len(),
            CHECKED_FILES.max + 4
        );
    }
}
