//! Reports a `fleet.conf` with which the next start of fleetd would fail, before anyone restarts it.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine_checks::Check;
use model::condition::Subject;
use os::task::spawn_blocking;
use records::OwnConditions;
use store::spare::file_size;

use super::Process;
use crate::config::Config;
use crate::paths::{self, Paths};
use crate::{args, config, registry_connection};

impl Process {
    /// Returns the check of the file as it is on the disk at each run. `running` is what this
    /// fleetd uses. A file without a problem is kept, for a boot with an invalid one.
    pub(super) fn config_check(&self, running: &Config, conditions: &OwnConditions) -> Check {
        let (file, conditions) = (self.config_file.clone(), conditions.clone());
        let store_dir = running.store_dir.clone();
        Arc::new(move || {
            let (file, conditions) = (file.clone(), conditions.clone());
            let store_dir = store_dir.clone();
            Box::pin(async move {
                let problem = find_problem(file.clone(), &store_dir).await.err();
                if problem.is_none()
                    && let Ok(Err(error)) =
                        spawn_blocking(move || config::save_if_valid(file.as_deref())).await
                {
                    tracing::debug!(%error, "cannot keep a copy of the configuration");
                }
                let remedy = |problem| {
                    format!("{problem}; correct that, and run \"systemctl reload fleet\" there")
                };
                conditions.set_failure(Subject::Configuration, problem.map(remedy));
            })
        })
    }
}

/// Takes the first steps of a start. The error quotes no value, because every user can read it.
async fn find_problem(file: Option<PathBuf>, store_dir: &Path) -> Result<(), String> {
    let load = move || {
        let file = file.or_else(args::default_config_file);
        config::load(file.as_deref(), std::env::vars())
    };
    let loaded = spawn_blocking(load).await;
    let mut config = loaded
        .map_err(|error| error.to_string())?
        .map_err(|error| error.place())?
        .config;
    let paths =
        Paths::resolve(&mut config, paths::from_environment).map_err(|error| error.to_string())?;
    let is_member = paths.identity.exists();
    if let Some(address) = config.cluster_listen.filter(|_| is_member) {
        TcpListener::bind((address, 0))
            .map_err(|_| "the machine lacks the address of cluster_listen")?;
    }
    if let Some(option) = config.uncreatable_directory(is_member) {
        return Err(format!("fleetd cannot create the directory of {option}"));
    }
    if config.uses_embedded_store(is_member) {
        if file_size(store_dir).is_some() && file_size(&config.store_dir).is_none() {
            return Err("the new store_dir lacks the store, so the cluster would be empty".into());
        }
    } else {
        // this reads the certificates, and connects to nothing
        let registry = registry_connection::connect(&config, None).await;
        registry.map_err(|_| "a URL or a certificate file in the options of etcd is unusable")?;
    }
    Ok(())
}
