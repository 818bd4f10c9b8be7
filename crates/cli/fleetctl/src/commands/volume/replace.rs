//! `fleetctl volume adopt`: gives a unit other data than its valid volumes have.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use api_types::v2::VolumeAction;
use clap::Args;
use client::Client;
use model::DesiredState;
use terminal::{confirm, format, output};
use tokio::time::{sleep, timeout};

use crate::unit_argument::find_argument;
use crate::volumes;

const START_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Continue with the data that a machine has, or with none
#[derive(Debug, Args)]
#[command(after_help = ADOPT_HELP)]
pub(super) struct Adopt {
    #[command(flatten)]
    subject: Subject,
    /// Start with empty volumes
    #[arg(long)]
    empty: bool,
}

#[derive(Debug, Args)]
struct Subject {
    /// Unit with VolumeMode=follow or replicate
    unit: String,
    /// Machine that gets the valid data [default: chosen by the cluster]
    #[arg(long)]
    machine: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

const ADOPT_HELP: &str = "\
A unit waits while its latest data is out of reach. This command lists the replicas and directories
that are left, and starts the unit on the newest. Nothing is deleted: a machine that has other
writes sets them aside, even if it returns later.

Examples:
  fleetctl volume adopt db
  fleetctl volume adopt --empty cache";

pub(super) async fn adopt(client: &Client, options: &Adopt) -> anyhow::Result<()> {
    let unit = find_argument(client, &options.subject.unit).await.name;
    // an earlier release has no such list, and the request itself reports a wrong unit
    let all = client
        .volume_candidates(&unit)
        .await
        .unwrap_or_default()
        .candidates;
    let is_in_place = all
        .first()
        .is_some_and(|it| it.path.as_ref() == Some(&it.volume));
    let restarts = options.empty || options.subject.machine.is_some() || !is_in_place;
    print_candidates(&unit, all);
    let data = if options.empty {
        "without data"
    } else {
        "with data that may be older"
    };
    let question = format!("Let {unit} continue {data}?");
    let action = VolumeAction::Adopt {
        unit: unit.clone(),
        empty: options.empty,
        newest: false,
    };
    let result = options
        .subject
        .send(client, action, &question, restarts)
        .await;
    let result = result.with_context(|| format!("Unable to adopt the data of {unit}"))?;
    output::print(&format::with_names(
        &format!("Unit {unit} continues {result}"),
        false,
    ));
    Ok(())
}

fn print_candidates(unit: &str, all: Vec<api_types::v2::VolumeCandidate>) {
    if all.is_empty() {
        return;
    }
    let rows = all.into_iter().map(|it| {
        let time = it.time.map(crate::timestamp::format_seconds);
        [
            it.volume,
            format::machine_id(&it.machine_id, false),
            format::or_dash(&time.unwrap_or_default()),
            it.path.unwrap_or_else(|| "replica".to_owned()),
        ]
    });
    output::eprint(&format!(
        "The machines have this data of {unit}, the newest first:"
    ));
    output::eprint(&terminal::table::with_header(
        ["VOLUME", "MACHINE", "DATA OF", "PLACE"],
        rows,
    ));
}

impl Subject {
    async fn send(
        &self,
        client: &Client,
        action: VolumeAction,
        question: &str,
        restarts: bool,
    ) -> anyhow::Result<String> {
        let machine = match &self.machine {
            Some(text) => crate::machines::find_live(client, text).await?.id,
            None => String::new(),
        };
        if !self.yes {
            confirm::ask(question)?;
        }
        let unit = find_argument(client, &self.unit).await.name;
        replace_data(client, &unit, action, &machine, restarts).await
    }
}

/// Sends a request, and waits for the start that follows it: the next command of a script needs the unit.
pub(super) async fn replace_data(
    client: &Client,
    unit: &str,
    action: VolumeAction,
    machine: &str,
    restarts: bool,
) -> anyhow::Result<String> {
    let before = starts(client, unit)
        .await
        .map(|it| if restarts { it } else { BTreeSet::new() });
    let result = volumes::request(client, action, machine).await?;
    let restarted = async {
        while starts(client, unit)
            .await
            .is_some_and(|now| before.iter().any(|it| it.is_superset(&now)))
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(START_TIMEOUT, restarted).await.is_err() {
        output::eprint(&format!(
            "Unit {unit} has not started yet; see \"fleetctl why {unit}\""
        ));
    }
    Ok(result)
}

/// Where and since when a service is active or has failed. `None` if no start is to be expected.
async fn starts(client: &Client, unit: &str) -> Option<BTreeSet<(String, u64)>> {
    let status = client.explain(unit).await.ok()??.status;
    let settled = status
        .states
        .iter()
        .filter(|it| ["active", "failed"].contains(&&*it.active));
    let is_launched = status.desired_state == DesiredState::Launched && !status.job;
    is_launched.then(|| {
        settled
            .map(|it| (it.machine_id.clone(), it.since))
            .collect()
    })
}
