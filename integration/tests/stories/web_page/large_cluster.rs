//! The page of 10,000 units on 1,000 machines. One machine is real; the others exist as copies of its records.

use std::io::Write;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab};

use super::browser::{Browser, Scripts};
use crate::support::{KEY_PREFIX, SLEEP, etcdctl};

const MACHINES: usize = 1000;
const UNITS: usize = 10_000;
/// The most operations that etcd accepts in one transaction.
const BATCH: usize = 128;

fn views_stay_small_and_find_the_one_failed_unit() -> Result<()> {
    let fleet = Fleet::built()?
        .conf("agent_ttl=120s")
        .conf("etcd_request_timeout=30");
    let cluster = Cluster::boot(Lab::unique("page-large")?, 1, Backing::Etcd, &fleet)?;
    cluster.ensure_certificates()?;
    cluster.start("web@0.service", SLEEP)?;
    // a leader would place the units while they are being copied
    cluster.replace_fleet("m1", fleet.clone().conf("disable_engine=true"))?;
    cluster.wait_active("web@0.service")?;
    multiply(&cluster)?;

    let mut page = cluster.web_page(&fleet, "alice", "viewer")?;
    let browser = Browser::enter(&cluster.lab, &page.next_link()?, Scripts::Allowed)?;
    browser.sees(".title", "9999 units running, 1000 of 1000 machines online")?;
    browser.shows("#problems", "failed web@7777.service on node785")?;
    browser.shows(".map > :first-child", "node785")?;
    let loaded = "performance.getEntries().filter(it => it.initiatorType !== 'fetch')";
    let bytes = browser.evaluate(&format!(
        "{loaded}.reduce((sum, it) => sum + (it.transferSize ?? 0), 0)"
    ))?;
    ensure!(
        matches!(bytes.as_u64(), Some(20_000..60_000)),
        "the overview has {bytes} bytes"
    );

    browser.activate("Units")?;
    browser.activate("Next")?;
    browser.shows(".pages", "101 to 200 of 10000")?;
    browser.activate("Machines")?;
    ensure!(browser.count(".squares a")? == MACHINES && browser.count(".squares .bad")? == 1);
    Ok(())
}

fn multiply(cluster: &Cluster) -> Result<()> {
    let real = cluster.machine("m1")?.id();
    let read = |key: &str| {
        let value = etcdctl(
            cluster,
            &["get", "--print-value-only", &format!("{KEY_PREFIX}{key}")],
        )?;
        anyhow::Ok(value.trim().to_owned())
    };
    let (machine, unit) = (
        read(&format!("machine/{real}"))?,
        read("unit/web@0.service")?,
    );
    let (target, state) = (
        read("target/web@0.service")?,
        read(&format!("state/web@0.service/{real}"))?,
    );
    let id = |number: usize| format!("{number:08x}").repeat(4);
    let mut puts = Vec::new();
    let mut put =
        |key: String, value: &str| puts.push(format!("put {KEY_PREFIX}{key} {value:?}\n"));
    for number in 1..MACHINES {
        let record = machine
            .replace(real, &id(number))
            .replace("m1", &format!("node{number}"));
        put(format!("machine/{}", id(number)), &record);
    }
    let failed = state.replace(":\"active\"", ":\"failed\"");
    for number in 1..UNITS {
        let (name, id) = (
            format!("web@{number}.service"),
            id(1 + number % (MACHINES - 1)),
        );
        put(format!("unit/{name}"), &unit);
        put(format!("target/{name}"), &target.replace(real, &id));
        put(
            format!("state/{name}/{id}"),
            if number == 7777 { &failed } else { &state },
        );
    }
    for batch in puts.chunks(BATCH) {
        let mut txn = cluster.lab.command("etcdctl");
        txn.args([
            "--endpoints",
            &cluster.lab.etcd().url(),
            "--command-timeout=60s",
            "txn",
        ]);
        let mut txn = txn.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
        write!(
            txn.stdin.take().context("no input")?,
            "\n{}\n\n",
            batch.concat()
        )?;
        ensure!(txn.wait()?.success(), "etcdctl txn has failed");
    }
    Ok(())
}

mod long {
    crate::support::tests! {
        views_stay_small_and_find_the_one_failed_unit,
    }
}
