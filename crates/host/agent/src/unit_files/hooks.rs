//! What the features add to a unit file: drop-ins, and the files that those name.
//!
//! Each feature is one file here, and one line in [`HOOKS`].

mod addresses;
mod containers;
pub(super) mod credentials;
mod fence;
mod health;
mod names;
mod ports;
mod shipped_files;
mod volumes;

use agent_plan::Version;
use model::UnitSpec;
use unitfile::UnitName;

use super::{Contents, FileError, UnitFiles};

/// The hooks, in the order in which each step calls them.
pub(super) const HOOKS: &[&dyn Hook] = &[
    &credentials::CredentialsHook,
    &fence::FenceHook,
    &addresses::AddressesHook,
    &volumes::VolumesHook,
    &shipped_files::ShippedFilesHook,
    &ports::PortsHook,
    &containers::ContainersHook,
    &health::HealthHook,
    &names::NamesHook,
];

/// The part of one feature in the life of a unit file.
///
/// A hook is called for every unit, because a new version may have dropped the feature. fleetd may end
/// between any two calls, so each call must be repeatable. `Ok(true)` means that a drop-in has changed,
/// which systemd may not notice without a reload.
pub(super) trait Hook {
    /// Writes what the new unit file must never be without. A timer can start the unit as soon as that
    /// file exists.
    fn before_write(&self, _: &UnitFiles, _: &Contents<'_>) -> Result<bool, FileError> {
        Ok(false)
    }

    /// Makes the changes that would be wrong for the previous unit file, such as to lift its fence.
    fn after_write(&self, _: &UnitFiles, _: &Contents<'_>) -> Result<bool, FileError> {
        Ok(false)
    }

    /// Completes what a new agent finds after a reboot or an upgrade. Started units come first.
    fn adopt(&self, _: &UnitFiles, _: &[&Version]) -> Result<bool, FileError> {
        Ok(false)
    }

    /// Whether something is gone that only another write can bring back.
    fn is_lacking(&self, _: &UnitFiles, _: &UnitSpec) -> bool {
        false
    }

    /// Removes all that the hook has written, after the unit file has gone.
    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError>;
}

/// Calls the hooks until one fails. Returns whether any has changed a drop-in.
pub(super) fn run(step: impl Fn(&dyn Hook) -> Result<bool, FileError>) -> Result<bool, FileError> {
    let mut is_changed = false;
    for hook in HOOKS {
        is_changed |= step(*hook)?;
    }
    Ok(is_changed)
}
