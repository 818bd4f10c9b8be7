//! Real applications, deployed as `docs/guides/deploy.md` describes.

mod clients;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use self::clients::{WebClients, page_of};
use crate::eventually::{wait_for_text, wait_until_elapsed};
use crate::support::{
    copy_unit_files, edit, ensure_failed_with, ensure_undisturbed, run_story, running_units,
    stderr_of, wait_until_moved,
};

fn nginx_serves_every_request_during_a_bad_and_a_good_release() -> Result<()> {
    const TEMPLATE: &str = "examples/nginx/nginx@.service";
    const CONFIGURATION: &str = "examples/nginx/credentials/nginx.conf";
    run_story("app-nginx-s", 3, Backing::EmbeddedStore, |cluster| {
        copy_unit_files(cluster, "examples/nginx")?;
        let short = "[X-Fleet]\nUpdateSettleSec=2";
        edit(cluster, TEMPLATE, "[X-Fleet]", short)?;
        cluster.fleetctl("apply examples/nginx")?;
        let clients = WebClients::start(&cluster.lab)?;
        clients.wait_for_page("Welcome")?;

        let mut others = running_units(cluster)?;
        others.remove("nginx@1.service");
        edit(cluster, CONFIGURATION, "return 200", "retrun 200")?;
        let refused = cluster.try_fleetctl("apply examples/nginx")?;
        let stderr = stderr_of(&refused);
        ensure!(refused.status.code() == Some(1), "{stderr}");
        ensure!(
            stderr.contains("nginx@1.service") && stderr.contains("unknown directive \"retrun\""),
            "{stderr}"
        );
        cluster.wait_active("nginx@1.service")?;
        ensure_undisturbed(cluster, &others)?;

        edit(
            cluster,
            CONFIGURATION,
            "retrun 200 \"Welcome",
            "return 200 \"Good morning",
        )?;
        cluster.fleetctl("apply examples/nginx")?;
        for machine in cluster.lab.machines() {
            let page = page_of(&cluster.lab, machine)?;
            ensure!(page == "Good morning", "{}: {page:?}", machine.name());
        }
        clients.wait_for_page("Good morning")?;
        clients.ensure_all_served()
    })
}

fn redis_keeps_its_data_during_an_update_a_drain_and_a_power_loss() -> Result<()> {
    const UNIT: &str = "sessions.service";
    run_story("app-redis-s", 3, Backing::EmbeddedStore, |cluster| {
        let redis = |command: &str| {
            let machine = cluster.wait_active(UNIT)?;
            let line = format!("redis-cli {command}");
            let answer = cluster.machine(&machine)?.read(["sh", "-c", &line])?;
            anyhow::Ok((machine, answer))
        };
        copy_unit_files(cluster, "examples")?;
        cluster.fleetctl(&format!("start examples/{UNIT}"))?;
        let (home, stored) = redis("set alice 'two apples'")?;
        ensure!(stored == "OK", "{stored}");
        let unchanged = (home.clone(), "two apples".to_owned());

        let option = "--appendonly yes --maxmemory 64mb";
        edit(
            cluster,
            &format!("examples/{UNIT}"),
            "--appendonly yes",
            option,
        )?;
        cluster.fleetctl(&format!("start --replace examples/{UNIT}"))?;
        ensure!(redis("config get maxmemory")?.1.ends_with("67108864"));
        ensure!(redis("get alice")? == unchanged);

        let drained = cluster.try_fleetctl(&format!("drain {home}"))?;
        ensure_failed_with(&drained, UNIT)?;
        ensure!(redis("get alice")? == unchanged);

        cluster.machine(&home)?.kill()?;
        cluster.wait_for_members(2)?;
        cluster.machine(&home)?.boot()?;
        cluster.wait_for_members(3)?;
        ensure!(redis("get alice")? == unchanged);
        Ok(())
    })
}

#[test]
fn postgres_fails_over_with_its_data_on_shared_storage() -> Result<()> {
    run_story("app-postgres-s", 3, Backing::EmbeddedStore, |cluster| {
        let query = |machine: &str, password: &str, sql: &str| {
            let address = cluster.machine(machine)?.address().to_string();
            let mut psql = cluster.lab.command("/usr/lib/postgresql/15/bin/psql");
            psql.args(["--host", &address, "--username=postgres", "--no-psqlrc"])
                .args(["--tuples-only", "--no-align", "--command", sql])
                .env("PGPASSWORD", password);
            let output = psql.output()?;
            let answer = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            anyhow::Ok((answer, stderr_of(&output)))
        };
        copy_unit_files(cluster, "examples/postgres")?;
        // the cluster waits for this time before it starts the unit elsewhere
        let unit = "examples/postgres/db.service";
        edit(cluster, unit, "TimeoutStopSec=10", "TimeoutStopSec=2")?;
        edit(cluster, unit, "10.0.0.51/24", "10.99.200.51/16")?;
        let missing = cluster.try_fleetctl("apply examples/postgres")?;
        let stderr = stderr_of(&missing);
        ensure!(
            stderr.contains("fleetctl credential set db-password"),
            "{stderr}"
        );
        cluster.write_unit("password", "open sesame\n")?;
        cluster.fleetctl("credential set db-password password")?;
        cluster.fleetctl("apply examples/postgres")?;

        let first = cluster.wait_active("db.service")?;
        let create = "CREATE TABLE orders AS SELECT 'two apples' AS goods";
        let created = query(&first, "open sesame", create)?;
        ensure!(created.0 == "SELECT 1", "{created:?}");

        cluster.machine(&first)?.kill()?;
        let second = wait_until_moved(cluster, "db.service", &first)?;
        let orders = query(&second, "open sesame", "SELECT goods FROM orders")?;
        ensure!(orders.0 == "two apples", "{orders:?}");
        let refused = query(&second, "sesame", "SELECT goods FROM orders")?;
        ensure!(
            refused.1.contains("password authentication failed"),
            "{refused:?}"
        );
        Ok(())
    })
}

fn a_nightly_job_runs_once_and_also_after_the_loss_of_its_machine() -> Result<()> {
    run_story("app-nightly-s", 3, Backing::EmbeddedStore, |cluster| {
        copy_unit_files(cluster, "examples/site")?;
        let soon = "[Timer]\nOnCalendar=\nOnActiveSec=1s\nAccuracySec=100ms\n";
        cluster.write_unit("examples/site/backup.timer.d/soon.conf", soon)?;
        cluster.fleetctl("apply examples/site")?;
        let first = cluster.wait_active("backup.timer")?;
        ensure_backed_up_once(cluster, &first)?;

        cluster.machine(&first)?.kill()?;
        let second = wait_until_moved(cluster, "backup.timer", &first)?;
        ensure_backed_up_once(cluster, &second)
    })
}

/// Waits until the timer has elapsed and its service has ended, and counts the runs.
fn ensure_backed_up_once(cluster: &Cluster, machine: &str) -> Result<()> {
    let machine = cluster.machine(machine)?;
    wait_until_elapsed(machine, "backup.timer")?;
    let journal = wait_for_text(&["Backed up the site"], || {
        machine.journal("backup.service")
    })?;
    let runs = journal.matches("Backed up the site").count();
    ensure!(runs == 1, "{runs} runs:\n{journal}");
    Ok(())
}

mod long {
    crate::support::tests! {
        nginx_serves_every_request_during_a_bad_and_a_good_release,
        redis_keeps_its_data_during_an_update_a_drain_and_a_power_loss,
                a_nightly_job_runs_once_and_also_after_the_loss_of_its_machine,
    }
}
