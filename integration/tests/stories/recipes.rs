//! Follows `docs/guides/recipes.md`.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, backup_programs, conda_environment};

use crate::eventually::wait_for_output;
use crate::support::{cluster, copy_shared_storage, fleet, guide};

const QUERY: &str = "exec db psql -Atc 'SELECT name, version() FROM people'";

fn follow(cluster: &Cluster, section: &str) -> Result<()> {
    guide::follow(cluster, &format!("guides/recipes.md#{section}"))
}

fn with_database(name: &str, machines: usize) -> Result<Cluster> {
    let cluster = cluster(name, machines, Backing::EmbeddedStore)?;
    follow(&cluster, "Upgrade PostgreSQL to a new major version")?;
    Ok(cluster)
}

fn a_limited_user_deploys_strictly() -> Result<()> {
    follow(
        &cluster("recipe-ci", 2, Backing::EmbeddedStore)?,
        "Deploy from CI",
    )
}

fn shared_uploads_outlive_their_machine() -> Result<()> {
    let programs = backup_programs()?;
    let cluster = cluster("recipe-uploads", 3, Backing::EmbeddedStore)?;
    for machine in cluster.lab.machines() {
        machine.copy_tool(&programs.join("minio"), "/usr/local/bin/minio")?;
        machine.copy_tool(&programs.join("mc"), "/usr/local/bin/mc")?;
    }
    follow(&cluster, "Share uploads between instances")?;
    // a replica counts as recent while it lacks the last seconds, so wait for the object itself
    for machine in cluster.lab.machines() {
        let find = [
            "find",
            "/var/lib/fleet-volumes",
            "-path",
            "*/uploads/cat/xl.meta",
        ];
        crate::eventually::wait_for_text(&["uploads/cat"], || machine.read(find))?;
    }
    cluster.wait_for_replicas("s3")?;
    cluster
        .machine(&cluster.wait_active("s3.service")?)?
        .kill()?;
    wait_for_output(&cluster, "exec app@2 mc cat s3/uploads/cat", "meow").map(drop)
}

fn postgres_is_upgraded_and_goes_back() -> Result<()> {
    let postgres = conda_environment("postgresql-17", &["postgresql=17"])?;
    let cluster = with_database("recipe-postgres", 2)?;
    let uninstalled = cluster.try_fleetctl("apply --var version=99 crm")?;
    ensure!(!uninstalled.status.success(), "{uninstalled:?}");
    wait_for_output(&cluster, QUERY, "Ada|PostgreSQL 15")?;
    for machine in cluster.lab.machines() {
        machine.copy_tool(&postgres, "/usr/lib/postgresql/17")?;
    }
    follow(&cluster, "Upgrade")?;
    wait_for_output(&cluster, QUERY, "Ada|PostgreSQL 17")?;
    follow(&cluster, "Undo the upgrade")?;
    wait_for_output(&cluster, QUERY, "Ada|PostgreSQL 15").map(drop)
}

#[test]
fn a_machine_with_data_is_replaced() -> Result<()> {
    let mut cluster = with_database("recipe-replace", 3)?;
    if cluster.wait_active("db.service")? != "m3" {
        cluster.fleetctl("move db m3")?;
    }
    let fleet = fleet()?.disabled();
    cluster
        .lab
        .boot_with(4, |machine| machine.install(&fleet))?;
    let token = cluster.fleetctl("cluster token")?;
    let join = token.lines().last().context("no join command")?;
    cluster.machine("m4")?.read(["sh", "-c", join])?;
    cluster.fleetctl("--strict drain m3")?;
    cluster.machine("m3")?.read([
        "systemctl",
        "disable",
        "--now",
        "fleet.socket",
        "fleet.service",
    ])?;
    cluster.fleetctl("cluster remove m3")?;
    wait_for_output(&cluster, "cluster status", "Any 1 of 3 machines may fail")?;
    cluster.machine("m3")?.kill()?;
    cluster.wait_for_votes()?;
    wait_for_output(&cluster, QUERY, "Ada").map(drop)
}

fn the_database_outlives_all_machines() -> Result<()> {
    let old = with_database("recipe-old", 1)?;
    old.fleetctl("volume target /mnt/shared --save-key backup.key")?;
    old.fleetctl("volume backup db")?;
    old.fleetctl("volume verify db")?;
    old.machine("m1")?.kill()?;
    let new = cluster("recipe-new", 1, Backing::EmbeddedStore)?;
    copy_shared_storage(&old, &new)?;
    for file in ["backup.key", "crm/db.service", "crm/postgres.sh"] {
        let path = format!("/root/units/{file}");
        new.machine("m1")?
            .write_file(&path, old.machine("m1")?.read_file(&path)?)?;
    }
    new.fleetctl("volume target /mnt/shared --key-file backup.key")?;
    new.fleetctl("volume restore --yes db")?;
    new.fleetctl("apply --var version=15 crm")?;
    wait_for_output(&new, QUERY, "Ada").map(drop)
}

mod long {
    crate::support::tests! {
        a_limited_user_deploys_strictly,
        shared_uploads_outlive_their_machine,
        postgres_is_upgraded_and_goes_back,
        the_database_outlives_all_machines,
    }
}
