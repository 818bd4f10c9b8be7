//! Starts the lease service for a fleetd 1.5 that an upgrade is about to replace.
//!
//! The *lease service*, `fleet:lease.service`, renews the machine's lease while fleetd restarts.
//! fleetd 1.5 does not start it, so the machine could count as lost after 2.5 seconds without an
//! answer. But the new `fleet.service` is loaded before the restart. Its `ExecStop=` runs this code
//! in the new program, while the old fleetd (`$MAINPID`) still has its lease.
//!
//! Releases before 1.5.0 are left out: the service cannot send their volumes, which have no lineage.

use std::path::Path;
use std::time::Duration;

use os::command;
use os::program::Run as _;
use systemd::{Bus, DbusSystemd, OwnJob};

use super::{Handoff, LeaseService};
use crate::paths::{self, Paths};
use crate::{args, config};

const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the service if systemd is restarting a fleetd 1.5. Does nothing at any other stop.
///
/// # Errors
/// The configuration is unusable, or systemd does not start the service.
#[boxed::future]
pub async fn prepare_upgrade() -> anyhow::Result<()> {
    let Some(pid) = std::env::var_os("MAINPID") else {
        return Ok(());
    };
    let process = Path::new("/proc").join(pid);
    if !is_release_1_5(&process.join("exe")).await {
        return Ok(());
    }
    let command_line = std::fs::read_to_string(process.join("cmdline"))?;
    let arguments = command_line.split_terminator('\0').map(str::to_owned);
    let args::Command::Run { config: file } = args::parse(arguments)? else {
        return Ok(());
    };
    let file = file.or_else(args::default_config_file);
    let mut config = config::load(file.as_deref(), std::env::vars())?.config;
    if config.systemd_user
        || DbusSystemd::connect(Bus::System).await?.own_job().await? != Some(OwnJob::Restart)
    {
        return Ok(());
    }
    let paths = Paths::resolve(&mut config, paths::from_environment)?;
    let facts = paths.machine_facts();
    let machine = facts.describe(&config.public_ip, config.metadata.clone())?;
    let has_store = config.uses_embedded_store(paths.identity.exists());
    let handoff = Handoff {
        // the fence guard of 1.5 cannot pause the writers of a volume
        has_earlier_guard: true,
        has_heartbeat: false,
        ..Handoff::new(&paths, &config, &machine, has_store, paths.guard_files())
    };
    // the service takes over when this process ends, just before fleetd gets its signal
    LeaseService::start(&handoff).await?;
    Ok(())
}

async fn is_release_1_5(program: &Path) -> bool {
    let version = command!(program, "--version").run(VERSION_TIMEOUT).await;
    version.is_ok_and(|text| text.starts_with("fleetd version 1.5."))
}
