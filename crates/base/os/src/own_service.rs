//! Services of Flotilla that must work without fleetd, even after a boot.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use crate::program::Run;
use crate::{command, file};

const DIRECTORY: &str = "/etc/systemd/system";

/// The service with this name.
#[derive(Debug, Clone, Copy)]
pub struct OwnService(pub &'static str);

impl OwnService {
    /// Gives systemd the unit file. Returns whether that has changed.
    #[boxed::future]
    pub async fn install(self, text: &str) -> io::Result<bool> {
        if fs::read_to_string(self.path()).is_ok_and(|it| it == text) {
            return Ok(false);
        }
        file::replace_durably(&self.path(), text, 0o644)?;
        systemctl(&["daemon-reload"]).await.map(|()| true)
    }

    /// Lets systemd start the service at each boot.
    pub fn start_at_boot(self) -> io::Result<()> {
        let link = self.boot_link();
        link.parent().map_or(Ok(()), fs::create_dir_all)?;
        file::replace_link(&link, self.path())
    }

    /// Whether the machine has the unit file.
    pub fn is_installed(self) -> bool {
        self.path().exists()
    }

    /// Stops and removes the service, if it is installed.
    #[boxed::future]
    pub async fn uninstall(self) -> io::Result<()> {
        if !self.is_installed() {
            return Ok(());
        }
        systemctl(&["stop", self.0]).await?;
        [self.boot_link(), self.path()]
            .into_iter()
            .try_for_each(file::remove)?;
        systemctl(&["daemon-reload"]).await
    }

    fn path(self) -> PathBuf {
        Path::new(DIRECTORY).join(self.0)
    }

    fn boot_link(self) -> PathBuf {
        Path::new(DIRECTORY)
            .join("multi-user.target.wants")
            .join(self.0)
    }
}

/// Runs systemctl(1).
#[boxed::future]
pub async fn systemctl(arguments: &[&str]) -> io::Result<()> {
    command!("systemctl")
        .args(arguments)
        .run(Duration::from_secs(30))
        .await
        .map(drop)
}
