//! Records that cannot be decoded stop no unit, and fleetd logs each of them once.

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Machine};

use crate::eventually::wait_for_text;
use crate::support::{
    KEY_PREFIX, RunningUnits, ensure_undisturbed, etcdctl, start_jobs, start_test_unit, stories,
    wait_for_state,
};

/// fleetd's log message for a record that it cannot decode.
const LOG_MESSAGE: &str = "ignoring malformed record";

fn put(cluster: &Cluster, key: &str, value: &str) -> Result<()> {
    etcdctl(cluster, &["put", &format!("{KEY_PREFIX}{key}"), value]).map(drop)
}

fn get(cluster: &Cluster, key: &str) -> Result<String> {
    let value = etcdctl(
        cluster,
        &["get", "--print-value-only", &format!("{KEY_PREFIX}{key}")],
    )?;
    Ok(value.trim_end().to_owned())
}

/// One record of each kind that running units depend on.
fn records_in_use(cluster: &Cluster, before: &RunningUnits) -> Result<Vec<String>> {
    let id =
        |unit: &str| -> Result<String> { Ok(cluster.machine(&before[unit].0)?.id().to_owned()) };
    let files = etcdctl(
        cluster,
        &[
            "get",
            "--prefix",
            "--keys-only",
            &format!("{KEY_PREFIX}file/"),
        ],
    )?;
    let file = files
        .lines()
        .next()
        .context("no unit file among the records")?;
    Ok(vec![
        "unit/job@1.service".to_owned(),
        format!("schedule/{}/job@2.service", id("job@2.service")?),
        "target/job@3.service".to_owned(),
        format!("state/job@4.service/{}", id("job@4.service")?),
        format!("schedule/{}", cluster.machine("m2")?.id()),
        format!("machine/{}", cluster.machine("m2")?.id()),
        file.trim_start_matches(KEY_PREFIX).to_owned(),
        "leader".to_owned(),
        "commit".to_owned(),
    ])
}

/// Records that belong to no unit or machine.
const UNKNOWN_RECORDS: [&str; 8] = [
    "unit/stray.service",
    "schedule/stray/stray.service",
    "target/stray.service",
    "machine/stray",
    "state/stray.service/stray",
    "file/0000000000000000000000000000000000000000",
    "claim/stray.service",
    "from-the-future/stray",
];

fn ensure_logged_once(machine: &Machine, keys: &[&str], processes: usize) -> Result<()> {
    let journal = machine.journal("fleet.service")?;
    for key in keys {
        let name = format!("{KEY_PREFIX}{key} ");
        let logged = journal
            .lines()
            .filter(|line| line.contains(LOG_MESSAGE) && format!("{line} ").contains(&name));
        let logged = logged.count();
        ensure!(
            logged <= processes,
            "{}: {key} is named {logged} times",
            machine.name()
        );
    }
    Ok(())
}

stories! {
    malformed_records_stop_no_unit(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let before = start_jobs(cluster, 4)?;
        let good = get(cluster, "unit/job@1.service")?;
        let file = records_in_use(cluster, &before)?.swap_remove(6);
        let text = get(cluster, &file)?;

        for key in records_in_use(cluster, &before)?.iter().map(String::as_str).chain(UNKNOWN_RECORDS) {
            put(cluster, key, "{\"half a rec")?;
        }
        start_test_unit(cluster, "first.service")?;
        ensure_undisturbed(cluster, &before)?;
        wait_for_text(&UNKNOWN_RECORDS, || Ok(cluster.logs()))?;
        for machine in cluster.lab.machines() {
            ensure_logged_once(machine, &UNKNOWN_RECORDS, 1)?;
        }

        // a restarted fleetd has never seen the valid records
        for machine in cluster.lab.machines() {
            machine.read(["systemctl", "restart", "fleet.service"])?;
        }
        cluster.wait_for_members(2)?;
        start_test_unit(cluster, "second.service")?;
        ensure_undisturbed(cluster, &before)?;

        put(cluster, &file, &text)?;
        put(cluster, "unit/job@1.service", &good.replace("launched", "loaded"))?;
        wait_for_state(cluster, "job@1.service", "inactive")?;
        put(cluster, "unit/job@1.service", &good)?;
        wait_for_state(cluster, "job@1.service", "active")?;
        Ok(())
    }
}
