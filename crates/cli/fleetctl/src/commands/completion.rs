//! `fleetctl completion SHELL`: prints shell completions.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use clap_complete::Shell;
use client::{Client, MachineNames};
use model::Namespace;
use terminal::output;

/// Print shell completions
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Shell
    #[arg(value_enum)]
    pub(super) shell: clap_complete::Shell,
    /// Print these names of the cluster in place of the script
    #[arg(long, hide = true, value_enum)]
    pub(super) list: Option<Names>,
}

const HELP: &str = "\
Example:
  source <(fleetctl completion bash)           the packages install them for all users";

/// What the completion of bash asks the cluster for.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Names {
    /// Units and templates.
    Units,
    /// Also the names that stand for several units.
    Applications,
    Sets,
    Namespaces,
    Machines,
    Credentials,
}

/// Completes the names in the cluster where a command takes them. bash would offer files.
const NAMES_IN_BASH: &str = include_str!("completion.bash");

/// Prints names, one on each line.
pub(crate) async fn list(client: &Client, kind: Names) -> anyhow::Result<ExitCode> {
    let namespace = client.namespace();
    let inside = |names: Vec<String>| {
        let names = names.into_iter().filter(|name| namespace.contains(name));
        Vec::from_iter(names.map(|name| namespace.plain(&name).to_owned()))
    };
    let units = async || {
        let units = client.units().await?.into_iter();
        anyhow::Ok(inside(units.map(|unit| unit.name).collect()))
    };
    let sets = async || anyhow::Ok(client.sets().await?.into_iter().map(|set| set.name));
    let names = match kind {
        Names::Units => units().await?,
        Names::Applications => {
            let wider = client
                .catalog()
                .await
                .unwrap_or_default()
                .names(namespace.get());
            wider.into_iter().chain(units().await?).collect()
        }
        Names::Sets => inside(sets().await?.collect()),
        Names::Namespaces => {
            let all = sets().await?.filter_map(|set| Namespace::of_name(&set));
            BTreeSet::from_iter(all.map(|it| it.to_string()))
                .into_iter()
                .collect()
        }
        Names::Machines => {
            let machines = client.machine_summaries().await?;
            let names = MachineNames::new(&machines);
            let ids = machines.iter().map(|machine| machine.machine_id.as_str());
            ids.map(|id| names.get(id).unwrap_or(id).to_owned())
                .collect()
        }
        Names::Credentials => inside(
            client
                .credentials()
                .await?
                .into_iter()
                .map(|it| it.name)
                .collect(),
        ),
    };
    output::print(&names.join("\n"));
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn run(shell: Shell, mut definition: clap::Command) -> ExitCode {
    let mut script = Vec::new();

    clap_complete::generate(shell, &mut definition, "fleetctl", &mut script);
    if shell == Shell::Bash {
        script.extend_from_slice(NAMES_IN_BASH.as_bytes());
    }
    output::print(&String::from_utf8_lossy(&script));
    ExitCode::SUCCESS
}
