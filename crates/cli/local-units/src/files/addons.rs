//! The programs that come with fleetctl, and that `Files=@postgres` and `Files=@redis` ship.
//!
//! They travel like a project's own files. So each version of a unit keeps the programs with which it
//! was applied, and the next `apply` brings their corrections. The sources are in `addons/`.

/// What `Files=` calls the programs for PostgreSQL.
pub(super) const POSTGRES: &str = "@postgres";

/// A directory of programs.
pub(super) struct Addon {
    /// Paths and texts. A text that begins with `#!` is executable.
    pub(super) files: &'static [(&'static str, &'static str)],
    /// The commands for `fleetctl exec`, each with its file. They become links in `bin`.
    pub(super) commands: &'static [(&'static str, &'static str)],
}

macro_rules! files {
    ($directory:literal: $($path:literal),+) => {
        &[$(($path, include_str!(concat!("../../../../../addons/", $directory, "/", $path)))),+]
    };
}

const ADDONS: [(&str, Addon); 2] = [
    (
        POSTGRES,
        Addon {
            files: files!["postgres":
                "admin", "archive.py", "backrest.py", "check.py", "client", "decide/__init__.py",
                "decide/backups.py", "decide/configuration.py", "decide/dump.py",
                "decide/election.py", "decide/health.py", "decide/versions.py", "defaults.yml",
                "directories.py", "fetch-wal", "files.py", "import_dump.py", "launcher.py",
                "loading.py", "member.py", "passwords.py", "postgres.py", "prepare-application",
                "primary.py", "promote.py", "push-wal", "recovery.py", "reduce-rights",
                "replacement.py", "require-standby", "restore.py", "settings.py", "setup.py",
                "single-server", "start.py", "store.py", "take-over", "upgrade-data", "upgrade.py",
                "versions.sh", "watch.py"
            ],
            commands: &[
                ("admin", "admin"),
                ("archive", "archive.py"),
                ("dump", "admin"),
                ("import", "import_dump.py"),
                ("patroni", "launcher.py"),
                ("patronictl", "launcher.py"),
                ("pg_dump", "client"),
                ("pg_dumpall", "client"),
                ("pg_restore", "client"),
                ("promote", "promote.py"),
                ("reduce-rights", "reduce-rights"),
                ("revert-upgrade", "upgrade.py"),
                ("take-over", "take-over"),
            ],
        },
    ),
    (
        "@redis",
        Addon {
            files: files!["redis": "start"],
            commands: &[],
        },
    ),
];

/// The programs that a path in `Files=` stands for.
pub(super) fn named(path: &str) -> Option<&'static Addon> {
    let all: &'static [(&str, Addon)] = &ADDONS;
    all.iter()
        .find_map(|(name, addon)| (*name == path).then_some(addon))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::ADDONS;

    #[test]
    fn all_sources_are_shipped() {
        for (name, addon) in ADDONS {
            let root = Path::new("../../../addons").join(&name[1..]);
            let found = ignore::Walk::new(&root).flatten();
            let found = found.map(ignore::DirEntry::into_path);
            let shipped = BTreeSet::from_iter(addon.files.iter().map(|(path, _)| root.join(path)));
            assert_eq!(shipped, found.filter(|it| it.is_file()).collect());
            for (_, file) in addon.commands {
                assert!(shipped.contains(&root.join(file)), "{file}");
            }
        }
    }
}
