//! Members that return after a long time, after several failures, or without Patroni's keys.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Database, Machine};

use super::{DB, standbys, wait_until_complete};
use crate::eventually::{wait_for_output, wait_for_text, wait_until_destroyed};
use crate::support::{run_story, wait_until_moved};

const COUNT: &str = "SELECT count(*) FROM commits";

fn exec(cluster: &Cluster, machine: &Machine, line: &str) -> Result<String> {
    cluster.fleetctl(&format!("exec --machine {} pg {line}", machine.name()))
}

fn commit(database: &Database<'_>) -> Result<()> {
    database
        .query(&format!("INSERT INTO commits {COUNT}"))
        .map(drop)
}

fn wait_for_commits(cluster: &Cluster, machine: &Machine, count: usize) -> Result<()> {
    let query = format!("psql -Atc 'SELECT ARRAY({COUNT})'");
    wait_for_text(&[&format!("{{{count}}}")], || {
        exec(cluster, machine, &query)
    })
    .map(drop)
}

/// Writes more WAL than `wal_keep_size` while one member has no slot, until the primary has deleted some.
fn write_log(database: &Database<'_>) -> Result<()> {
    wait_for_text(&["1"], || {
        database.query("SELECT count(*) FROM pg_replication_slots")
    })?;
    commit(database)?;
    let first = database.query("SELECT pg_walfile_name(pg_switch_wal() + 1)")?;
    let segment = " -c CHECKPOINT -c 'SELECT pg_switch_wal()'";
    database.run(&format!("psql -X{}", segment.repeat(70)))?;
    let kept = format!(
        "CHECKPOINT; SELECT min(name) > '{first}' FROM pg_ls_waldir() WHERE length(name) = 24"
    );
    wait_for_text(&["t"], || database.query(&kept)).map(drop)
}

/// Runs the command that `why` advises for a machine.
fn follow_advice(cluster: &Cluster, machine: &Machine, program: &str) -> Result<()> {
    let start = format!("exec --machine {} pg {program}", machine.name());
    let why = wait_for_text(&[&start], || cluster.fleetctl("why pg"))?;
    let (_, rest) = why.split_once(&start).context("no advice")?;
    let arguments = rest.split(['\n', ';', ')']).next().unwrap_or_default();
    cluster.fleetctl(&format!("{start}{arguments}")).map(drop)
}

fn members_that_were_away_catch_up() -> Result<()> {
    run_story("patroni-away-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &Database::deploy_with_patroni(cluster)?;
        let former = wait_until_complete(database)?;
        former.kill()?;
        wait_until_moved(cluster, DB, former.name())?;
        write_log(database)?;
        former.boot()?;
        let primary = wait_until_complete(database)?;
        wait_for_commits(cluster, former, 1)?;

        let archive = cluster.wait_active("pg-archive.service")?;
        let mut others = standbys(cluster, primary)?.into_iter();
        let standby = others
            .find(|it| it.name() != archive)
            .context("no standby")?;
        standby.kill()?;
        write_log(database)?;
        standby.boot()?;
        wait_until_complete(database)?;
        wait_for_commits(cluster, standby, 2)?;

        // neither the primary nor the archive has the WAL
        cluster.fleetctl("stop pg-archive")?;
        let discard = "ALTER SYSTEM SET archive_command = '/bin/true'";
        database.query(discard)?;
        database.query("SELECT pg_reload_conf()")?;
        standby.kill()?;
        write_log(database)?;
        standby.boot()?;
        wait_for_text(&["has already been removed"], || standby.journal("pg"))?;
        follow_advice(cluster, standby, "patronictl reinit")?;
        wait_until_complete(database)?;
        wait_for_commits(cluster, standby, 3)
    })
}

fn a_former_primary_recovers_from_an_interrupted_rewind() -> Result<()> {
    run_story("patroni-wind-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &Database::deploy_with_patroni(cluster)?;
        let primary = wait_until_complete(database)?;
        // pg_rewind deletes the diverged log before it has fetched the primary's
        primary.write_file(
            "/srv/rewind",
            "#!/bin/sh\n[ $1 = --help ] || { rm /var/lib/pg/data/pg_wal/0*; exit 1; }\n",
        )?;
        let drop_in =
            "[Service]\nBindReadOnlyPaths=/srv/rewind:/usr/lib/postgresql/15/bin/pg_rewind\n";
        primary.write_file("/etc/systemd/system/pg.service.d/rewind.conf", drop_in)?;
        primary.read(["chmod", "755", "/srv/rewind"])?;
        commit(database)?;
        primary.kill()?;
        crate::support::wait_until_moved(cluster, super::DB, primary.name())?;
        primary.boot()?;
        wait_for_text(&["Failed to rewind"], || primary.journal("pg"))?;
        wait_until_complete(database)?;
        wait_for_commits(cluster, primary, 1)
    })
}

