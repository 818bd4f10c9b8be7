//! The commands of the manual work, and print what it shows.

mod first_day;

use anyhow::Result;
use integration::{Backing, Cluster, Lab};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{SLEEP, cluster, copy_unit_files, fleet, guide};

/// Boots a cluster that is strict, like that of the README.
fn boot(name: &str) -> Result<Cluster> {
    let cluster = cluster(name, 3, Backing::EmbeddedStore)?;
    cluster.wait_for_votes()?;
    cluster.fleetctl("cluster strict enable")?;
    Ok(cluster)
}

/// Follows sections of a page in `docs/guides`.
fn follow(cluster: &Cluster, page: &str, sections: &[&str]) -> Result<()> {
    let follow = |section| guide::follow(cluster, &format!("guides/{page}.md#{section}"));
    sections.iter().try_for_each(follow)
}

/// Starts a service that a page takes for granted on this machine.
fn start_on(cluster: &Cluster, machine: &str, unit: &str, options: &str) -> Result<()> {
    cluster.write_unit(unit, &format!("{SLEEP}{options}"))?;
    cluster.fleetctl("cordon m1 m2 m3")?;
    cluster.fleetctl(&format!("uncordon {machine}"))?;
    cluster.fleetctl(&format!("start {unit}"))?;
    cluster.fleetctl("uncordon m1 m2 m3").map(drop)
}

/// Copies the examples, with addresses in the lab's network.
fn copy_examples(cluster: &Cluster) -> Result<()> {
    copy_unit_files(cluster, "examples")?;
    let edit = r"find /root/units/examples -type f -exec sed -i 's/10\.0\.0\./10.99.0./' {} +";
    cluster.machine("m1")?.read(["sh", "-c", edit]).map(drop)
}

/// Starts the front, with an authority that `curl` trusts.
fn prepare_https(cluster: &Cluster) -> Result<()> {
    crate::front::enable(cluster)?;
    let options = "--cacert /mnt/shared/root.pem\n--connect-to ::10.99.0.11:\n--max-time 5\n";
    cluster.machine("m1")?.write_file("/root/.curlrc", options)
}

fn drain() -> Result<()> {
    let cluster = boot("guide-drain")?;
    start_on(&cluster, "m2", "api.service", "")?;
    guide::follow(&cluster, "guides/maintenance.md")
}

fn getting_started() -> Result<()> {
    let cluster = boot("guide-start")?;
    guide::follow(&cluster, "getting-started.md#Deploy services")?;
    guide::follow(&cluster, "getting-started.md#Update a service")?;
    guide::follow(&cluster, "getting-started.md#Clean up")
}

fn volumes() -> Result<()> {
    let cluster = boot("guide-volumes")?;
    follow(&cluster, "volumes", &["Let the data follow"])?;
    let sections = [
        "Back up, verify and restore",
        "Delete backups",
        "Keep backups outside of the cluster",
    ];
    follow(&cluster, "volume-backups", &sections)?;
    cluster.machine("m2")?.kill()?;
    follow(&cluster, "volumes", &["When the machine is lost"])
}

fn replication() -> Result<()> {
    let cluster = boot("guide-replicas")?;
    follow(
        &cluster,
        "volumes",
        &["Let the data follow", "Replicate a volume"],
    )?;
    let find = [
        "grep",
        "-rh",
        "hello",
        "/var/lib/fleet-volumes",
        "--include=*.aof",
    ];
    for replica in ["m1", "m3"] {
        wait_for_text(&["hello"], || cluster.machine(replica)?.read(find))?;
    }
    cluster.wait_for_replicas("db")?;
    cluster.machine("m2")?.kill()?;
    wait_for_output(&cluster, "exec db redis-cli ping", "PONG")?;
    follow(&cluster, "volumes", &["After a failover"])
}

fn install() -> Result<()> {
    let (mut lab, fleet) = (Lab::unique("guide-install")?, fleet()?.disabled());
    lab.boot_with(3, |machine| machine.install(&fleet))?;
    guide::follow_in(&lab, "guides/install.md#Without SSH")?;
    guide::follow_in(&lab, "guides/users.md")
}

/// A cluster of one machine stands for fleet 1.0, whose API it has.
fn migrate_from_fleet() -> Result<()> {
    let lab = crate::migration::two_clusters()?;
    let old = lab.machine("m2")?;
    old.write_file("/root/web.service", SLEEP)?;
    old.read(["fleetctl", "start", "/root/web.service"])?;
    guide::follow_in(&lab, "guides/migrate-from-fleet.md")
}

fn backup() -> Result<()> {
    let sections = [
        "Export and import units",
        "Back up all records",
        "Encrypt backups",
        "Restore all records",
    ];
    let cluster = boot("guide-backup")?;
    start_on(&cluster, "m2", "api.service", "")?;
    follow(&cluster, "backup", &sections)
}

fn connect_services() -> Result<()> {
    let cluster = boot("guide-connect")?;
    copy_examples(&cluster)?;
    guide::follow(&cluster, "guides/connect-services.md")
}

fn containers_and_compose() -> Result<()> {
    crate::quadlets::run("guide-containers", 2, |cluster, registry| {
        let server = "echo hello >/www/index.html; exec httpd -f -p 8080 -h /www";
        for image in ["api:2", "api:3", "wiki:1", "db:1"] {
            registry.push(cluster.machine("m1")?, image, server, 0)?;
        }
        guide::follow(cluster, "guides/containers.md")?;
        guide::follow(cluster, "guides/compose.md")
    })
}

fn etcd() -> Result<()> {
    let cluster = boot("guide-etcd")?;
    cluster.lab.start_etcd()?;
    guide::follow(&cluster, "guides/etcd.md")
}

