//! Creates a cluster with this machine as its first member.

use anyhow::{Context, bail};
use client::Client;
use identity::{JoinToken, MachineIdentity};
use terminal::output;

use crate::fleet_conf::FleetConf;
use crate::installation;
use crate::this_machine::{LocalPaths, ThisMachine};

/// Creates the CA, starts fleetd, and returns when the machine is a member. `client` is that of this
/// machine, and `chosen` a join token that the other machines have already.
///
/// # Errors
/// If the machine is a member of a cluster already, or cannot be set up.
pub async fn init(
    client: &Client,
    paths: &LocalPaths,
    chosen: Option<&JoinToken>,
) -> anyhow::Result<()> {
    let machine = ThisMachine::new(paths)?;
    let conf = FleetConf::load(&paths.config)?;
    installation::complete(&paths.config).await?;
    let directory = machine.identity_directory();
    match machine.identity()? {
        None => {
            let identity = MachineIdentity::of_first_member(&machine.id, chosen)
                .context("cannot create certificates")?;
            identity.save(&directory)?;
            output::eprint(&format!("Certificates created in {}", directory.display()));
        }
        // fleetd has not started since an interrupted `init`
        Some(identity) if identity.new_authority_key.is_some() => {}
        // an interrupted `init` may not have activated the token
        Some(identity) if chosen.is_some_and(|token| token.is_for(&identity.ca)) => {}
        Some(_) => bail!(
            "this machine is a member of a cluster already: \"fleetctl cluster token\" prints the command \
             with which other machines join"
        ),
    }
    machine.start_fleetd(client).await?;
    output::eprint("fleet.service enabled and started");
    if !conf.etcd_servers.is_empty() {
        output::eprint(&format!(
            "The cluster's store stays the etcd at {} (etcd_servers in {})",
            conf.etcd_servers,
            paths.config.display()
        ));
    }
    output::eprint(&format!("Cluster created with machine {}", machine.name()));
    Ok(())
}
