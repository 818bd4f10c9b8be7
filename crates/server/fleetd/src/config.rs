//! The configuration: fleet.conf and the `FLEET_*` variables of the environment.
//!
//! Files of fleet 1.0 work unchanged, with one difference: fleet 1.0 replaced invalid values by 0
//! or false; this fleetd reports them with file, line and option, and does not start. Only a
//! machine that boots falls back on its last valid file.

mod last_good;
mod lint;
mod load;
mod options;
mod parse;
mod syntax;

use api_types::v2::WebUi;
use nix::unistd::{AccessFlags, access};

pub use last_good::load_for_start;
pub(crate) use last_good::save_if_valid;
pub use load::{ConfigError, InvalidValue, LoadedConfig, load, parse};
pub use options::{Config, ConfigOption, OPTIONS};

impl Config {
    /// Where this machine serves the web UI, if that has a permanent address.
    pub(crate) fn web_ui(&self) -> Option<WebUi> {
        let (url, listen) = (self.web_url.clone()?, self.web_listen?);
        Some(WebUi { url, listen })
    }

    /// Returns an option whose directory is missing, and in a place where fleetd may not write.
    pub(crate) fn uncreatable_directory(&self, is_member: bool) -> Option<&'static str> {
        let has_store = self.uses_embedded_store(is_member);
        let directories = [
            ("units_directory", Some(&self.units_directory)),
            ("state_directory", Some(&self.state_directory)),
            ("store_dir", Some(&self.store_dir).filter(|_| has_store)),
        ];
        directories.into_iter().find_map(|(option, directory)| {
            let missing = directory.filter(|directory| !directory.exists())?;
            let parent = missing.ancestors().find(|parent| parent.exists())?;
            access(parent, AccessFlags::W_OK).is_err().then_some(option)
        })
    }

    /// Whether the records are in the embedded store. A member of a cluster uses it by default.
    pub(crate) fn uses_embedded_store(&self, is_member: bool) -> bool {
        self.embedded_store || (is_member && !self.etcd_servers_set)
    }

    /// Applies the options of a reloaded configuration that can change without a restart. Warns if
    /// others have changed.
    pub fn apply_reloadable(&mut self, reloaded: &Config) {
        let mut names = Vec::new();
        for option in OPTIONS.iter().filter(|option| option.reload) {
            (option.copy)(reloaded, self);
            names.push(option.name);
        }
        if self != reloaded {
            tracing::warn!(
                "some changed options need a restart of fleetd: only {} are reloaded",
                names.join(", ")
            );
        }
    }
}
