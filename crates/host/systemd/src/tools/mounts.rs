//! Adds mounts to services while they run.

use std::io;
use std::path::Path;

use model::ActiveState;
use os::command;
use os::program::Run;

use super::{STATUS_TIMEOUT, Tools};

impl Tools {
    /// Whether a unit of the system is active, starting or stopping.
    ///
    /// # Errors
    /// systemctl fails.
    #[boxed::future]
    pub async fn is_up(&self, unit: &str) -> io::Result<bool> {
        let state = self.property(unit, "ActiveState").await?;
        Ok(ActiveState::parse(state.trim(), "").is_up())
    }

    /// Returns the units of the system that have `Wants=` with this unit.
    ///
    /// # Errors
    /// systemctl fails.
    #[boxed::future]
    pub async fn wanted_by(&self, unit: &str) -> io::Result<Vec<String>> {
        let list = self.property(unit, "WantedBy").await?;
        // systemctl quotes a name with backslashes as for a shell
        let unquote = |word: &str| word.trim_matches('"').replace(r"\\", r"\");
        Ok(list.split_whitespace().map(unquote).collect())
    }

    /// Repeats for a running service of the system what its `BindReadOnlyPaths=` has mounted on `target`
    /// at its start, if anything. It needs systemd 248.
    ///
    /// # Errors
    /// systemctl fails, for example because the service has no process.
    #[boxed::future]
    pub async fn bind_again(&self, unit: &str, target: &Path) -> io::Result<()> {
        // each mount is printed as `[-]SOURCE:TARGET[:rbind]`
        let mounts = self.property(unit, "BindReadOnlyPaths").await?;
        let source = mounts.split_whitespace().rev().find_map(|mount| {
            let mut paths = mount.trim_start_matches('-').split(':').map(Path::new);
            paths.next().filter(|_| paths.next() == Some(target))
        });
        let Some(source) = source else {
            return Ok(());
        };
        let mut bind = command!(&self.systemctl, "bind", "--read-only", "--", unit);
        bind.args([source, target])
            .run(STATUS_TIMEOUT)
            .await
            .map(drop)
    }

    async fn property(&self, unit: &str, name: &str) -> io::Result<String> {
        let mut show = command!(&self.systemctl, "show", "--value", "--property", name);
        show.args(["--", unit]).run(STATUS_TIMEOUT).await
    }
}
