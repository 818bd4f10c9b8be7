//! Reads and validates the options of [Quadlets](crate::quadlet).

use unitfile::{UnitFile, UnitName, UnitType};

use super::option_names::{PODMAN_VERSION, QUADLET};
use super::{RequirementsError, SECTION};
use crate::quadlet::{PodmanVersion, QuadletName};

/// The latest of the versions that the unit asks for.
pub(super) fn podman_version(file: &UnitFile) -> Option<PodmanVersion> {
    let named = file.values(SECTION, PODMAN_VERSION);
    let earliest = QuadletName::of(file).map(|_| PodmanVersion::EARLIEST);
    named.filter_map(PodmanVersion::parse).chain(earliest).max()
}

pub(super) fn check(unit: &UnitName, file: &UnitFile) -> Result<(), RequirementsError> {
    let check = |option, is_valid: &dyn Fn(&str) -> bool, expected| {
        let invalid = file.values(SECTION, option).find(|it| !is_valid(it));
        invalid.map_or(Ok(()), |value| {
            Err(RequirementsError::Value {
                option,
                value: value.to_owned(),
                expected,
            })
        })
    };
    let is_source =
        |name: &str| unit.unit_type() == UnitType::Service && QuadletName::parse(name).is_some();
    check(
        QUADLET,
        &is_source,
        "a name such as web.container, in a service",
    )?;
    let is_version = |text: &str| PodmanVersion::parse(text).is_some();
    check(PODMAN_VERSION, &is_version, "a version such as 5.4")
}
