//! A database, a migration and three web servers behind a load balancer, deployed in good and bad
//! versions while a client counts errors.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster};

use crate::eventually::wait_for_text;
use crate::support::{
    edit, ensure_failed_with, ensure_undisturbed, run_story, running_units, stderr_of,
};

const WEB: &str = "shop/web@.service";
const PAGE: &str = "shop/credentials/web.conf";
const MIGRATION: &str = "shop/migrate.service";

/// Each start is noted on the storage that all machines share.
const DB_UNIT: &str = "\
[Service]
ExecStartPre=/bin/sh -c 'sleep 1; echo db >>/mnt/shared/starts'
ExecStart=/bin/sleep infinity
[X-Fleet]
MachineMetadata=name=m3
UpdateSettleSec=0
";

/// The migration does not end while the file `hold` exists.
const MIGRATION_UNIT: &str = "\
[Unit]
After=db.service
Before=web@.service
[Service]
Type=oneshot
Environment=SCHEMA=1
ExecStart=/bin/sh -c 'echo schema $SCHEMA >>/mnt/shared/starts; \
while [ -e /mnt/shared/hold ]; do sleep 0.1; done; \
[ $SCHEMA != bad ] || { echo the column exists already; exit 1; }'
[X-Fleet]
MachineMetadata=name=m2
";

#[test]
fn a_shop_serves_every_request_during_good_and_bad_deployments() -> Result<()> {
    run_story("deployments-s", 3, Backing::EmbeddedStore, |cluster| {
        write_shop(cluster)?;
        cluster.fleetctl("apply -m Opening shop")?;
        ensure!(take_starts(cluster)? == "db, schema 1, web, web, web");
        let client = Client::start(cluster)?;
        client.wait_for_page("one")?;

        deploy_without_its_client(cluster)?;
        client.wait_for_page("two")?;
        fail_in_three_ways(cluster)?;
        review_as_viewer(cluster)?;

        // after a failure, an undo does not go back two steps
        let before = running_units(cluster)?;
        cluster.fleetctl("undo --set shop")?;
        ensure_undisturbed(cluster, &before)?;
        let diff = cluster.fleetctl("diff --set shop 1 2")?;
        let changes = ["+Environment=SCHEMA=2", "Credential web.conf changed"];
        ensure!(changes.iter().all(|it| diff.contains(it)), "{diff}");
        ensure!(!diff.contains("return 200"), "{diff}");
        cluster.fleetctl("undo --set shop --to 1")?;
        client.wait_for_page("one")?;
        client.ensure_no_errors()
    })
}

/// Kills `apply` during the migration. The same command joins its deployment.
fn deploy_without_its_client(cluster: &Cluster) -> Result<()> {
    let hold = shared_file(cluster, "hold")?;
    fs::write(&hold, "")?;
    edit(cluster, MIGRATION, "SCHEMA=1", "SCHEMA=2")?;
    edit(cluster, PAGE, "one", "two")?;
    let killed = "fleetctl apply /root/units/shop >/dev/null & \
                  until grep -q schema /mnt/shared/starts; do kill -0 $! || exit; sleep 0.1; done; \
                  kill -KILL $!";
    cluster.fleetctl_machine()?.read(["sh", "-c", killed])?;
    let joined = cluster.fleetctl("apply --no-block shop")?;
    ensure!(joined.ends_with("Deployment 2 of set shop\n"), "{joined}");
    ensure!(take_starts(cluster)? == "schema 2");
    fs::remove_file(hold)?;
    cluster.fleetctl("apply shop")?;
    ensure!(take_starts(cluster)? == "web, web, web");
    let sets = cluster.fleetctl("list-sets --no-legend --fields=deployment,outcome")?;
    ensure!(sets == "2\tsucceeded\n", "{sets}");
    Ok(())
}

/// Deploys a version that crashes, one that hangs, and one whose migration fails.
fn fail_in_three_ways(cluster: &Cluster) -> Result<()> {
    let fail = |message| ensure_failed_with(&cluster.try_fleetctl("apply shop")?, message);
    let mut others = running_units(cluster)?;
    others.remove("web@1.service");

    edit(cluster, PAGE, "return 200 \"two", "retrun 200 \"three")?;
    fail("unknown directive \"retrun\"")?;
    edit(cluster, PAGE, "retrun", "return")?;

    let hangs = "[Service]\nExecStartPre=/bin/sleep infinity\n[X-Fleet]\nUpdateTimeoutSec=2\n";
    cluster.write_unit("shop/web@.service.d/hangs.conf", hangs)?;
    fail("UpdateTimeoutSec=")?;
    let remove = ["rm", "-r", "/root/units/shop/web@.service.d"];
    cluster.fleetctl_machine()?.read(remove)?;
    ensure_undisturbed(cluster, &others)?;

    take_starts(cluster)?;
    edit(cluster, MIGRATION, "SCHEMA=2", "SCHEMA=bad")?;
    fail("the column exists already")?;
    ensure!(take_starts(cluster)? == "schema bad");

    let metrics = "curl -s --unix-socket /run/fleet.sock http://fleet/metrics";
    wait_for_text(
        &["fleet_set_last_deployment_failed{set=\"shop\"} 1"],
        || {
            let machines = cluster.lab.machines().iter();
            machines.map(|it| it.read(["sh", "-c", metrics])).collect()
        },
    )?;
    Ok(())
}

