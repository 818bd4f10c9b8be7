//! `fleetctl cluster join ADDRESS TOKEN`: makes this machine a member of a cluster. Without a token, a
//! member finds the others again at their new addresses.

use std::time::Duration;

use clap::Args;

use crate::args::{GlobalOptions, values};
use crate::machine_setup::{LocalPaths, join};

/// Make this machine a member of a cluster
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Address of any member, with a port if it is not 7443; several are separated by commas
    address: String,
    /// Join token, from `fleetctl cluster token` on a member; a machine that is a member needs none
    token: Option<String>,
    /// Time to wait for a member that does not answer yet, e.g. 10min
    #[arg(long, value_name = "TIME", default_value = "0", value_parser = values::time_span)]
    wait: Duration,
    /// Where fleetd keeps its files.
    #[command(flatten)]
    paths: LocalPaths,
}

const HELP: &str = "\
Starts fleetd, and returns when the machine is a member. Needs root. An interrupted command can be
repeated. The members must be able to connect to port 7443 of this machine (cluster_port in
/etc/fleet/fleet.conf). On a machine without the package, first installs the programs, the units and
the group fleet.

A machine that is a member already connects to the others again. Use this without a token if they
have new addresses and do not find each other by themselves.

Examples:
  fleetctl cluster join 10.0.0.1 TOKEN
  fleetctl cluster join --wait 1h n1 TOKEN     while this machine is set up, perhaps before n1 is on
  fleetctl cluster join 10.1.0.2,10.1.0.3      where the other members are now";

/// Whether the machine can join: with a token, or with the certificate that it has.
pub(super) fn has_token_or_identity(options: &Options) -> bool {
    options.token.is_some() || options.paths.has_identity()
}

pub(super) async fn run(global: &GlobalOptions, options: &Options) -> anyhow::Result<()> {
    let (token, paths) = (options.token.as_deref(), &options.paths);
    join(global, &options.address, token, options.wait, paths).await
}