fn a_standby_takes_over_by_hand_and_erases_no_commit() -> Result<()> {
    run_story("patroni-none-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &Database::deploy_with_patroni(cluster)?;
        let primary = wait_until_complete(database)?;
        let [outdated, emptied] = standbys(cluster, primary)?;
        outdated.kill()?;
        commit(database)?;
        wait_for_text(&["1"], || {
            database.query("SELECT count(*) FROM pg_replication_slots")
        })?;
        emptied.kill()?;
        std::fs::remove_dir_all(emptied.root().join("var/lib/pg"))?;
        primary.kill()?;
        outdated.boot()?;
        emptied.boot()?;

        follow_advice(cluster, outdated, "take-over")?;
        wait_for_output(cluster, "resolve pg", "2 of ")?;
        primary.boot()?;
        wait_for_text(&["forked off"], || primary.journal("pg"))?;
        wait_for_commits(cluster, primary, 1)?;
        follow_advice(cluster, primary, "patronictl reinit")?;
        wait_until_complete(database)?;
        wait_for_commits(cluster, primary, 0)
    })
}

/// Starts an empty and an outdated member without keys, and checks that neither leads. Returns the
/// machine with the only commit, which is off.
fn start_without_keys<'a>(database: &Database<'a>) -> Result<&'a Machine> {
    let cluster = database.cluster;
    let newest = wait_until_complete(database)?;
    let [emptied, outdated] = standbys(cluster, newest)?;
    outdated.kill()?;
    commit(database)?;
    cluster.fleetctl("destroy --set postgres-ha")?;
    wait_until_destroyed(cluster, "pg.service")?;
    outdated.boot()?;
    cluster.wait_for_members(3)?;
    wait_for_text(&["not-found"], || outdated.property("pg", "LoadState"))?;
    cluster.fleetctl("credential delete pg.store-login")?;
    emptied.read(["rm", "-r", "/var/lib/pg"])?;
    newest.poweroff()?;

    Database::apply_patroni(cluster, "--no-block")?;
    let reason = format!("machine {:.8} may have newer data", newest.id());
    wait_for_output(cluster, "why pg", &reason)?;
    wait_for_text(&["waiting for leader to bootstrap"], || {
        emptied.journal("pg")
    })?;
    wait_for_commits(cluster, outdated, 0)?;
    let members = exec(cluster, outdated, "patronictl list")?;
    ensure!(!members.contains("Leader"), "{members}");
    Ok(newest)
}

fn without_keys_only_the_newest_member_leads() -> Result<()> {
    run_story("patroni-keys-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &Database::deploy_with_patroni(cluster)?;
        start_without_keys(database)?.boot()?;
        wait_until_complete(database)?;
        cluster
            .lab
            .machines()
            .iter()
            .try_for_each(|it| wait_for_commits(cluster, it, 1))
    })
}

fn without_keys_a_lost_member_can_be_given_up() -> Result<()> {
    run_story("patroni-lost-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &Database::deploy_with_patroni(cluster)?;
        let lost = start_without_keys(database)?.name();
        cluster.fleetctl(&format!("volume remove --yes --machine {lost} /var/lib/pg"))?;
        wait_for_output(cluster, "resolve pg", "2 of ")?;
        wait_for_commits(cluster, cluster.fleetctl_machine()?, 0)
    })
}

/// Patroni then demotes the primary twice, and may take the second start for a failure of the first.
fn a_primary_that_stops_slowly_in_an_outage_gets_its_standbys_back() -> Result<()> {
    run_story("patroni-slow", 3, Backing::EmbeddedStore, |cluster| {
        let database = &Database::deploy_with_patroni(cluster)?;
        let primary = wait_until_complete(database)?;
        let machines = || cluster.lab.machines().iter();
        let signal = |name| primary.read(["pkill", name, "--full", "^postgres: pg: checkpointer"]);
        let outcome = database.write_during(|| {
            signal("-STOP")?;
            machines().try_for_each(Machine::cut)?;
            wait_for_text(&["demoting from the main thread"], || {
                primary.journal("pg.service")
            })?;
            signal("-CONT")?;
            wait_for_text(&["demoted self"], || primary.journal("pg.service"))?;
            machines().try_for_each(Machine::heal)?;
            database.wait_for_standbys()
        })?;
        ensure!(
            outcome.lost_commits == 0,
            "{} commits are lost",
            outcome.lost_commits
        );
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        members_that_were_away_catch_up,
        a_primary_that_stops_slowly_in_an_outage_gets_its_standbys_back,
        a_former_primary_recovers_from_an_interrupted_rewind,
        a_standby_takes_over_by_hand_and_erases_no_commit,
        without_keys_only_the_newest_member_leads,
        without_keys_a_lost_member_can_be_given_up,
    }
}
