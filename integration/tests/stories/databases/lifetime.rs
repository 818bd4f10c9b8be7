//! A database keeps its data through a new major version, a new release, and a change of its kind.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Lab};

use super::{Application, ensure_contains};
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{edit, ensure_failed_with, fleet, guide, run_story, shell, stderr_of};

const ADD_GRACE: &str = "INSERT INTO people (name) VALUES ('Grace')";

/// Holds the lock that pgBackRest takes for each WAL segment, for as long as the command runs.
const BACKUP_DURING_A_PUSH: &str = "fleetctl exec shop-pg-archive sh -ec '
    stanza=$(ls $STATE_DIRECTORY/repository/archive)
    flock -o $RUNTIME_DIRECTORY/lock/$stanza-archive-1.lock archive backup --if-due'";

fn declare(shop: &Application<'_>, version: &str) -> Result<()> {
    (shop.cluster).write_unit(&shop.file("postgres-version"), version)
}

/// Deploys version 15, upgrades it as the guide does, and writes to the new version.
fn upgrade<'a>(cluster: &'a Cluster, option: &str) -> Result<Application<'a>> {
    let shop = Application::convert(cluster, "accounts", &format!("fleetctl convert . {option}"))?;
    declare(&shop, "15")?;
    shop.apply_and_fill()?;

    // pg_upgrade refuses this type
    shop.sql("CREATE EXTENSION hstore; CREATE TABLE obstacle (function regproc)")?;
    declare(&shop, "17")?;
    ensure_failed_with(&shop.try_apply()?, "reg*")?;
    shop.wait_for_people("Ada", 15)?;
    shop.sql("DROP TABLE obstacle")?;
    shop.sql(super::restores::FRAGILE)?;

    shell(cluster, "m1", "cd /root/units; ln -s accounts/deploy")?;
    guide::follow(
        cluster,
        "guides/postgres-maintenance.md#Upgrade to a new major version",
    )?;
    shop.sql(ADD_GRACE)?;
    shop.wait_for_people("Ada,Grace", 17)?;
    shop.ensure_refused("CREATE ROLE other").map(|()| shop)
}

fn with_two_versions(name: &str) -> Result<Cluster> {
    let lab = Lab::unique(name)?.with_two_postgres()?;
    Cluster::boot(lab, 3, Backing::EmbeddedStore, &fleet()?)
}

fn one_server_is_upgraded_and_goes_back() -> Result<()> {
    let cluster = &with_two_versions("db-upgrade")?;
    let shop = upgrade(cluster, "--postgres")?;
    cluster.fleetctl("undo --set accounts --with-data")?;
    declare(&shop, "15")?;
    shop.apply()?;
    shop.wait_for_people("Ada", 15)
}

fn three_servers_are_upgraded_and_go_back() -> Result<()> {
    let cluster = &with_two_versions("db-upgrade-ha")?;
    let shop = upgrade(cluster, "--postgres-ha")?;
    shop.lead_from("m2")?;
    shop.lead_from("m3")?;
    cluster.fleetctl("exec accounts-pg-archive archive backup")?;
    shop.wait_for_people("Ada,Grace", 17)?;

    let revert = "exec --machine m1 accounts-pg revert-upgrade --yes";
    let settings = shop.file("patroni.yml");
    edit(cluster, &settings, "archive_timeout", "transaction_timeout")?;
    shop.apply()?;
    ensure_failed_with(&cluster.try_fleetctl(revert)?, "transaction_timeout")?;
    edit(cluster, &settings, "transaction_timeout", "archive_timeout")?;
    shop.apply()?;
    shop.lead_from("m2")?;
    cluster.fleetctl(revert)?;
    shop.wait_for_people("Ada", 15)?;
    declare(&shop, "15")?;
    shop.apply()?;
    shop.lead_from("m2")?;
    shop.sql(ADD_GRACE)?;
    let moment = super::restores::moment(&shop)?;
    cluster.fleetctl(&format!("start accounts-pg-at@{moment}"))?;
    wait_for_output(
        cluster,
        "exec accounts-pg-at psql app -c 'TABLE people'",
        "Grace",
    )?;
    let list = cluster.fleetctl("exec accounts-pg-archive archive list")?;
    let reverted = list.lines().last().and_then(|it| it.split(' ').next());
    let delete = format!("archive delete {}", reverted.context("no backup")?);
    cluster.fleetctl(&format!("exec accounts-pg-archive {delete}"))?;
    cluster.fleetctl("exec accounts-pg-archive archive backup")?;
    shop.wait_for_people("Ada,Grace", 15)
}

/// The member that has missed the last commits must not lead, and the one that has upgraded is lost.
fn an_upgrade_is_reverted_after_failures() -> Result<()> {
    let cluster = &with_two_versions("db-revert")?;
    let shop = Application::convert(cluster, "shop", "fleetctl convert . --postgres-ha")?;
    declare(&shop, "15")?;
    shop.apply_and_fill()?;
    shell(cluster, "m1", BACKUP_DURING_A_PUSH)?;
    let (primary, outdated) = (shop.lead_from("m2")?, cluster.machine("m3")?);
    cluster.fleetctl("move shop-pg-archive m1")?;
    outdated.kill()?;
    cluster.wait_for_members(2)?;
    let add = || wait_for_text(&[], || shop.sql(ADD_GRACE)).map(drop);
    add()?;
    declare(&shop, "17")?;
    shop.apply()?;
    outdated.boot()?;
    shop.lead_from("m3")?;
    primary.kill()?;
    wait_for_output(
        cluster,
        "exec --machine m3 shop-pg revert-upgrade --yes",
        "15",
    )?;
    shop.wait_for_people("Ada,Grace", 15)?;
    add()
}