/// A viewer gets the same plan for the right value of a credential and for a wrong one.
fn review_as_viewer(cluster: &Cluster) -> Result<()> {
    cluster.fleetctl("cluster user add eve --role viewer --file /root/eve.json")?;
    let review = "--cluster /root/eve.json apply --dry-run shop";
    edit(cluster, PAGE, "three", "two")?;
    let right = wait_for_text(&["cannot compare"], || {
        let output = cluster.try_fleetctl(review)?;
        Ok(format!("{output:?}"))
    })?;
    edit(cluster, PAGE, "two", "six")?;
    let wrong = format!("{:?}", cluster.try_fleetctl(review)?);
    ensure!(right == wrong, "{right}\n{wrong}");
    let refused = cluster.try_fleetctl("--cluster /root/eve.json apply shop")?;
    ensure!(stderr_of(&refused).contains("operator"), "{refused:?}");
    Ok(())
}

fn write_shop(cluster: &Cluster) -> Result<()> {
    let nginx = |name: &str| {
        format!(
            "[Service]\nType=forking\nPIDFile=/run/{name}.pid\nLoadCredential={name}.conf\n\
             ExecStart=/usr/sbin/nginx -c ${{CREDENTIALS_DIRECTORY}}/{name}.conf\n\
             KillMode=mixed\nKillSignal=SIGQUIT\nTimeoutStopSec=10\nStateDirectory=nginx\n"
        )
    };
    let configuration = |name: &str, http: &str| {
        format!(
            "user www-data; pid /run/{name}.pid; error_log stderr; events {{}}\n\
             http {{ access_log off; {http} }}\n"
        )
    };
    cluster.write_unit("shop/db.service", DB_UNIT)?;
    cluster.write_unit(MIGRATION, MIGRATION_UNIT)?;
    let web = "ExecStartPre=/bin/sh -c 'echo web >>/mnt/shared/starts'\n\
               [X-Fleet]\nInstances=3\nConflicts=web@*.service\nUpdateSettleSec=1\n";
    cluster.write_unit(WEB, &(nginx("web") + web))?;
    let page = "server { listen 8081; return 200 \"one\"; }";
    cluster.write_unit(PAGE, &configuration("web", page))?;
    let on_m1 = "[X-Fleet]\nMachineMetadata=name=m1\nUpdateSettleSec=0\n";
    cluster.write_unit("shop/balancer.service", &(nginx("balancer") + on_m1))?;
    let machines = cluster.lab.machines().iter();
    let servers = machines.map(|it| format!("server {}:8081 max_fails=0;", it.address()));
    let proxy = format!(
        "upstream web {{ {} }} server {{ listen 8080; location / {{ proxy_pass http://web; }} }}",
        servers.collect::<String>()
    );
    let proxy = configuration("balancer", &proxy);
    cluster.write_unit("shop/credentials/balancer.conf", &proxy)
}

fn shared_file(cluster: &Cluster, name: &str) -> Result<PathBuf> {
    Ok(cluster.machine("m1")?.shared_storage().join(name))
}

/// The units that have started since the last call, in order.
fn take_starts(cluster: &Cluster) -> Result<String> {
    let path = shared_file(cluster, "starts")?;
    let starts = fs::read_to_string(&path)?;
    fs::write(path, "")?;
    Ok(starts.lines().collect::<Vec<_>>().join(", "))
}

/// Sends 20 requests a second to the load balancer, and notes each page with its status.
struct Client {
    curl: Child,
    log: PathBuf,
}

impl Client {
    fn start(cluster: &Cluster) -> Result<Client> {
        let log = cluster.lab.folder().join("client");
        let address = cluster.machine("m1")?.address();
        let curl = cluster
            .lab
            .command("curl")
            .args([
                "--silent",
                "--no-buffer",
                "--rate",
                "20/s",
                "--max-time",
                "30",
            ])
            .args(["--write-out", " %{http_code}\n"])
            .arg(format!("http://{address}:8080/[1-1000000]"))
            .stdout(File::create(&log)?)
            .spawn()
            .context("starting curl")?;
        Ok(Client { curl, log })
    }

    /// The answers so far, without one that is being written.
    fn answers(&self) -> Result<Vec<String>> {
        let log = fs::read_to_string(&self.log)?;
        let complete = log.rsplit_once('\n').map_or("", |(complete, _)| complete);
        Ok(complete.lines().map(str::to_owned).collect())
    }

    /// Waits until all three web servers have answered with this page.
    fn wait_for_page(&self, page: &str) -> Result<()> {
        let expected = format!("{page} 200,").repeat(3);
        wait_for_text(&[&expected], || {
            let latest = self.answers()?.into_iter().rev().take(3);
            Ok(latest.map(|answer| answer + ",").collect())
        })
        .map(drop)
    }

    fn ensure_no_errors(&self) -> Result<()> {
        let mut errors = self.answers()?;
        errors.retain(|answer| answer != "one 200" && answer != "two 200");
        ensure!(errors.is_empty(), "{} errors: {errors:?}", errors.len());
        Ok(())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // an error means that curl has ended
        let _ = self.curl.kill();
        let _ = self.curl.wait();
    }
}
