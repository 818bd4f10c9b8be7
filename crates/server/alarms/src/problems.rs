//! Gathers the problems of the cluster, and leaves out those that are expected.

use std::collections::BTreeMap;

use api_types::v2::{ClusterStatus, Problem};
use client::{Client, ClientError, MachineNames};
use diagnosis::alarms::{Lists, name};

/// The text of each problem, by a key that stays the same while the problem lasts.
pub(crate) type Problems = BTreeMap<String, String>;

/// Limits on the number and the length of problems, which must all fit into one record.
const MAX_PROBLEMS: usize = 200;
const MAX_CHARACTERS: usize = 400;

/// Returns the problems, and how many machines have reported on their disks and links.
///
/// `open` are the problems that were reported and are not resolved yet. A machine whose absence is
/// expected keeps its open problems, but gets no new ones.
pub(crate) async fn find(
    client: &Client,
    open: &Problems,
) -> Result<(Problems, usize), ClientError> {
    let status = ClusterStatus {
        alarm_failure: None,
        ..client.recent_diagnosis().await?
    };
    let (machines, units, sets) = tokio::try_join!(
        client.machine_summaries(),
        client.unit_statuses(),
        client.brief_sets()
    )?;
    let (runs, load) = tokio::try_join!(client.runs(&[], 1), client.load_summary())?;
    let name = |id: &str| name(&status, id);

    let lists = Lists {
        status: &status,
        machines: &machines,
        units: &units,
        sets: &sets,
        runs: &runs,
        load: &load,
    };
    let found = diagnosis::alarms::problems(lists, os::time::unix_time().as_secs());
    let names = MachineNames::new(&machines);
    let diagnosed = diagnosis::status::faults(&status, name)
        .into_iter()
        .map(|fault| (fault.key, names.in_text(&fault.message)));
    let mut problems = within_limits(diagnosed.chain(found));
    // Keep warnings about failovers open while a machine is offline. Otherwise "If m1 fails,
    // db.service would stay down" would be reported as resolved when m1 fails.
    if machines.iter().any(|machine| !machine.live) {
        problems.extend(
            open.clone()
                .into_iter()
                .filter(|(key, _)| key.starts_with(Problem::FAILOVER_KEY)),
        );
    }
    for id in &expected_absences(client, &status).await {
        let names = [name(id), format!("{id:.8}")];
        problems.retain(|key, text| open.contains_key(key) || !mentions_any(text, &names));
    }
    Ok((problems, status.reports.len()))
}

/// Shortens the keys and texts, and replaces the problems beyond [`MAX_PROBLEMS`] with one line.
fn within_limits(mut all: impl Iterator<Item = (String, String)>) -> Problems {
    let mut problems = Problems::new();
    for (key, text) in all.by_ref().take(MAX_PROBLEMS) {
        problems.insert(
            format!("{key:.MAX_CHARACTERS$}"),
            format!("{text:.MAX_CHARACTERS$}"),
        );
    }
    if all.next().is_some() {
        problems.insert(String::new(), format!("More than {MAX_PROBLEMS} problems"));
    }
    problems
}

/// Whether one of the `names` is a whole word of `text`.
fn mentions_any(text: &str, names: &[String]) -> bool {
    text.split(' ')
        .map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()))
        .any(|word| names.iter().any(|name| name == word))
}

/// The machines that are joining, and the one in a planned reboot. Their commands report a delay.
async fn expected_absences(client: &Client, status: &ClusterStatus) -> Vec<String> {
    // a member gets its name when its fleetd first runs
    let joining = status
        .members
        .iter()
        .filter(|member| member.hostname.is_empty() && member.version.is_empty());
    let mut machines = Vec::from_iter(joining.map(|member| member.machine_id.clone()));
    if let Ok(reboot) = client.reboot().await
        && ["rebooting", "returning"].contains(&reboot.step.as_str())
    {
        machines.extend(reboot.machine_ids.get(reboot.done).cloned());
    }
    machines
}
