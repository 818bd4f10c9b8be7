//! `unitfiles/examples/postgres-ha` with Debian's Patroni, as `docs/guides/postgres.md` describes.
//!
//! With `--nocapture`, the stories print for how long no client could write.

mod archive;
mod faults;
mod recovery;

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster, Database, Machine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_text};
use crate::reboots::reboot_all;
use crate::support::{ensure_failed_with, host_uptime, run_story, wait_until_moved};

const DB: &str = "db.service";

/// A client on each machine.
const CLIENT: &str = "[Service]\nExecStart=/usr/bin/python3 /opt/fleet/%N/client.py\n\
    [X-Fleet]\nGlobal=true\nFiles=client.py\n";

fn deploy(cluster: &Cluster) -> Result<Database<'_>> {
    let database = Database::deploy_with_patroni(cluster)?;
    database.query("CREATE TABLE orders (id text)")?;
    cluster.write_unit("client.py", include_str!("postgres_ha/client.py"))?;
    cluster.start("client.service", CLIENT).map(|_| database)
}

/// Needs no fleetd, which may hang.
fn journals(cluster: &Cluster) -> String {
    let command = ["journalctl", "--lines=300", "--unit=pg", "--unit=db"];
    cluster
        .lab
        .machines()
        .iter()
        .flat_map(|machine| machine.read(command))
        .collect()
}

/// Returns the machine of the primary, once it has both standbys.
fn wait_until_complete<'a>(database: &Database<'a>) -> Result<&'a Machine> {
    let cluster = database.cluster;
    database
        .wait_for_standbys()
        .with_context(|| journals(cluster))?;
    cluster.machine(&cluster.wait_active(DB)?)
}

/// The orders that were acknowledged since a time, in order, with their times.
fn acknowledged(cluster: &Cluster, since: f64) -> Result<Vec<(f64, String)>> {
    let mut orders = Vec::new();
    for machine in cluster.lab.machines() {
        let log = machine
            .shared_storage()
            .join(format!("orders-{}", machine.name()));
        let log = fs::read_to_string(log).unwrap_or_default();
        // a client may be writing the last line
        for line in log
            .split_inclusive('\n')
            .filter_map(|it| it.strip_suffix('\n'))
        {
            let (time, order) = line.split_once(' ').context("a line has no order")?;
            orders.push((time.parse::<f64>()?, order.to_owned()));
        }
    }
    orders.retain(|(time, _)| *time >= since);
    orders.sort_by(|a, b| a.0.total_cmp(&b.0));
    Ok(orders)
}

/// Waits until a client has written another order. Returns its time.
fn wait_for_order(cluster: &Cluster) -> Result<f64> {
    // an answer to an earlier request may be on its way
    let since = host_uptime()? + 1.0;
    wait_for("an order", TIMEOUT, || {
        let orders = acknowledged(cluster, since)?;
        orders.first().map(|it| it.0).context("none")
    })
}

/// Does something while the clients write, and checks that the primary then has all their orders.
/// Returns the longest time without an order, in seconds.
fn keeps_orders(
    database: &Database<'_>,
    name: &str,
    action: impl FnOnce(&Machine) -> Result<()>,
) -> Result<f64> {
    let (cluster, primary) = (database.cluster, wait_until_complete(database)?);
    let start = wait_for_order(cluster)?;
    action(primary).map_err(|error| anyhow!("{name}: {error:#}\n{}", journals(cluster)))?;
    wait_until_complete(database)?;
    wait_for_order(cluster)?;

    let orders = acknowledged(cluster, 0.0)?;
    let stored = database.query("SELECT id FROM orders")?;
    let stored = BTreeSet::from_iter(stored.lines());
    let lost = orders.iter().filter(|it| !stored.contains(&*it.1)).count();
    ensure!(
        lost == 0,
        "{name}: {lost} of {} orders are lost",
        orders.len()
    );
    let pairs = orders.windows(2).filter(|it| it[0].0 >= start);
    let pauses = pairs.map(|it| it[1].0 - it[0].0).filter(|it| *it >= 1.0);
    let pauses = Vec::from_iter(pauses);
    println!("{name}: no writes for {pauses:.1?} s");
    Ok(pauses.into_iter().fold(0.0, f64::max))
}

fn standbys<'a>(cluster: &'a Cluster, primary: &Machine) -> Result<[&'a Machine; 2]> {
    let machines = cluster.lab.machines().iter();
    let others = Vec::from_iter(machines.filter(|it| it.name() != primary.name()));
    others.try_into().ok().context("not two standbys")
}

/// Freezes the fleetd of the primary until another machine takes the orders.
fn hang_until_replaced(cluster: &Cluster, primary: &Machine) -> Result<()> {
    primary.freeze("fleetd")?;
    // fleetctl on the primary would hang as well
    let [observer, _] = standbys(cluster, primary)?;
    wait_for("another primary", TIMEOUT, || {
        let rows = cluster.units_seen_by(observer)?;
        let mut active = rows
            .iter()
            .filter(|it| it.unit == DB && it.active == "active");
        ensure!(active.any(|it| it.machine != primary.name()), "{rows:?}");
        Ok(())
    })?;
    wait_for_order(cluster)?;
    primary.thaw("fleetd").map(drop)
}

