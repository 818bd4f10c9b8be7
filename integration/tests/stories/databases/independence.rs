//! The troubles of a database hold up no release, and their remedies work.

use anyhow::{Result, ensure};
use integration::Backing;

use super::Application;
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{edit, ensure_failed_with, run_story};

fn release(shop: &Application<'_>, version: &str) -> Result<()> {
    shop.cluster.write_unit("shop/version", version)?;
    shop.apply()?;
    ensure!(shop.cluster.fleetctl("exec shop-worker cat version")? == version);
    Ok(())
}

fn a_standby_and_the_archive_may_be_down_during_a_release() -> Result<()> {
    run_story("db-release-s", 4, Backing::EmbeddedStore, |cluster| {
        // apply starts a unit again that a machine has skipped
        cluster.machine("m4")?.read(["rm", "/usr/bin/patroni"])?;
        let shop = Application::deploy(cluster, "shop", "--postgres-ha")?;
        cluster.fleetctl("move shop-db m1")?;
        cluster.fleetctl("move shop-pg-archive m3")?;
        cluster.fleetctl("move shop-worker m1")?;
        let m3 = cluster.machine("m3")?;
        m3.read([
            "systemctl",
            "kill",
            "--signal=STOP",
            "shop-pg-watch",
            "shop-pg",
        ])?;
        wait_for_output(cluster, "why shop-pg", "unhealthy")?;
        release(&shop, "with a standby that hangs")?;
        m3.kill()?;
        cluster.wait_for_members(3)?;
        release(&shop, "without the machine of the archive")
    })
}

fn settings_of_three_servers_take_effect_by_apply() -> Result<()> {
    run_story("db-settings-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = Application::deploy(cluster, "shop", "--postgres-ha")?;
        let settings = shop.file("patroni.yml");
        let set = |line: &str| {
            cluster.write_unit(
                &settings,
                &format!("postgresql:\n  parameters:\n    {line}\n"),
            )
        };
        set("max_conections: 200")?;
        ensure_failed_with(&shop.try_apply()?, "max_conections")?;
        set("shared_preload_libraries: missing")?;
        ensure_failed_with(&shop.try_apply()?, "library missing is not installed")?;
        // only the start of PostgreSQL shows this mistake
        set("shared_buffers: 7TB")?;
        ensure_failed_with(&shop.try_apply()?, "restoring the previous version")?;
        // a standby refuses a lower limit than the primary has
        for limit in ["200", "50"] {
            set(&format!("max_connections: {limit}"))?;
            shop.apply()?;
            for machine in cluster.lab.machines() {
                let show = "shop-pg psql -Atc 'SHOW max_connections'";
                let found =
                    cluster.fleetctl(&format!("exec --machine {} {show}", machine.name()))?;
                ensure!(found.trim() == limit, "{}: {found}", machine.name());
            }
        }
        shop.wait_for_people("Ada", 15)
    })
}

fn passwords_change_by_apply_and_undo() -> Result<()> {
    run_story("db-password-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = Application::deploy(cluster, "shop", "--postgres-ha")?;
        let credential = shop.file("credentials/shop-pg.env");
        for role in ["SUPERUSER", "REPLICATION"] {
            let name = format!("{role}_PASSWORD=");
            edit(cluster, &credential, &name, &format!("{name}new"))?;
        }
        shop.apply()?;
        shop.lead_from("m1")?;
        cluster.fleetctl("undo --set shop")?;
        shop.lead_from("m2")?;
        shop.admin("app", "INSERT INTO people (name) VALUES ('Grace')")?;
        shop.wait_for_people("Ada,Grace", 15)
    })
}

fn a_full_volume_grows_by_apply() -> Result<()> {
    run_story("db-full-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = Application::convert(cluster, "shop", "fleetctl convert . --postgres")?;
        let unit = shop.file("shop-db.service");
        edit(cluster, &unit, "VolumeSize=2G", "VolumeSize=300M")?;
        shop.apply_and_fill()?;
        shop.sql("CREATE TABLE big (line text)")?;
        let more =
            "INSERT INTO big SELECT repeat(md5(n::text), 30) FROM generate_series(1, 20000) n";
        ensure!((0..30).any(|_| shop.sql(more).is_err()), "it is not full");
        wait_for_text(&["VolumeSize="], || {
            Ok(String::from_utf8(
                cluster.try_fleetctl("cluster status")?.stdout,
            )?)
        })?;
        edit(cluster, &unit, "VolumeSize=300M", "VolumeSize=1G")?;
        shop.apply()?;
        shop.sql(more)?;
        shop.wait_for_people("Ada", 15)
    })
}

mod long {
    crate::support::tests! {
        a_standby_and_the_archive_may_be_down_during_a_release,
        settings_of_three_servers_take_effect_by_apply,
        passwords_change_by_apply_and_undo,
        a_full_volume_grows_by_apply,
    }
}
