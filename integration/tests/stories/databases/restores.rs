//! Imports and restores name what they change, and the restore test finds damage.

use anyhow::{Result, ensure};
use integration::Backing;

use super::{Application, ensure_contains};
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{ensure_failed_with, run_story, shell};

/// What a hosted provider has in the database of a customer.
const HOSTED: &str =
    "CREATE ROLE provider; CREATE ROLE analyst; CREATE EXTENSION pg_stat_statements;
    CREATE TABLE people AS SELECT 'Grace' AS name; GRANT SELECT ON people TO provider, analyst;
    CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
    CREATE EVENT TRIGGER note_drop ON sql_drop EXECUTE FUNCTION note()";

/// Valid objects that the settings of `pg_restore` or `ANALYZE` break.
pub(super) const FRAGILE: &str = "CREATE EXTENSION unaccent; CREATE TABLE notes AS SELECT 'é' AS line;
    CREATE FUNCTION plain(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN unaccent(\\$1); END';
    CREATE INDEX fragile ON notes (plain(line)); CREATE POLICY everyone ON notes USING (true);
    ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE MATERIALIZED VIEW summary AS SELECT count(*) FROM notes";

/// Objects that fail if the superuser creates them.
const SUSPICIOUS: &str = "CREATE FUNCTION humble() RETURNS int LANGUAGE plpgsql IMMUTABLE
        AS 'BEGIN ASSERT session_user <> ''postgres''; RETURN 1; END';
    CREATE TABLE trap (n int GENERATED ALWAYS AS (humble()) STORED); INSERT INTO trap DEFAULT VALUES";

pub(super) fn import_hosted_dump(shop: &Application<'_>) -> Result<()> {
    let locale = "TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv'";
    shop.admin("app", &format!("CREATE DATABASE hosted {locale}"))?;
    shop.admin("hosted", HOSTED)?;
    shop.admin("hosted", FRAGILE)?;
    shop.admin(
        "hosted",
        "ALTER TABLE notes OWNER TO provider; ALTER POLICY everyone ON notes TO provider",
    )?;
    shop.admin(
        "hosted",
        "CREATE ROLE monitor; GRANT SELECT ON people TO monitor",
    )?;
    shop.exec("dump hosted >hosted.dump")?;
    shop.admin("app", "DROP DATABASE hosted")?;
    shop.admin("app", "DROP ROLE provider, monitor")?;

    shell(
        shop.cluster,
        "m1",
        "cd /root/units; head -c -20 hosted.dump >cut.dump",
    )?;
    ensure!(shop.exec("import app <cut.dump").is_err());
    shop.wait_for_people("Ada", 15)?;

    let report = shop.exec("import app <hosted.dump")?;
    ensure_contains(&report, &["note_drop", "\"monitor\" does not exist"])?;
    shop.wait_for_people("Grace", 15)?;
    let kept = "SELECT has_table_privilege('analyst', 'people', 'SELECT'), 'z' < 'ä', \
        to_regclass('pg_stat_statements'), (TABLE summary)";
    ensure!(shop.sql(kept)? == "t|t|pg_stat_statements|1");
    shop.sql("ALTER TABLE people ADD age int").map(drop)
}

/// Returns a second that has ended, and that no later commit has.
pub(super) fn moment(shop: &Application<'_>) -> Result<String> {
    let format = r#"'YYYY-MM-DD\"T\"HH24MISS\"Z\"'"#;
    let time = format!("to_char(clock_timestamp() AT TIME ZONE 'UTC', {format})");
    shop.sql(&format!("SELECT {time} FROM pg_sleep(1)"))
}

fn a_restore_changes_nothing_else_silently() -> Result<()> {
    run_story("db-restore-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = Application::deploy(cluster, "shop", "--postgres-ha")?;
        shop.lead_from("m1")?;
        import_hosted_dump(&shop)?;
        shop.sql("CREATE UNLOGGED TABLE cache (id serial); CREATE TABLE unwanted ()")?;
        shop.sql(SUSPICIOUS)?;
        shop.admin(
            "app",
            "CREATE SCHEMA reports; GRANT ALL ON SCHEMA reports TO app",
        )?;
        shop.admin("app", "CREATE TABLE reports.others AS SELECT 1")?;
        shop.sql(
            "CREATE TABLE reports.own (id serial PRIMARY KEY, file oid DEFAULT lo_create(0))",
        )?;
        shop.sql("INSERT INTO reports.own DEFAULT VALUES; REVOKE ALL ON reports.own FROM app")?;
        shop.admin("app", "CREATE ROLE leaver LOGIN SUPERUSER")?;
        shop.admin("app", "ALTER DATABASE app SET work_mem = '7MB'")?;
        let copy = format!("shop-pg-at@{}", moment(&shop)?);
        shop.admin("app", "DROP ROLE leaver; DELETE FROM people")?;
        cluster.fleetctl(&format!("start {copy}"))?;

        let reader = "fleetctl exec shop-db psql -h shop-db-replica.fleet.internal \
            -c 'SELECT pg_sleep(1000)'";
        let m1 = cluster.machine("m1")?;
        m1.read(["systemd-run", "--unit=reader", "sh", "-c", reader])?;
        let report = cluster.fleetctl("exec shop-pg-at promote app --without unwanted")?;
        ensure_contains(
            &report,
            &["leaver stays dropped", "public.cache", "unwanted"],
        )?;
        wait_for_text(&["terminating connection"], || m1.journal("reader"))?;
        shop.wait_for_people("Grace", 15)?;
        let kept = "SELECT has_table_privilege('analyst', 'people', 'SELECT'), 'z' < 'ä', \
            current_setting('work_mem'), (TABLE summary), to_regrole('leaver')";
        ensure!(shop.sql(kept)? == "t|t|7MB|1|");
        shop.sql("INSERT INTO cache DEFAULT VALUES; DROP EXTENSION unaccent")
            .map(drop)
    })
}

fn the_restore_test_finds_earlier_damage() -> Result<()> {
    run_story("db-damage-s", 3, Backing::EmbeddedStore, |cluster| {
        let shop = Application::deploy(cluster, "shop", "--postgres-ha")?;
        let archive = |line: &str| format!("exec shop-pg-archive {line}");
        // a new timeline is no damage
        shop.lead_from("m1")?;
        shop.lead_from("m2")?;
        cluster.fleetctl(&archive("archive backup"))?;
        for damage in ["truncate -s 100", "rm"] {
            shop.sql("INSERT INTO people DEFAULT VALUES")?;
            let segment = shop.admin("app", "SELECT pg_walfile_name(pg_switch_wal() - 1)")?;
            let find = format!(
                "find /var/lib/shop-pg-archive -name '{segment}-*.zst' -print -exec {damage} {{}} +"
            );
            let has_ended = format!(
                "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name = '{segment}.ready'"
            );
            for machine in cluster.lab.machines() {
                let name = machine.name();
                let line = format!("exec --machine {name} shop-pg psql -Atc \"{has_ended}\"");
                wait_for_output(cluster, &line, "0")?;
            }
            wait_for_output(cluster, &archive(&find), &segment)?;
            ensure_failed_with(&cluster.try_fleetctl(&archive("archive backup"))?, &segment)?;
            wait_for_output(cluster, "why shop-pg-archive", "cannot be restored")?;
            cluster.fleetctl(&archive("archive accept-damage"))?;
            cluster.fleetctl(&archive("archive check"))?;
        }
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        a_restore_changes_nothing_else_silently,
        the_restore_test_finds_earlier_damage,
    }
}
