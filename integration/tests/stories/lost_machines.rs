//! Units that stay assigned to a lost machine, and capacity of the remaining ones.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Row};

use crate::eventually::{wait_for_text, wait_until_destroyed};
use crate::support::{SLEEP, TTL, run_story, running_units, stories, wait_until_moved};

/// Waits until `fleetctl why` reports that a unit stays assigned to its lost machine, with this
/// reason.
fn wait_until_retained(cluster: &Cluster, unit: &str, why: &str) -> Result<()> {
    wait_for_text(&["is lost", why], || {
        cluster.fleetctl(&format!("why {unit}"))
    })
    .map(drop)
}

/// Most machines are lost, but not the records: with the replicated store, nothing can move without
/// most of the voters.
#[test]
fn no_unit_moves_when_most_machines_are_lost_at_once() -> Result<()> {
    run_story("mass-failure-e", 3, Backing::Etcd, |cluster| {
        cluster.write_unit(
            "job@.service",
            &format!("{SLEEP}[X-Fleet]\nAvoidUnits=job@*.service\n"),
        )?;
        cluster.fleetctl("start $(seq -f job@%g 1 6)")?;
        let before = running_units(cluster)?;
        let on = |machine: &str| {
            before
                .iter()
                .find(|(_, (active_on, _))| active_on == machine)
                .map(|(unit, _)| unit.clone())
        };
        let (second, third) = (
            on("m2").context("nothing on m2")?,
            on("m3").context("nothing on m3")?,
        );

        cluster.machine("m2")?.cut()?;
        cluster.machine("m3")?.cut()?;
        wait_until_retained(cluster, &second, "too many machines were lost at once")?;
        wait_until_retained(cluster, &third, "too many machines were lost at once")?;
        let listed = cluster.try_fleetctl("list-machines --no-legend")?;
        let stderr = String::from_utf8_lossy(&listed.stderr).into_owned();
        ensure!(
            stderr
                .matches("is lost and retains 2 units (too many machines were lost at once)")
                .count()
                == 2,
            "{stderr}"
        );

        // the machines reconnect: no unit was restarted
        cluster.machine("m2")?.heal()?;
        cluster.machine("m3")?.heal()?;
        cluster.wait_for_members(3)?;
        // a machine reports its units after it has registered
        for unit in before.keys() {
            cluster.wait_active(unit)?;
        }
        ensure!(
            running_units(cluster)? == before,
            "{before:?} became {:?}",
            running_units(cluster)?
        );

        // this time they do not come back; a kill takes too long to count as "at once"
        cluster.machine("m2")?.cut()?;
        cluster.machine("m3")?.cut()?;
        cluster.machine("m2")?.kill()?;
        cluster.machine("m3")?.kill()?;
        wait_until_retained(cluster, &second, "too many machines were lost at once")?;
        wait_until_retained(cluster, &third, "too many machines were lost at once")?;
        let ids = [
            cluster.machine("m2")?.id().to_owned(),
            cluster.machine("m3")?.id().to_owned(),
        ];
        let printed = cluster.fleetctl(&format!("forget {} {}", &ids[0][..8], &ids[1][..8]))?;
        ensure!(
            printed.matches("forgotten; rescheduling 2 units").count() == 2,
            "{printed}"
        );
        for unit in before.keys() {
            ensure!(cluster.wait_active(unit)? == "m1");
        }
        let again = cluster.try_fleetctl(&format!("forget {}", ids[0]))?;
        ensure!(!again.status.success(), "no machine is lost any more");
        Ok(())
    })
}

