//! `fleetd copy-to-etcd` and `copy-from-etcd`: give the cluster's next store the records of its
//! present one. Both run beside the daemon, with the etcd of `fleet.conf`.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use model::MachineId;
use records::{Channel, RecordKind, Registry};
use store::Store;
use tempfile::NamedTempFile;

use crate::config::Config;
use crate::registry_connection;

/// Maximum time for a request to either store.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Which store gets the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The etcd gets those of a backup on standard input: the daemon has locked the embedded store.
    ToEtcd,
    /// A new embedded store gets those of the etcd.
    FromEtcd,
}

/// Copies the records, and returns a message that says so.
///
/// # Errors
/// The next store has records already, the cluster is not ready to move, or a store cannot be used.
#[boxed::future]
pub async fn run(mut config: Config, direction: Direction) -> anyhow::Result<String> {
    ensure!(
        config.etcd_servers_set,
        "fleet.conf names no etcd: set etcd_servers first"
    );
    config.etcd_request_timeout = TIMEOUT;
    let etcd = registry_connection::connect(&config, None).await?;
    // the file will contain the cluster's key; it is created with mode 0600
    let directory = config.store_dir.parent().unwrap_or(&config.store_dir);
    let mut backup = NamedTempFile::with_prefix_in("upload-", directory)
        .with_context(|| format!("cannot write to {}", directory.display()))?;
    match direction {
        Direction::ToEtcd => {
            ensure!(
                !io::stdin().is_terminal(),
                "a backup must come from standard input: run \"fleetctl cluster backup --no-files - \
                 | fleetd copy-to-etcd\""
            );
            io::copy(&mut io::stdin(), &mut backup).context("cannot read the backup")?;
            to_etcd(&config, &etcd, backup.path()).await
        }
        Direction::FromEtcd => from_etcd(&config, &etcd, backup.path()).await,
    }
}

async fn to_etcd(config: &Config, etcd: &Registry, backup: &Path) -> anyhow::Result<String> {
    let store = match Store::of_backup(backup).await {
        Err(store::Error::Damaged { .. }) => bail!(
            "standard input is damaged, or not a backup of \"fleetctl cluster backup --no-files\""
        ),
        store => store?,
    };
    let (servers, prefix) = (config.etcd_servers.join(", "), &config.etcd_key_prefix);
    let is_empty = etcd.is_empty().await;
    ensure!(
        is_empty.with_context(|| format!("cannot use the etcd at {servers}"))?,
        "the etcd at {servers} has records below {prefix}: if no machine uses them, delete them with \
         \"etcdctl del --prefix {prefix}\""
    );
    let source = in_memory(config, &store).await?;
    for (name, _) in source.identity_records().credentials().await? {
        if gateway::is_login(&name) {
            eprintln!(
                "WARNING: {name} will stop working, because store logins need the embedded store. Give the units that use it access to the etcd before you restart fleetd."
            );
        }
    }
    let count = copy(&source, etcd).await?;
    Ok(format!("{count} records copied to the etcd at {servers}"))
}

async fn from_etcd(config: &Config, etcd: &Registry, backup: &Path) -> anyhow::Result<String> {
    let directory = config.store_dir.display();
    ensure!(
        !config.store_dir.exists(),
        "{directory} exists: if \"fleetctl cluster status\" names the etcd as the cluster's store, \
         delete that directory on all machines"
    );
    let store = Store::in_memory().await?;
    let count = copy(etcd, &in_memory(config, &store).await?).await?;
    store.backup(backup).await?;
    store::restore(backup, &config.store_dir).await?;
    Ok(format!("{count} records copied to {directory}"))
}

async fn in_memory(config: &Config, store: &Store) -> Result<Registry, records::Error> {
    let channel = Channel::Custom(store.service());
    Registry::from_channel(channel, &config.etcd_key_prefix, TIMEOUT).await
}

/// Copies the records if all machines are cordoned with a grace period, and no update or reboot is
/// in progress. Returns their number.
///
/// While the machines switch over, each store has a leader that takes the machines of the other
/// store for lost. Neither leader may move or update their units.
async fn copy(source: &Registry, target: &Registry) -> anyhow::Result<usize> {
    use RecordKind::{Cordons, Machines, Reboot, Rollouts, Sets};
    let kinds = [Cordons, Machines, Reboot, Rollouts, Sets];
    let cluster = source.snapshot(&kinds).await?;
    ensure!(
        !cluster.machines.is_empty(),
        "the records have no machine that is online: check etcd_servers and etcd_key_prefix"
    );
    let has_grace = |id: &MachineId| {
        cluster
            .cordons
            .get(id)
            .is_some_and(|it| !it.grace.is_zero())
    };
    if let Some(machine) = cluster.machines.keys().find(|id| !has_grace(id)) {
        bail!(
            "the units of machine {} would start twice: run \"fleetctl cordon --grace 1h\" for all \
             machines first",
            machine.short()
        );
    }
    ensure!(
        cluster.sets.values().all(|set| set.active().is_none())
            && cluster.rollouts.values().all(|it| !it.is_active())
            && cluster.reboot.iter().all(|it| it.machine().is_none()),
        "a deployment, rollout or reboot is in progress: repeat the command when it has ended"
    );
    Ok(target.copy_from(source).await?)
}
