//! The commands of the manual work, and print what it shows.

mod first_day;

use anyhow::Result;
use integration::{Backing, Cluster, Lab};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{SLEEP, cluster, copy_shared_storage, copy_unit_files, fleet, guide};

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

fn deploy() -> Result<()> {
    let cluster = boot("guide-deploy")?;
    prepare_https(&cluster)?;
    guide::follow(&cluster, "../README.md#Deploy the site")?;
    cluster.write_unit("site/index.html", "Goodbye\n")?;
    cluster.fleetctl("apply site")?;
    cluster.fleetctl("undo web@")?;
    guide::run(cluster.machine("m1")?, "curl https://example.com", "Hello")?;
    cluster.write_unit("site/index.html", "Hello\n")?;
    // the tutorial does this
    cluster.fleetctl("destroy --set site")?;
    guide::follow(&cluster, "guides/deploy.md")
}

/// The guides that continue with the tutorial's application.
fn accounts() -> Result<()> {
    let cluster = boot_for_tutorial("guide-accounts")?;
    guide::follow(&cluster, "tutorial.md#Deploy the application")?;
    for page in [
        "reference/commands.md#Run a command in a unit",
        "guides/variables.md",
        "guides/logs.md",
        "guides/namespaces.md",
    ] {
        guide::follow(&cluster, page)?;
    }
    Ok(())
}

fn volumes() -> Result<()> {
    let cluster = boot("guide-volumes")?;
    follow(&cluster, "volumes", &["Let the data follow"])?;
    for command in [
        "backup",
        "verify",
        "restore --yes",
        "remove-backups --yes --all",
    ] {
        cluster.fleetctl(&format!("volume {command} db"))?;
    }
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
        "Back up the records",
        "Encrypt backups",
    ];
    let cluster = boot("guide-backup")?;
    start_on(&cluster, "m2", "api.service", "")?;
    follow(&cluster, "backup", &sections)?;
    follow(&cluster, "restore", &["Restore the records"])
}

/// The tutorial's application is restored on its cluster, and then on a new one.
#[test]
fn restore() -> Result<()> {
    let old = boot_for_tutorial("guide-lost")?;
    guide::follow(&old, "tutorial.md#Deploy the application")?;
    follow(&old, "backup", &["Back up volumes"])?;
    follow(&old, "restore", &["Restore a volume"])?;
    let sections = ["Delete backups", "Keep backups outside of the cluster"];
    follow(&old, "backup", &sections)?;
    let save = "cp -r backup.key accounts /mnt/shared";
    guide::run(old.machine("m1")?, save, "")?;
    old.lab.machines().iter().try_for_each(|it| it.kill())?;

    let new = boot("guide-restored")?;
    copy_shared_storage(&old, &new)?;
    drop(old);
    prepare_https(&new)?;
    let run = |command, shown| guide::run(new.machine("m1")?, command, shown);
    run("cp -r /mnt/shared/{backup.key,accounts} .", "")?;
    follow(&new, "restore", &["After the loss of all machines"])?;
    run("curl https://example.com", "Hello. Accounts: 1").map(drop)
}

fn connect_services() -> Result<()> {
    // the README's site without its domain, because the example `balancer` needs the front's port
    const SITE: &str = "[Service]\nExecStart=/usr/bin/python3 -m http.server ${PORT_HTTP}\n\
        DynamicUser=yes\n[X-Fleet]\nInstances=3\nPort=http:auto\n\
        HealthCheck=http://localhost:${PORT_HTTP}/\n";
    let cluster = boot("guide-connect")?;
    cluster.write_unit("site/web@.service", SITE)?;
    cluster.fleetctl("apply site")?;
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
    follow(&cluster, "floating-address", &["Replicated Redis"])?;
    cluster.machine("m2")?.kill()?;
    follow(&cluster, "floating-address", &["When the primary is lost"])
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
    follow(&cluster, "machine-loss", &["End the wait of fenced units"])?;
    wait_for_output(&cluster, "list-units", "running")?;
    cluster.machine("m2")?.boot()?;
    for machine in ["m1", "m3"] {
        cluster.wait_for_votes()?;
        cluster.machine(machine)?.read(["sh", "-ec", AGENT])?;
    }
    follow(&cluster, "failures", &["Set up a fence agent"])
}

fn https() -> Result<()> {
    let cluster = boot("guide-https")?;

    prepare_https(&cluster)?;
    guide::follow(&cluster, "../README.md#Deploy the site")?;
    guide::follow(&cluster, "guides/https.md")
}

fn web_ui() -> Result<()> {
    let cluster = boot("guide-web-ui")?;
    prepare_https(&cluster)?;
    guide::follow(&cluster, "guides/web-page.md")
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
    follow(&cluster, "machine-loss", &["See what has happened"])?;
    cluster.machine("m3")?.kill()?;
    let ready = "curl -s --unix-socket /run/fleet.sock http://fleet/readyz";
    wait_for_text(&["does not answer"], || {
        cluster.machine("m2")?.read(ready.split(' '))
    })?;
    let sections = ["When most voters are lost permanently"];
    follow(&cluster, "machine-loss", &sections)
}

/// Boots a cluster with the front, and copies the tutorial's project.
fn boot_for_tutorial(name: &str) -> Result<Cluster> {
    let cluster = boot(name)?;
    copy_unit_files(&cluster, "examples/django")?;
    cluster.machine("m1")?.read([
        "cp",
        "-r",
        "/root/units/examples/django/app",
        "/root/units/accounts",
    ])?;
    prepare_https(&cluster)?;
    Ok(cluster)
}

#[test]
fn tutorial() -> Result<()> {
    let cluster = boot_for_tutorial("tutorial")?;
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

/// The demo's application: on every machine, at a floating address, and a second time for staging.
fn shop() -> Result<()> {
    let cluster = boot("guide-shop")?;
    copy_unit_files(&cluster, "shop")?;
    cluster.write_unit("prod.env", "password=it's a $ecret\n")?;
    let run = |command: &str, shown| guide::run(cluster.machine("m1")?, command, shown);
    let serves = |address: &str| {
        let request = format!("curl --max-time 5 {address}");
        wait_for_text(&["Anchor: 120"], || run(&request, ""))
    };
    run("fleetctl check --var-file prod.env shop", "")?;
    run("fleetctl apply --var-file prod.env shop", "")?;
    serves("10.99.0.11")?;
    let query = "fleetctl exec web@1 psql -Atc 'TABLE products'";
    run(query, "Anchor|120\n...")?;
    run("echo address=10.99.0.50/24 >> prod.env", "")?;
    run("fleetctl apply --var-file prod.env shop", "")?;
    serves("10.99.0.50")?;
    let staging = "--namespace staging --var address=10.99.0.51/24 --var password=only-for-staging";
    run(&format!("fleetctl apply {staging} shop"), "")?;
    serves("10.99.0.51")?;
    let destroy = "fleetctl destroy --set shop --allow data-left-behind,lost-credential";
    run(destroy, "").map(drop)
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
        checks: "guides/failures.md#Check that units would fail over",
        files: "guides/files.md",
        health: "guides/health-checks.md",
        jobs: "guides/jobs.md",
        placement: "guides/placement.md",
    }

    crate::support::tests! {
        drain,
        deploy,
        accounts,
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
        web_ui,
    }
}
