//! `fleetctl volume adopt`: starts a unit on older data, or on empty volumes.
//!
//! A candidate is one state of a volume's data on one machine: a replica, the directory at the
//! volume's own path ("in place"), or a directory that a restore, adoption or failover has set
//! aside.

use anyhow::{Context, ensure};
use api_types::v2::{VolumeAction, VolumeCandidate};
use clap::Args;
use client::Client;
use terminal::{confirm, format, output};

use super::replace::replace_data;

/// Start a unit on older data, or on empty volumes
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Options {
    /// Unit with VolumeMode=follow or replicate
    unit: String,
    /// Machine that gets the valid data [default: chosen by the cluster]
    #[arg(long)]
    machine: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Start with empty volumes
    #[arg(long, group = "data")]
    empty: bool,
    /// Return to the data that the latest restore, adoption or failover has set aside
    #[arg(long, group = "data")]
    previous: bool,
    /// Return to the data that was set aside at this place; once for each volume
    #[arg(long, value_name = "PLACE", group = "data")]
    from: Vec<String>,
    /// Show which data the unit would get, and change nothing
    #[arg(long)]
    dry_run: bool,
}

const HELP: &str = "\
A unit waits while its latest data is out of reach. This command lists the replicas and directories
that are left, and starts the unit on the newest. Nothing is deleted: a machine that has other
writes sets them aside, even if it returns later. With --previous, the command reverses a restore or
an adoption.

Examples:
  fleetctl volume adopt db
  fleetctl volume adopt --previous db
  fleetctl volume adopt --empty cache";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let unit = super::owners::exact(client, &options.unit, "volume adopt").await?;
    let adopted = adopt(client, &unit, options).await;
    adopted.with_context(|| format!("Unable to adopt the data of {unit}"))
}

async fn adopt(client: &Client, unit: &str, options: &Options) -> anyhow::Result<()> {
    let all = match client.volume_candidates(unit).await {
        // A plain adoption works without the list. If the unit is wrong, the adoption itself
        // reports that.
        Err(_) if !options.wants_set_aside() && !options.dry_run => Vec::new(),
        listed => listed?.candidates,
    };
    print_candidates(unit, all.clone());
    // an empty ID leaves the choice to the cluster
    let mut machine = match &options.machine {
        Some(text) => crate::machines::find_live(client, text).await?.id,
        None => String::new(),
    };
    let chosen = options.choose(&all, &machine)?;
    let data = match &chosen[..] {
        _ if options.empty => "without data".to_owned(),
        [] => "with data that may be older".to_owned(),
        _ => format!(
            "with {}",
            Vec::from_iter(chosen.iter().copied().map(describe)).join(", and ")
        ),
    };
    crate::proposal::warn_of_replacing(client, unit).await?;
    if options.dry_run {
        ensure!(
            options.empty || !chosen.is_empty(),
            "no such data was found"
        );
        output::print(&format!("Unit {unit} would continue {data}"));
        return Ok(());
    }
    if !options.yes {
        confirm::ask(&format!("Let {unit} continue {data}?"))?;
    } else if options.empty || !chosen.is_empty() {
        output::eprint(&format!("Letting {unit} continue {data}"));
    }
    let action = match chosen.first().filter(|_| options.wants_set_aside()) {
        Some(first) => {
            machine.clone_from(&first.machine_id);
            let paths = chosen
                .iter()
                .filter_map(|state| state.path.clone())
                .collect();
            VolumeAction::AdoptOld {
                unit: unit.to_owned(),
                paths,
            }
        }
        None => VolumeAction::Adopt {
            unit: unit.to_owned(),
            empty: options.empty,
            newest: false,
        },
    };
    // if a plain adoption finds the newest data in place, the unit may just keep running
    let keeps_data = !options.empty && machine.is_empty() && all.first().is_some_and(is_in_place);
    let restarts = !keeps_data;
    let result = replace_data(client, unit, action, &machine, restarts).await?;
    output::print(&format::with_names(
        &format!("Unit {unit} continues {result}"),
        false,
    ));
    Ok(())
}

