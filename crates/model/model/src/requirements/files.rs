//! Validates `Files=`; see [`files`](crate::files).

use unitfile::{UnitFile, UnitName, UnitType};

use super::options::FILES_VERSION;
use super::{FilesError, RequirementsError, SECTION};
use crate::files::{check_path, files_version, named_paths};

/// Checks the paths that a unit's `Files=` names.
///
/// # Errors
/// The unit cannot have files, or a path is not allowed.
pub fn check_named_paths(unit: &UnitName, paths: &[String]) -> Result<(), FilesError> {
    if paths.is_empty() {
        return Ok(());
    }
    if unit.unit_type() != UnitType::Service {
        return Err(FilesError::NotService);
    }
    if unit.as_str().starts_with('.') {
        return Err(FilesError::HiddenUnit);
    }
    let check = |path: &String| check_path(path).map_err(|it| FilesError::Path(path.clone(), it));
    paths.iter().try_for_each(check)
}

pub(super) fn check(unit: &UnitName, file: &UnitFile) -> Result<(), RequirementsError> {
    let paths = named_paths(file);
    check_named_paths(unit, &paths)?;
    let invalid = |value: &str, expected| RequirementsError::Value {
        option: FILES_VERSION,
        value: value.to_owned(),
        expected,
    };
    match file.values(SECTION, FILES_VERSION).last().map(str::trim) {
        None | Some("") if paths.is_empty() => Ok(()),
        None | Some("") => Err(FilesError::NoVersion.into()),
        Some(value) if paths.is_empty() => Err(invalid(value, "Files= beside it")),
        Some(value) if files_version(file).is_none() => Err(invalid(value, "a SHA-256")),
        Some(_) => Ok(()),
    }
}