#[test]
fn postgres_loses_no_commit_with_a_machine() -> Result<()> {
    run_story("patroni-fault-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &deploy(cluster)?;
        keeps_orders(database, "power cut of the primary", |primary| {
            primary.kill()?;
            wait_until_moved(cluster, DB, primary.name())?;
            wait_for_order(cluster)?;
            primary.boot()
        })?;
        let moment = archive::Moment::mark(database)?;
        keeps_orders(database, "power cut of a standby", |primary| {
            let [_, standby] = standbys(cluster, primary)?;
            standby.kill()?;
            wait_for_order(cluster)?;
            standby.boot()
        })?;
        keeps_orders(database, "cut cable of the primary", |primary| {
            primary.cut()?;
            wait_for_order(cluster)?;
            primary.heal()?;
            wait_until_moved(cluster, DB, primary.name()).map(drop)
        })?;
        keeps_orders(database, "hanging fleetd of the primary", |primary| {
            hang_until_replaced(cluster, primary)
        })?;
        keeps_orders(database, "hanging postmaster", |primary| {
            faults::hang_postmaster(database, primary)
        })?;
        keeps_orders(database, "hanging primary", |primary| {
            faults::hang(primary, "all")
        })?;
        keeps_orders(database, "power cut of all machines", |_| {
            let machines = cluster.lab.machines();
            machines.iter().try_for_each(Machine::kill)?;
            machines.iter().try_for_each(Machine::boot)
        })?;
        archive::return_to(database, &moment)
    })
}

fn postgres_switches_over_before_maintenance() -> Result<()> {
    run_story("patroni-plan-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &deploy(cluster)?;
        keeps_orders(database, "drain", |primary| {
            cluster.fleetctl(&format!("drain {}", primary.name()))?;
            let next = cluster.wait_active(DB)?;
            ensure!(next != primary.name());
            ensure!(database.query("SELECT pg_is_in_recovery()")?.trim() == "f");
            cluster
                .fleetctl(&format!("uncordon {}", primary.name()))
                .map(drop)
        })?;
        keeps_orders(database, "patronictl switchover", |primary| {
            let [chosen, _] = standbys(cluster, primary)?.map(Machine::name);
            cluster.fleetctl(&format!(
                "exec --machine {chosen} pg patronictl switchover --force --candidate {chosen}"
            ))?;
            ensure!(wait_until_moved(cluster, DB, primary.name())? == chosen);
            Ok(())
        })?;
        keeps_orders(database, "restart of fleetd", |primary| {
            let timeline = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
            let before = database.query(timeline)?;
            primary.read(["systemctl", "restart", "fleet"])?;
            wait_for_order(cluster)?;
            ensure!(database.query(timeline)? == before);
            Ok(())
        })?;
        keeps_orders(database, "reboot --all", |_| {
            // the command fails the reboot on a machine that still has the primary
            let is_standby = "--run '! curl -fs --noproxy localhost http://localhost:8008/primary'";
            reboot_all(cluster, is_standby, Duration::from_secs(600))
        })?;
        keeps_orders(database, "restart of all members", |_| {
            cluster.fleetctl("restart pg").map(drop)
        })?;
        keeps_orders(database, "reboot of the last standby", |primary| {
            let [last, broken] = standbys(cluster, primary)?;
            broken.read(["systemctl", "kill", "--signal=STOP", "pg-watch", "pg"])?;
            wait_for_text(&["2 of 3 ready"], || cluster.fleetctl("resolve pg"))?;
            let refused = cluster.try_fleetctl(&format!("reboot {}", last.name()))?;
            ensure_failed_with(&refused, "pg.service would leave 1 (MinReady=2)")?;
            broken
                .read(["systemctl", "kill", "--signal=CONT", "pg-watch", "pg"])
                .map(drop)
        })
        .map(drop)
    })
}

/// Returns the machine through which the Patroni of `member` sends its requests and its watch.
fn way_to_store<'a>(cluster: &'a Cluster, member: &Machine) -> Result<&'a Machine> {
    let sockets = member.read(["ss", "-Htnp", "state", "established", "dport", "7443"])?;
    let of_patroni = sockets.lines().filter(|it| it.contains("patroni"));
    let peers = Vec::from_iter(of_patroni.filter_map(|it| it.split_whitespace().nth(3)));
    let mut machines = cluster.lab.machines().iter();
    let way = machines.find(|it| peers == [&format!("{}:7443", it.address()); 2]);
    way.with_context(|| sockets.clone())
}

/// Patroni chooses any machine, and leaves it when its fleetd ends.
fn a_standby_takes_over_although_it_watches_through_the_hanging_fleetd() -> Result<()> {
    run_story("patroni-watch-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &deploy(cluster)?;
        let [standby, _] = standbys(cluster, wait_until_complete(database)?)?;
        let find_way = || {
            wait_for("a way to the store", TIMEOUT, || {
                way_to_store(cluster, standby)
            })
        };
        if find_way()?.name() == standby.name() {
            standby.read(["systemctl", "kill", "--signal=KILL", "fleet"])?;
            standby.read(["systemctl", "stop", "fleet"])?;
            wait_for("another way to the store", TIMEOUT, || {
                ensure!(way_to_store(cluster, standby)?.name() != standby.name());
                Ok(())
            })?;
            standby.read(["systemctl", "start", "fleet"])?;
        }
        let way = find_way()?;
        wait_until_complete(database)?;
        cluster.fleetctl(&format!("move db {}", way.name()))?;
        let [first, second] = standbys(cluster, way)?.map(Machine::name);
        let rival = if first == standby.name() {
            second
        } else {
            first
        };
        cluster.fleetctl(&format!("cordon {rival}"))?;
        keeps_orders(database, "hanging fleetd of the primary", |primary| {
            hang_until_replaced(cluster, primary)?;
            ensure!(cluster.wait_active(DB)? == standby.name());
            Ok(())
        })
        .map(drop)
    })
}

mod long {
    crate::support::tests! {
        postgres_switches_over_before_maintenance,
        a_standby_takes_over_although_it_watches_through_the_hanging_fleetd,
    }
}