impl Options {
    /// Whether the command names data that was set aside.
    fn wants_set_aside(&self) -> bool {
        self.previous || !self.from.is_empty()
    }

    /// Whether `--from` or `--previous` selects a candidate. Without them, all candidates qualify.
    fn allows(&self, state: &VolumeCandidate) -> bool {
        if !self.wants_set_aside() {
            return true;
        }
        let path = state.path.as_ref();
        let is_named = path.is_some_and(|path| self.from.contains(path)) && !is_in_place(state);
        is_named || (self.previous && state.previous)
    }

    /// Returns one candidate for each volume. All are on one machine: `machine` if it is not empty,
    /// else the machine that the cluster prefers, or that has the wanted data.
    fn choose<'a>(
        &self,
        all: &'a [VolumeCandidate],
        machine: &str,
    ) -> anyhow::Result<Vec<&'a VolumeCandidate>> {
        let is_selected = |state: &&VolumeCandidate| {
            let is_on_machine = machine.is_empty() || state.machine_id == machine;
            is_on_machine && self.allows(state)
        };
        let mut chosen = Vec::from_iter(all.iter().filter(is_selected));
        let preferred = chosen
            .iter()
            .find(|state| state.preferred && !self.wants_set_aside());
        let chosen_machine = preferred
            .or(chosen.first())
            .map(|state| state.machine_id.clone());
        chosen.retain(|state| Some(&state.machine_id) == chosen_machine.as_ref());
        // Keep the first candidate of each volume, which is the newest. With `--machine`, the
        // directory in place comes first, because an operator may have put the data there.
        chosen.sort_by_key(|state| {
            let comes_first = !machine.is_empty() && is_in_place(state);
            (&state.volume, !comes_first)
        });
        chosen.dedup_by_key(|state| &state.volume);
        let volumes = all
            .chunk_by(|one, other| one.volume == other.volume)
            .count();
        let covers_all_volumes = !chosen.is_empty() && chosen.len() == volumes;
        ensure!(
            covers_all_volumes || !self.wants_set_aside(),
            "no machine that is online has set that data aside; \"fleetctl volume list\" shows \
             what there is"
        );
        Ok(chosen)
    }
}

/// Whether a candidate is at the volume's own path, which is also the volume's name.
fn is_in_place(state: &VolumeCandidate) -> bool {
    state.path.as_ref() == Some(&state.volume)
}

fn describe(state: &VolumeCandidate) -> String {
    let age = match state.time {
        Some(time) => crate::timestamp::format_with_age(time),
        None if is_in_place(state) => "as it is".to_owned(),
        None => "of unknown age".to_owned(),
    };
    let place = state.path.as_deref().unwrap_or("the replica");
    format!(
        "{place} on {} ({age}){}",
        format::short_machine(&state.machine_id),
        damage(state)
    )
}

fn damage(state: &VolumeCandidate) -> &'static str {
    if state.damaged { " (differs)" } else { "" }
}

fn print_candidates(unit: &str, all: Vec<VolumeCandidate>) {
    if all.is_empty() {
        return;
    }
    let has_difference = all.iter().any(|candidate| candidate.damaged);
    let rows = all.into_iter().map(|candidate| {
        let time = candidate.time.map(crate::timestamp::format_seconds);
        let damage = damage(&candidate);
        [
            candidate.volume,
            format::short_machine(&candidate.machine_id),
            format::or_dash(&time.unwrap_or_default()),
            candidate.path.unwrap_or_else(|| "replica".to_owned()) + damage,
        ]
    });
    output::eprint(&format!(
        "The machines have this data of {unit}, the newest first:"
    ));
    output::eprint(&terminal::table::with_header(
        ["VOLUME", "MACHINE", "DATA OF", "PLACE"],
        rows,
    ));
    if has_difference {
        output::eprint(
            "Data that differs from the unit's data is listed later. It is usually damaged. If the \
             unit has moved or failed over before, it may be the only undamaged version.",
        );
    }
}