stories! {
    a_sticky_unit_waits_for_its_lost_machine_and_others_move(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // m1 may run the store
        cluster.start("db.service", &format!("{SLEEP}[X-Fleet]\nSticky=yes\nConstraint=name!=m1\n"))?;
        let active_on = cluster.wait_active("db.service")?;
        cluster.start("web.service", &format!("{SLEEP}[X-Fleet]\nMachineOf=db.service\n"))?;
        cluster.start("other.service", &format!("{SLEEP}[X-Fleet]\nPrefer=name={active_on}\n"))?;
        ensure!(cluster.wait_active("other.service")? == active_on);
        ensure!(cluster.wait_active("web.service")? == active_on);
        let id = cluster.machine(&active_on)?.id().to_owned();
        cluster.start("pinned.service", &format!("{SLEEP}[X-Fleet]\nMachineID={id}\n"))?;

        cluster.machine(&active_on)?.kill()?;
        let offline = format!("machine {} is offline", &id[..8]);
        wait_for_text(&[&offline], || cluster.fleetctl("why pinned"))?;
        wait_until_retained(cluster, "db.service", "the unit waits for it (Sticky=)")?;
        wait_until_moved(cluster, "other.service", &active_on)?;
        cluster.machine(&active_on)?.boot()?;
        ensure!(cluster.wait_active("db.service")? == active_on);
        ensure!(cluster.wait_active("web.service")? == active_on);

        // the same for an orderly shutdown
        cluster.machine(&active_on)?.poweroff()?;
        wait_until_retained(cluster, "db.service", "the unit waits for it (Sticky=)")?;
        cluster.fleetctl(&format!("forget {id}"))?;
        wait_until_moved(cluster, "db.service", &active_on).map(drop)
    }

    /// Its lease has expired, but its schedule is unchanged because a sticky unit waits for it.
    retained_units_keep_running_when_their_machine_reconnects(3, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // m1 may run the store
        cluster.start("db.service", &format!("{SLEEP}[X-Fleet]\nSticky=yes\nConstraint=name!=m1\n"))?;
        let active_on = cluster.wait_active("db.service")?;
        cluster.start("web.service", &format!("{SLEEP}[X-Fleet]\nMachineOf=db.service\n"))?;
        cluster.start("log.service", &format!("{SLEEP}[X-Fleet]\nGlobal=true\n"))?;
        let everywhere = |rows: &[Row]| (rows.len() == 3 && rows.iter().all(|row| row.active == "active")).then_some(());
        cluster.wait_where("log.service", "runs everywhere", everywhere)?;
        cluster.wait_active("web.service")?;
        let units = ["db.service", "web.service", "log.service"];
        let pids = |cluster: &Cluster| units.map(|unit| cluster.machine(&active_on)?.main_pid(unit)).into_iter().collect::<Result<Vec<_>>>();
        let before = pids(cluster)?;

        for fault in ["frozen", "cut"] {
            match fault {
                "frozen" => drop(cluster.machine(&active_on)?.freeze("fleetd")?),
                _ => cluster.machine(&active_on)?.cut()?,
            }
            wait_until_retained(cluster, "db.service", "the unit waits for it (Sticky=)")?;
            match fault {
                "frozen" => drop(cluster.machine(&active_on)?.thaw("fleetd")?),
                _ => cluster.machine(&active_on)?.heal()?,
            }
            // "start" gives up on a unit that is pending for five seconds
            cluster.wait_for_members(3)?;
            // when this unit runs, the machine has applied its new schedule
            cluster.start("last.service", &format!("{SLEEP}[X-Fleet]\nMachineOf=db.service\n"))?;
            cluster.wait_active("last.service")?;
            cluster.fleetctl("destroy last")?;
            wait_until_destroyed(cluster, "last.service")?;
            let after = pids(cluster)?;
            ensure!(after == before, "{fault}: {before:?} became {after:?}");
        }
        Ok(())
    }

    units_wait_for_a_cordoned_machine_during_its_grace_time(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // m1 may run the store
        cluster.start("db.service", &format!("{SLEEP}[X-Fleet]\nConstraint=name!=m1\n"))?;
        ensure!(cluster.wait_active("db.service")? == "m2");
        cluster.start("web.service", &format!("{SLEEP}[X-Fleet]\nMachineOf=db.service\n"))?;
        cluster.start("free.service", &format!("{SLEEP}[X-Fleet]\nPrefer=name=m2\n"))?;
        ensure!(cluster.wait_active("free.service")? == "m2");
        let m2 = cluster.machine("m2")?.id().to_owned();
        let printed = cluster.fleetctl(&format!("cordon {} --grace 2min --reason 'new kernel'", &m2[..8]))?;
        ensure!(printed.contains("its units stay assigned to it for 2min while it is down"), "{printed}");
        let state = cluster.fleetctl("list-machines --fields=ip,state --no-legend")?;
        ensure!(state.contains("10.99.0.12\tcordoned, grace 2min: new kernel"), "{state}");

        // the grace time applies to a shutdown and to a power loss
        cluster.machine("m2")?.poweroff()?;
        wait_until_retained(cluster, "free.service", "because the absence was announced")?;
        let state = ["lost, retains 3 units (cordoned, grace 2min, 1min ", " left: new kernel)"];
        wait_for_text(&state, || cluster.fleetctl("list-machines --fields=machine,state --no-legend"))?;
        std::thread::sleep(TTL * 2);
        cluster.machine("m2")?.boot()?;
        ensure!(cluster.wait_active("free.service")? == "m2");
        cluster.machine("m2")?.kill()?;
        wait_until_retained(cluster, "free.service", "because the absence was announced")?;
        cluster.fleetctl(&format!("uncordon {}", &m2[..8]))?;
        wait_until_moved(cluster, "free.service", "m2").map(drop)
    }

    a_machine_runs_no_more_units_than_its_memory_allows(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let kib = cluster.machine("m1")?.read(["sed", "-n", "s/^MemTotal: *\\([0-9]*\\) kB/\\1/p", "/proc/meminfo"])?;
        let kib: u64 = kib.trim().parse()?;
        cluster.write_unit("big@.service", &format!("{SLEEP}[X-Fleet]\nMemoryReservation={}K\n", kib * 3 / 5))?;
        cluster.fleetctl("start big@1 big@2")?;
        ensure!(cluster.wait_active("big@1.service")? != cluster.wait_active("big@2.service")?);
        let third = cluster.try_fleetctl("start --block-attempts=1 big@3")?;
        ensure!(!third.status.success(), "there is no room for it");
        let why = cluster.fleetctl("why big@3")?;
        ensure!(why.contains("2 machines cannot reserve"), "{why}");
        cluster.fleetctl("destroy big@1")?;
        cluster.wait_active("big@3.service").map(drop)
    }
}
