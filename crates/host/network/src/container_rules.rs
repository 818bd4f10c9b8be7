//! Has podman restore its rules after a reload of the firewall has flushed them.
//!
//! Without them, published ports hang, and containers reach neither their name server nor other machines.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use os::command;
use os::program::{Run, Task, find};
use serde::Deserialize;
use tokio::time::sleep;

use crate::{COMMAND_TIMEOUT, nftables};

/// The beginnings of the rules that lead to podman's chains. The chains themselves may outlast a flush.
const JUMPS: [&str; 2] = ["jump NETAVARK", "jump CNI-"];

/// A restart of the firewall flushes the rules twice, so a repair may be undone at once.
const MAX_ATTEMPTS: usize = 3;

/// The time in which changes of the tables share one look at them.
const PAUSE: Duration = Duration::from_millis(100);

const RELOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// Restores podman's rules whenever they disappear. Runs until the kernel stops announcing changes.
pub(crate) async fn keep() -> io::Result<()> {
    let tables = nftables::monitor()?;
    // missing rules are normal without containers, so only rules that were seen are restored
    let mut expects_rules = false;
    loop {
        match has_rules().await {
            Ok(true) => expects_rules = true,
            Ok(false) if expects_rules => match restore().await {
                Ok(has_rules_again) => expects_rules = has_rules_again,
                // the next change of the tables leads to another attempt
                Err(error) => {
                    eprintln!("<3>cannot restore the firewall rules of containers: {error}");
                }
            },
            Ok(false) | Err(_) => {}
        }
        tables.changed().await?;
        sleep(PAUSE).await;
    }
}

/// Whether nftables has the rules of podman. Fails if podman is not installed.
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
    for _ in 0..MAX_ATTEMPTS {
        podman(&["network", "reload", "--all"]).await?;
        if has_rules().await? {
            if let Err(error) = reset_stranded_connections().await {
                eprintln!("<4>cannot reset the connections that have missed containers: {error}");
            }
            return Ok(true);
        }
    }
    Ok(false)
}

/// Resets the connections to published ports that were opened while the rules were missing, so that
/// their clients try again. They ended at the socket with which podman reserves the port, and would
/// never get an answer.
async fn reset_stranded_connections() -> io::Result<()> {
    let containers: Vec<Container> =
        serde_json::from_str(&podman(&["ps", "--format=json"]).await?)?;
    let ports = containers.iter().flat_map(|it| it.ports.iter().flatten());
    let filters = Vec::from_iter(ports.filter_map(PublishedPorts::socket_filter));
    // in batches, because the kernel limits the size of a filter
    for batch in filters.chunks(50) {
        command!("ss", "-4Htn", "--kill", "state", "established")
            .arg(batch.join(" or "))
            .run(COMMAND_TIMEOUT)
            .await?;
    }
    Ok(())
}

/// Runs podman as a service, because this one lacks its privileges.
async fn podman(arguments: &[&str]) -> io::Result<String> {
    let line = [&["podman"], arguments].concat();
    let task = Task::new("Restore the firewall rules of containers", &line);
    task.start()?.wait(RELOAD_TIMEOUT).await?.checked()
}

/// An entry of `podman ps --format=json`.
#[derive(Deserialize)]
struct Container {
    #[serde(rename = "Ports")]
    ports: Option<Vec<PublishedPorts>>,
}

#[derive(Deserialize)]
struct PublishedPorts {
    /// Empty for all addresses.
    host_ip: String,
    host_port: u32,
    /// The number of consecutive ports.
    range: u32,
    protocol: String,
}

impl PublishedPorts {
    /// Selects the machine's own IPv4 sockets with these ports, in the syntax of ss(8).
    fn socket_filter(&self) -> Option<String> {
        let address = match self.host_ip.as_str() {
            "" | "0.0.0.0" => String::new(),
            address => format!("src {} and ", address.parse::<Ipv4Addr>().ok()?),
        };
        let (first, last) = (self.host_port, self.host_port + self.range.max(1) - 1);
        (self.protocol == "tcp" && first > 0)
            .then(|| format!("( {address}sport >= :{first} and sport <= :{last} )"))
    }
}
