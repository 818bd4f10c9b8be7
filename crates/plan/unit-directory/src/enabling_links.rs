//! Links such as `multi-user.target.wants/web@1.service`, as `systemctl enable` writes them.

use std::collections::BTreeMap;
use std::path::Path;

use unitfile::UnitName;

use crate::source_file::dependent_unit;
use crate::{FileKind, SourceFile};

/// Replaces the links that mean something to the cluster with files of the same meaning.
///
/// A link declares an instance of one of the templates, and makes a unit of the directory depend on
/// another one. Other links stay ignored files: the cluster starts all units anyway.
pub fn resolve_enabling_links(files: &mut Vec<SourceFile>) {
    let units: BTreeMap<&UnitName, &SourceFile> = files
        .iter()
        .filter_map(|file| match &file.kind {
            FileKind::Unit(name) => Some((name, file)),
            _ => None,
        })
        .collect();
    let (mut added, mut is_resolved) = (BTreeMap::new(), Vec::new());
    for file in files.iter() {
        let meaning = meaning(&file.path, &units).unwrap_or_default();
        is_resolved.push(!meaning.is_empty());
        added.extend(meaning.into_iter().map(|file| (file.path.clone(), file)));
    }
    let mut is_resolved = is_resolved.into_iter();
    files.retain(|_| is_resolved.next() != Some(true));
    files.extend(added.into_values());
}

/// Returns the files that replace a link. `app.target.wants/web@1.service` can give two: the
/// instance `web@1.service`, and a drop-in of `app.target` with `Wants=web@1.service`.
fn meaning(link: &Path, units: &BTreeMap<&UnitName, &SourceFile>) -> Option<Vec<SourceFile>> {
    let (dependent, option) = dependent_unit(link.parent()?.file_name()?.to_str()?)?;
    let name = UnitName::parse(link.file_name()?.to_str()?).ok()?;
    let mut files = Vec::new();
    if let Some(template) = name.template().filter(|_| !units.contains_key(&name))
        && let Some(source) = units.get(&template)
    {
        files.push(SourceFile {
            content: source.content.clone(),
            link_target: Some(template),
            parts: Vec::new(),
            // beside the template, since `Files=` is relative to the unit file
            ..SourceFile::new(source.path.with_file_name(name.as_str())).ok()?
        });
    }
    if units.contains_key(&dependent) && !name.is_template() {
        let path = format!("{dependent}.d/{}-{name}.conf", option.to_lowercase());
        files.push(SourceFile {
            content: format!("[Unit]\n{option}={name}\n").into_bytes(),
            ..SourceFile::new(path.into()).ok()?
        });
    }
    Some(files)
}
