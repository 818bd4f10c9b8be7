//! Reports a `fleet.conf` with which the next start of fleetd would fail, before anyone restarts it.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;

use machine_checks::Check;
use model::condition::Subject;
use records::OwnConditions;

use super::Process;
use crate::paths::{self, Paths};
use crate::{args, config, registry_connection};

impl Process {
    /// Returns the check of the file as it is on the disk at each run.
    pub(super) fn config_check(&self, conditions: &OwnConditions) -> Check {
        let (file, conditions) = (self.config_file.clone(), conditions.clone());
        Arc::new(move || {
            let (file, conditions) = (file.clone(), conditions.clone());
            Box::pin(async move {
                let problem = find_problem(file).await.err();
                let remedy = |problem| {
                    format!("{problem}; correct that, and run \"systemctl reload fleet\" there")
                };
                conditions.set_failure(Subject::Configuration, problem.map(remedy));
            })
        })
    }

    /// Keeps the configuration for a boot with an invalid one.
    pub(super) fn save_config(&self) {
        if let Err(error) = config::save_if_valid(self.config_file.as_deref()) {
            tracing::warn!(%error, "cannot keep a copy of the configuration");
        }
    }
}

/// Takes the first steps of a start. The error quotes no value, because every user can read it.
async fn find_problem(file: Option<PathBuf>) -> Result<(), String> {
    let load = move || {
        let file = file.or_else(args::default_config_file);
        config::load(file.as_deref(), std::env::vars())
    };
    let loaded = tokio::task::spawn_blocking(load).await;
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
    if !config.uses_embedded_store(is_member) {
        // this reads the certificates, and connects to nothing
        let registry = registry_connection::connect(&config, None).await;
        registry.map_err(|_| "a URL or a certificate file in the options of etcd is unusable")?;
    }
    Ok(())
}