fn a_machine_without_the_version_gets_no_database() -> Result<()> {
    run_story("db-version-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = Application::deploy(cluster, "shop", "--postgres")?;
        cluster.fleetctl("move shop-db m2")?;
        for machine in ["m1", "m3"] {
            shell(cluster, machine, "mount -t tmpfs other /usr/lib/postgresql")?;
        }
        wait_for_text(&["cannot fail over", "/usr/lib/postgresql/15"], || {
            let status = cluster.try_fleetctl("cluster status")?;
            Ok(String::from_utf8(status.stdout)?)
        })?;
        ensure_failed_with(&cluster.try_fleetctl("move shop-db m3")?, "postgresql/15")?;
        shop.wait_for_people("Ada", 15)
    })
}

/// Deploys a directory that 1.6.0 has written, and then converts it again.
fn change_over<'a>(cluster: &'a Cluster, option: &str) -> Result<Application<'a>> {
    let name = format!("convert{}.tar.gz", option.trim_start_matches("--postgres"));
    let archive = std::fs::read(format!("tests/stories/databases/1.6.0/{name}"))?;
    cluster
        .machine("m1")?
        .write_file("/root/units/shop.tar.gz", archive)?;
    shell(cluster, "m1", "cd /root/units; tar -xf shop.tar.gz")?;
    let shop = Application {
        cluster,
        name: "shop",
    };
    shop.apply_and_fill()?;
    Application::convert(cluster, "shop", &format!("fleetctl convert . {option}"))?;
    let programs = format!("/root/units/{}", shop.file("bin"));
    cluster
        .machine("m1")?
        .read(["test", "!", "-e", &programs])?;
    shop.apply()?;
    shop.sql(ADD_GRACE)?;
    shop.wait_for_people("Ada,Grace", 15).map(|()| shop)
}

fn one_server_of_1_6_changes_over_and_loses_its_rights() -> Result<()> {
    run_story("db-earlier-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = change_over(cluster, "--postgres")?;
        shop.sql("CREATE ROLE kept; CREATE TYPE mood AS ENUM ('ok'); CREATE EXTENSION citext")?;
        shop.sql(
            "CREATE POLICY own ON people TO app USING (true); GRANT kept TO app;
            ALTER TABLE people ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
            ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO kept; CREATE PUBLICATION news FOR TABLE people",
        )?;
        shop.exec("reduce-rights")?;
        shop.sql("DROP EXTENSION citext; DROP PUBLICATION news; CREATE TABLE later (); SET ROLE kept; TABLE later")?;
        shop.ensure_refused("CREATE ROLE other")?;
        cluster.fleetctl("restart shop-db")?;
        shop.sql("ALTER TABLE people ADD age int; ALTER TYPE mood ADD VALUE 'good'")?;
        shop.sql(ADD_GRACE)?;
        shop.wait_for_people("Ada,Grace,Grace", 15)
    })
}

fn three_servers_of_1_6_change_over() -> Result<()> {
    run_story("db-earlier-ha-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = change_over(cluster, "--postgres-ha")?;
        shop.lead_from("m2")?;
        cluster.fleetctl("exec shop-pg-archive archive backup")?;
        let shared = "exec --machine m1 shop-pg patronictl show-config";
        wait_for_output(cluster, shared, "wal_keep_size: 128MB")?;
        shop.wait_for_people("Ada,Grace", 15)
    })
}

fn one_server_becomes_three() -> Result<()> {
    run_story("db-kind-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = Application::deploy(cluster, "shop", "--postgres")?;
        cluster.fleetctl("stop shop-worker")?;
        shop.exec("dump >shop.dump")?;
        cluster.fleetctl("stop shop-db")?;
        Application::convert(cluster, "shop", "fleetctl convert . --postgres-ha")?;
        let refusal = stderr_of(&shop.try_apply()?);
        ensure_contains(&refusal, &["the data is still in the volume"])?;
        ensure!(cluster.fleetctl("exec shop-worker psql -c ''").is_err());
        let advice = refusal.split("with \"fleetctl ").nth(1);
        let import = advice.and_then(|rest| rest.split('"').next());
        cluster.fleetctl(&format!("{} <shop.dump", import.context("no advice")?))?;
        shop.apply()?;
        let insert = format!("exec shop-worker psql -c \"{ADD_GRACE}\"");
        cluster.fleetctl(&insert)?;
        shop.wait_for_people("Ada,Grace", 15)
    })
}

mod long {
    crate::support::tests! {
        one_server_is_upgraded_and_goes_back,
        three_servers_are_upgraded_and_go_back,
        an_upgrade_is_reverted_after_failures,
        a_machine_without_the_version_gets_no_database,
        one_server_of_1_6_changes_over_and_loses_its_rights,
        three_servers_of_1_6_change_over,
        one_server_becomes_three,
    }
}
