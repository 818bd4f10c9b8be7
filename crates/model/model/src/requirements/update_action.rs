//! What a new version means for a unit that runs: nothing, a reload or a restart.

use unitfile::{UnitFile, UnitOption};

use super::option::Property;
use super::options::{self, ADDRESS, MOVE_ORDER, PORT, SECTION, UPDATE_MODE};
use super::port::parse_auto;

/// The value of `UpdateMode=` with which new files of a unit need only a reload.
const RELOAD: &str = "reload";

/// What a machine does with a running unit that gets another version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpdateAction {
    /// The unit keeps running: its processes would be the same.
    Keep,
    /// The unit runs `ExecReload=`: only its files differ, and it has `UpdateMode=reload`.
    Reload,
    /// The unit is stopped and started.
    Restart,
}

impl UpdateAction {
    /// Compares two versions. Any difference that is not known to be harmless needs a restart.
    pub fn between(old: &UnitFile, new: &UnitFile) -> UpdateAction {
        let differ = |action| options_that_need(action, old) != options_that_need(action, new);
        if differ(UpdateAction::Restart) {
            UpdateAction::Restart
        } else if !differ(UpdateAction::Reload) {
            UpdateAction::Keep
        } else if reloads(new) {
            UpdateAction::Reload
        } else {
            UpdateAction::Restart
        }
    }

    /// The least that a change of one option of a file needs.
    fn of_option(option: &UnitOption, file: &UnitFile) -> UpdateAction {
        match (option.section.as_str(), option.name.as_str()) {
            ("Unit", "Description" | "Documentation") => UpdateAction::Keep,
            // it decides whether systemd stops the unit together with its address
            (SECTION, MOVE_ORDER) if file.values(SECTION, ADDRESS).next().is_some() => {
                UpdateAction::Restart
            }
            (SECTION, PORT)
                if parse_auto(&super::standard_spelling(PORT, &option.value)).is_some() =>
            {
                UpdateAction::Restart
            }
            (SECTION, name) => match options::option(name) {
                Some(option) if option.is(Property::Reloads) => UpdateAction::Reload,
                Some(option) if !option.is(Property::Restarts) => UpdateAction::Keep,
                _ => UpdateAction::Restart,
            },
            _ => UpdateAction::Restart,
        }
    }
}

/// Whether a unit file has `UpdateMode=reload`.
pub(super) fn reloads(file: &UnitFile) -> bool {
    file.values(SECTION, UPDATE_MODE).last() == Some(RELOAD)
}

/// Whether systemd can reload a service with this file.
pub fn can_reload(file: &UnitFile) -> bool {
    let last = |option| file.values("Service", option).last().unwrap_or_default();
    !last("ExecReload").is_empty() || last("Type") == "notify-reload"
}

/// The options whose change needs this action. The order of the sections does not matter.
fn options_that_need(action: UpdateAction, file: &UnitFile) -> Vec<&UnitOption> {
    let mut options = Vec::from_iter(file.read_options());
    options.retain(|option| UpdateAction::of_option(option, file) == action);
    options.sort_by_key(|option| option.section.as_str());
    options
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::UpdateAction::{Keep, Reload, Restart};
    use super::*;

    #[test]
    fn only_changes_that_reach_the_processes_disturb_them() {
        let file = |lines: &str| {
            let text = format!("[Service]\nExecStart=/bin/web\n[X-Fleet]\n{lines}\n");
            UnitFile::parse(text.replace("; ", "\n").as_bytes()).unwrap()
        };
        let (one, two) = ("FilesVersion=1", "FilesVersion=2; UpdateMode=reload");
        for (old, new, action) in [
            ("", "Prefer=disk=ssd; UpdateSettleSec=2; Port=80", Keep),
            ("Sticky=yes", "HealthCheck=tcp://localhost:80", Keep),
            ("", "MoveOrder=start-first; [Unit]; Description=Web", Keep),
            ("", "Fence=yes", Restart),
            ("Address=10.0.0.5/24", "Address=10.0.0.6/24", Restart),
            (
                "Address=::2/64",
                "Address=::2/64; MoveOrder=start-first",
                Restart,
            ),
            ("CredentialVersion=a:1", "CredentialVersion=a:2", Restart),
            ("", "OfALaterRelease=yes", Restart),
            ("[Service]; A=1; A=2", "[Service]; A=2; A=1", Restart),
            (one, "FilesVersion=2", Restart),
            (one, two, Reload),
            (two, one, Restart),
            (one, &format!("{two}; Prefer=disk=ssd"), Reload),
            (one, &format!("{two}; CredentialVersion=a:2"), Restart),
            (one, &format!("{two}; [Service]; User=web"), Restart),
        ] {
            let found = UpdateAction::between(&file(old), &file(new));
            assert_eq!(found, action, "{old} -> {new}");
        }
    }
}