fn failover() -> Result<()> {
    let cluster = boot("guide-failover")?;
    copy_examples(&cluster)?;
    follow(&cluster, "failover", &["Replicated Redis"])?;
    cluster.machine("m2")?.kill()?;
    follow(&cluster, "failover", &["When the primary is lost"])
}

/// Debian's `fence_dummy` stands for the agent of real hardware.
fn fencing() -> Result<()> {
    const AGENT: &str = "umask 077; mkdir /etc/fleet/fence; printf on >/mnt/shared/power; \
        echo status_file=/mnt/shared/power >/etc/fleet/fence/m2.conf; \
        echo fence_command=/usr/sbin/fence_dummy >>/etc/fleet/fleet.conf; \
        systemctl restart fleet";
    let cluster = boot("guide-fencing")?;
    let fenced = "TimeoutStopSec=1h\n[X-Fleet]\nFence=yes\n";
    start_on(&cluster, "m2", "db.service", fenced)?;
    cluster.machine("m2")?.kill()?;
    wait_for_output(&cluster, "why db", "is lost and may still be running")?;
    follow(&cluster, "failover", &["Switch lost machines off"])?;
    wait_for_output(&cluster, "list-units", "running")?;
    cluster.machine("m2")?.boot()?;
    for machine in ["m1", "m3"] {
        cluster.wait_for_votes()?;
        cluster.machine(machine)?.read(["sh", "-ec", AGENT])?;
    }
    follow(&cluster, "failover", &["With a fence agent"])
}

fn https() -> Result<()> {
    let cluster = boot("guide-https")?;

    prepare_https(&cluster)?;
    guide::follow(&cluster, "../README.md#Deploy the site")?;
    guide::follow(&cluster, "guides/https.md")
}

fn postgres() -> Result<()> {
    let cluster = boot("guide-postgres")?;
    copy_unit_files(&cluster, "examples/postgres-ha")?;
    let sections = [
        "Deploy it",
        "Move the primary",
        "Backups",
        "Point-in-time recovery",
    ];
    follow(&cluster, "postgres", &sections)?;
    wait_for_output(&cluster, "resolve pg", "3 of 3 ready")?;
    let hang = ["systemctl", "kill", "--signal=STOP", "pg-watch", "pg"];
    cluster.machine("m3")?.read(hang)?;
    wait_for_output(&cluster, "resolve pg", "2 of 3 ready")?;
    follow(&cluster, "postgres", &["When a standby is down"])
}

fn machine_loss() -> Result<()> {
    let cluster = boot("guide-loss")?;
    follow(&cluster, "monitoring", &["Health of fleetd"])?;
    start_on(&cluster, "m1", "api.service", "")?;
    cluster.machine("m1")?.kill()?;
    follow(&cluster, "machine-loss", &["What happens"])?;
    cluster.machine("m3")?.kill()?;
    let ready = "curl -s --unix-socket /run/fleet.sock http://fleet/readyz";
    wait_for_text(&["does not answer"], || {
        cluster.machine("m2")?.read(ready.split(' '))
    })?;
    let sections = ["When most voters are lost permanently"];
    follow(&cluster, "machine-loss", &sections)
}

#[test]
fn tutorial() -> Result<()> {
    let cluster = boot("tutorial")?;
    copy_unit_files(&cluster, "examples/django")?;
    cluster.machine("m1")?.read([
        "cp",
        "-r",
        "/root/units/examples/django/app",
        "/root/units/accounts",
    ])?;
    prepare_https(&cluster)?;
    let follow = |section| guide::follow(&cluster, &format!("tutorial.md#{section}"));
    // If the database began on m2, it would not move, and the power cut would come within the second
    // in which a failover may lose the new account.
    cluster.fleetctl("cordon m2")?;
    follow("Deploy the application")?;
    cluster.fleetctl("uncordon m2")?;
    follow("Cut the power")?;
    cluster.wait_for_replicas("accounts-db")?;

    cluster.machine("m2")?.kill()?;
    follow("See it recover")?;
    cluster.machine("m2")?.boot()?;
    cluster.wait_for_votes()?;
    let rest = ["Update it", "Restore a backup"];
    rest.into_iter().try_for_each(follow)
}

fn shop() -> Result<()> {
    let cluster = boot("guide-shop")?;
    copy_unit_files(&cluster, "shop")?;
    let variables = "password=it's a $ecret\n";
    cluster.write_unit("prod.env", variables)?;
    for page in [
        "deploy.md#Deploy an application",
        "../reference/commands.md#Run a command in a unit",
        "deploy.md#Update it",
        "deploy.md#When an update fails",
        "deploy.md#Undo a deployment",
        "deploy.md#Try a version on one instance",
        "deploy.md#Serve at a floating address",
        "namespaces.md",
        "deploy.md#Remove units",
    ] {
        guide::follow(&cluster, &format!("guides/{page}"))?;
    }
    Ok(())
}

mod long {
    use super::*;

    /// Declares tests that follow a page each, on three new machines.
    macro_rules! pages {
        ($($test:ident: $page:literal,)+) => {$(
            #[test]
            fn $test() -> Result<()> {
                guide::follow(&boot(concat!("guide-", stringify!($test)))?, $page)
            }
        )+};
    }

    pages! {
        checks: "guides/checks.md",
        files: "guides/files.md",
        health: "guides/health-checks.md",
        jobs: "guides/jobs.md",
        placement: "guides/placement.md",
        page: "guides/web-page.md",
    }

    crate::support::tests! {
        drain,
        getting_started,
        volumes,
        replication,
        install,
        migrate_from_fleet,
        backup,
        connect_services,
        containers_and_compose,
        etcd,
        failover,
        fencing,
        https,
        postgres,
        machine_loss,
        shop,
    }
}
