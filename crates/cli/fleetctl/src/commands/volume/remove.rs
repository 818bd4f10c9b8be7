//! `fleetctl volume remove`: the one command that deletes data.
//!
//! A volume may have several directories on one machine: moves, restores and failovers *set aside*
//! the previous data under another path. Each [`Volume`] of the API is one such directory.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use api_types::v2::{Volume, VolumeAction, VolumeState};
use clap::Args;
use client::Client;
use model::resources::format_size;
use terminal::{confirm, format, output};

use crate::{machines, volumes};

/// Delete a volume that no unit uses
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Options {
    /// Path or podman:NAME, as in "fleetctl volume list"
    volume: String,
    /// Only on this machine
    #[arg(long)]
    machine: Option<String>,
    /// Delete only what moves, restores and failovers have set aside
    #[arg(long)]
    old: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

const HELP: &str = "\
Names each directory before it is deleted. The backups of the volume stay.

Examples:
  fleetctl volume remove /var/lib/wiki
  fleetctl volume remove --old /var/lib/db";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let failed = || format!("Unable to remove {}", options.volume);
    let selected = select(client, options).await.with_context(failed)?;
    for volume in &selected {
        let size = volume
            .size_bytes
            .map(|bytes| format!(", {}", format_size(bytes)))
            .unwrap_or_default();
        let unit = volume
            .units
            .first()
            .map(|unit| format!(", of {unit}"))
            .unwrap_or_default();
        output::eprint(&format!(
            "{} on machine {:.8}: {}{size}{unit}",
            volume.directory(),
            volume.machine_id,
            volume.state.as_str()
        ));
    }
    if !options.yes {
        confirm::ask("Delete this data for good?")?;
    }
    // one request covers all selected directories of the volume on one machine
    let requests = BTreeSet::from_iter(
        selected
            .iter()
            .map(|volume| (&volume.name, &volume.machine_id)),
    );
    for (volume, machine) in requests {
        let action = VolumeAction::Remove {
            volume: volume.clone(),
            old: options.old,
        };
        let note = volumes::request(client, action, machine)
            .await
            .with_context(failed)?;
        let what = if options.old {
            "Old directories of"
        } else {
            "Volume"
        };
        output::print(&format!(
            "{what} {volume} removed from {}",
            format::short_machine(machine)
        ));
        output::eprint(&note);
    }
    Ok(())
}

/// Returns the directories to remove.
async fn select(client: &Client, options: &Options) -> anyhow::Result<Vec<Volume>> {
    let text = options.volume.trim_end_matches('/');
    let mut all = volumes::list_with_sizes(client).await?.volumes;
    // only a directory that was set aside has a `path`
    if let Some(old) = all.iter().find(|volume| volume.path == text) {
        bail!(
            "it was set aside; use \"fleetctl volume remove --old {}\"",
            old.name
        );
    }
    all.retain(|volume| volume.name == text);
    if options.old {
        all.retain(|volume| !volume.path.is_empty());
    }
    if let Some(machine) = &options.machine {
        let is_listed = !machine.is_empty()
            && all
                .iter()
                .any(|volume| volume.machine_id.starts_with(machine));
        let id_prefix = match machines::find_known(client, machine).await {
            Ok(known) => known.id,
            // the cluster does not know a removed machine, but may still list its volumes
            Err(_) if is_listed => machine.clone(),
            Err(error) => return Err(error),
        };
        all.retain(|volume| volume.machine_id.starts_with(&id_prefix));
    }
    let missing = if options.old {
        "nothing of it was set aside"
    } else {
        "no such volume"
    };
    ensure!(!all.is_empty(), "{missing}; see \"fleetctl volume list\"");
    if let Some(used) = all.iter().find(|volume| volume.state == VolumeState::InUse) {
        let (units, machine) = (used.units.join(", "), &used.machine_id);
        bail!(
            "{units} uses it on machine {machine:.8}; destroy that first, or select others with --old or --machine"
        );
    }
    Ok(all)
}
