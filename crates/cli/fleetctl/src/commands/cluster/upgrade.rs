//! `fleetctl cluster upgrade`: installs a package on one machine after the other, over SSH.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api_types::v2::Member;
use clap::Args;
use client::Client;
use model::TooOld;
use terminal::output;
use tokio::time::{Instant, sleep};

use crate::hosts::{self, Host, Installation, PackageOptions};

/// Install a new release on one machine after the other, over SSH
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Destinations for ssh [default: all machines, as this computer has reached them before]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Where the packages are.
    #[command(flatten)]
    packages: PackageOptions,
}

const HELP: &str = "\
Units keep running. A machine is upgraded only while all others are online, so the command stops at
the first one that does not come back. Run the command again to continue.

Example:
  fleetctl cluster upgrade --package downloads";

/// Fails unless fleetd keeps running, and prints its version.
const AWAIT_FLEETD: &str = r#"process() { systemctl show --property=MainPID --value fleet.service; }
first=$(process); sleep 3
[ "$first" != 0 ] && [ "$first" = "$(process)" ] && exec fleetctl version
journalctl --unit=fleet.service --lines=10 --output=cat >&2; exit 1"#;

const REFUSED: &str = "Upgraded no machine";

/// How long a restarted fleetd may take to catch up.
const RETURN_LIMIT: Duration = Duration::from_secs(120);

/// The upgrade of one machine.
struct Turn<'a> {
    /// The machine's state before the command began.
    member: &'a Member,
    host: &'a Host,
    installation: Installation<'a>,
    version: String,
}

pub(super) async fn run(client: &Client, options: &Options) -> Result<()> {
    let before = members(client).await?;
    require_recent_members(&before)?;
    let hosts = match options.hosts.as_slice() {
        [] => Host::inspect_all(&destinations(&before)?).await?,
        named => Host::inspect_all(named).await?,
    };
    // the cluster does not know the release of a machine that it has refused
    for host in &hosts {
        TooOld::check_machine(host, host.version.as_deref().unwrap_or_default())
            .context(REFUSED)?;
    }
    let has_front = super::front::is_enabled(client).await?;
    let turns = hosts.iter().map(|host| {
        let member = before
            .iter()
            .find(|member| member.machine_id == host.machine_id);
        let member = member.with_context(|| {
            format!("{host} is no member of this cluster; see \"fleetctl cluster status\"")
        })?;
        let package = host.package(&options.packages)?;
        let version = package.version.clone();
        let directory = options.packages.directory();
        let installation = Installation::of_upgrade(host, package, directory, has_front);
        Ok(Turn {
            member,
            host,
            installation,
            version,
        })
    });
    let mut turns = hosts::all_or_errors(turns.collect())?;
    hosts::remember(&hosts);
    // Begin with the machines that an earlier attempt may have broken: those that are down, then
    // those that have the package already. The leader follows the others, so that the lead moves
    // only once.
    turns.sort_by_key(|turn| {
        let needs_package = turn.installation.has_package();
        (is_up(turn.member), needs_package, turn.member.leader)
    });
    for Turn {
        host,
        installation,
        version,
        ..
    } in turns
    {
        let restarts_fleetd = installation.has_package();
        if restarts_fleetd {
            require_others(client, host).await?;
        }
        installation.carry_out().await?;
        until_back(client, host)
            .await
            .context("Stopped the upgrade")?;
        output::print(&format!("{host} runs Flotilla {version}"));
    }
    Ok(())
}

/// Fails if a member would not work with the first machine that is upgraded.
fn require_recent_members(members: &[Member]) -> Result<()> {
    for member in members {
        let name = format_args!("the machine at {}", member.address);
        TooOld::check_machine(name, &member.version).context(REFUSED)?;
    }
    Ok(())
}

fn destinations(members: &[Member]) -> Result<Vec<String>> {
    let mut known = hosts::remembered();
    let find = |member: &Member| {
        known.remove(&member.machine_id).with_context(|| format!("This computer has never logged in to the machine at {}: name the machines, as for ssh", member.address))
    };
    members.iter().map(find).collect()
}

/// Fails unless all members but `host` are online and up to date. Restarting `host` could otherwise
/// leave the store without a majority.
async fn require_others(client: &Client, host: &Host) -> Result<()> {
    for other in members(client).await? {
        ensure!(
            is_up(&other) || other.machine_id == host.machine_id,
            "Stopped before {host}: the machine at {} is offline or behind. Repair or remove it, and repeat the command",
            other.address
        );
    }
    Ok(())
}

/// Waits until the cluster lists the host as online and up to date, with the installed version.
async fn until_back(client: &Client, host: &Host) -> Result<()> {
    let version = host.step("waiting for fleetd", AWAIT_FLEETD, &[]).await?;
    let is_back = |member: &Member| {
        member.machine_id == host.machine_id
            && is_up(member)
            && version
                .split_whitespace()
                .any(|word| word == member.version)
    };
    let started = Instant::now();
    while !members(client)
        .await
        .is_ok_and(|all| all.iter().any(is_back))
    {
        ensure!(
            started.elapsed() < RETURN_LIMIT,
            "{host}: fleetd runs, but is not back in the cluster; see \"fleetctl cluster status\""
        );
        sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}

async fn members(client: &Client) -> Result<Vec<Member>> {
    Ok(client
        .cluster_status()
        .await
        .context("Unable to get the state of the cluster")?
        .members)
}

fn is_up(member: &Member) -> bool {
    member.online == Some(true) && !member.behind
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_before_the_previous_release_prevents_the_upgrade() {
        let check = |versions: [&str; 3]| {
            let members = versions.map(|version| Member {
                address: "10.0.0.2:7443".to_owned(),
                version: version.to_owned(),
                ..Member::default()
            });
            require_recent_members(&members).map_err(|error| format!("{error:#}"))
        };
        // a member that is offline has no version
        assert_eq!(check(["1.7.0", "2.0.0", ""]), Ok(()));
        let start = "Upgraded no machine: the machine at 10.0.0.2:7443 has release 1.6.0, and ";
        assert!(check(["1.7.0", "1.6.0", "1.7.0"]).is_err_and(|text| text.starts_with(start)));
    }
}
