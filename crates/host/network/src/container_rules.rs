//! Has podman restore its rules after a reload of the firewall has flushed them.
//!
//! Without them, published ports hang, and containers reach neither their name server nor other machines.

use std::io;
use std::time::Duration;

use os::command;
use os::program::{Run, find, service};
use tokio::time::sleep;

use crate::{COMMAND_TIMEOUT, nftables};

/// The beginnings of the rules that lead to podman's chains. The chains themselves may outlast a flush.
const JUMPS: [&str; 2] = ["jump NETAVARK", "jump CNI-"];

/// A restart of the firewall flushes the rules twice, so a repair may be undone at once.
const MAX_ATTEMPTS: usize = 3;

/// The time in which changes of the tables share one look at them.
const PAUSE: Duration = Duration::from_millis(100);

const RELOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs until the kernel stops announcing changes.
pub(crate) async fn keep() -> io::Result<()> {
    let (tables, mut had_rules) = (nftables::monitor()?, false);
    loop {
        had_rules = match has_rules().await {
            Ok(false) if had_rules => restore().await.unwrap_or_else(|error| {
                eprintln!("<3>cannot restore the firewall rules of containers: {error}");
                // the next change of the tables leads to another attempt
                true
            }),
            found => found.unwrap_or(had_rules),
        };
        tables.changed().await?;
        sleep(PAUSE).await;
    }
}

async fn has_rules() -> io::Result<bool> {
    find("podman")?;
    // the option leaves out the elements of sets, of which a list of banned addresses has thousands
    let rules = command!("nft", "--terse", "list", "ruleset")
        .run(COMMAND_TIMEOUT)
        .await?;
    Ok(JUMPS.iter().any(|jump| rules.contains(jump)))
}

/// Returns whether podman has rules again. It has none if no container runs.
async fn restore() -> io::Result<bool> {
    eprintln!(
        "<4>the firewall rules of containers were flushed: running \"podman network reload\""
    );
    let podman = find("podman")?.display().to_string();
    for _ in 0..MAX_ATTEMPTS {
        // this service lacks podman's privileges
        let line = [&podman, "network", "reload", "--all"];
        let mut reload = service(
            "systemd-run",
            "Restore the firewall rules of containers",
            &[],
            &line,
        );
        reload.start()?.wait(RELOAD_TIMEOUT).await?.checked()?;
        if has_rules().await? {
            return Ok(true);
        }
    }
    Ok(false)
}
