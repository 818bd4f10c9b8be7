//! cordon, drain, move and rebalance.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, wait_for};

use crate::eventually::{wait_for_output, wait_until_destroyed};
use crate::support::{SLEEP, running_units, stories};

stories! {
    a_drained_machine_gets_no_units_until_it_is_uncordoned(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("web@.service", SLEEP)?;
        cluster.write_unit("tail.service", &format!("{SLEEP}[X-Fleet]\nMachineOf=web@1.service\n"))?;
        cluster.write_unit("all.service", &format!("{SLEEP}[X-Fleet]\nGlobal=true\n"))?;
        cluster.write_unit("pinned.service", &format!("{SLEEP}[X-Fleet]\nMachineMetadata=name=m2\n"))?;
        cluster.fleetctl("start $(seq -f web@%g 1 9) tail all pinned")?;
        cluster.wait_where("all.service", "is everywhere", |rows| {
            (rows.len() == 3 && rows.iter().all(|row| row.active == "active")).then_some(())
        })?;
        let before = running_units(cluster)?;
        let m2 = cluster.machine("m2")?.id().to_owned();

        let output = cluster.try_fleetctl(&format!("drain {} --max 2 --reason 'new disk'", &m2[..8]))?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(stderr.contains("Unit pinned.service was not moved: no machine fits: 2 machines lack metadata name=m2"), "{stderr}");
        ensure!(output.status.code() == Some(1), "something stays: {printed}");
        let left: Vec<String> = cluster.units()?.into_iter().filter(|row| row.machine == "m2").map(|row| row.unit).collect();
        ensure!(left == ["all.service", "pinned.service"], "{left:?}");
        let moved = before.iter().filter(|(unit, (machine, _))| machine == "m2" && unit.starts_with("web"));
        ensure!(printed.matches(" launched on ").count() >= moved.count(), "{printed}");
        for row in cluster.units()? {
            ensure!(row.active == "active", "{row:?}");
        }
        // units on other machines were not restarted
        let after = running_units(cluster)?;
        for (unit, (machine, pid)) in &before {
            let stays = machine != "m2" && !unit.starts_with("all") && !unit.starts_with("tail");
            ensure!(!stays || after[unit] == (machine.clone(), pid.clone()), "{unit} was touched");
        }

        cluster.fleetctl(&format!("drain {m2} --no-block"))?;
        let state = cluster.fleetctl("list-machines --fields=ip,state --no-legend")?;
        ensure!(state.contains("10.99.0.12\tdraining: new disk") && state.contains("10.99.0.11\t-"), "{state}");
        cluster.start("new.service", &format!("{SLEEP}[X-Fleet]\nMachineMetadata=name=m2\nMachineMetadata=name=m1\n"))?;
        ensure!(cluster.wait_active("new.service")? == "m1", "a draining machine gets no new units");
        let why = cluster.fleetctl("why new")?;
        ensure!(why.contains("is cordoned (new disk)"), "{why}");
        cluster.fleetctl(&format!("uncordon {m2}"))?;
        cluster.fleetctl("destroy new.service")?;
        cluster.start("next.service", &format!("{SLEEP}[X-Fleet]\nMachineMetadata=name=m2\n"))?;
        ensure!(cluster.wait_active("next.service")? == "m2");
        cluster.fleetctl(&format!("drain {m2} --no-block"))?;
        cluster.fleetctl(&format!("uncordon {m2}"))?;
        let events = cluster.fleetctl(&format!("events {m2} --lines all"))?;
        for order in ["draining", "uncordoned"] {
            ensure!(events.contains(order), "{order}: {events}");
        }
        ensure!(events.contains("2 units at a time: new disk") && events.contains("one unit at a time: new disk"), "{events}");
        ensure!(!events.contains("drained"), "two units have stayed: {events}");

        cluster.fleetctl("destroy pinned next")?;
        cluster.fleetctl(&format!("drain {m2}"))?;
        wait_for_output(cluster, &format!("events {m2} --kind drained"), "drained")?;
        wait_until_destroyed(cluster, "pinned.service")?;
        wait_until_destroyed(cluster, "next.service")?;

        // drains of two machines: no unit moves from one to the other
        cluster.fleetctl(&format!("uncordon {m2}"))?;
        let m1 = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("drain {m1} {m2} --max 5"))?;
        let stray = cluster.units()?.into_iter().find(|row| row.machine != "m3" && row.unit != "all.service");
        ensure!(stray.is_none(), "{stray:?}");
        Ok(())
    }

    rebalance_spreads_units_evenly(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let m2 = cluster.machine("m2")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {m2}"))?;
        cluster.write_unit("job@.service", SLEEP)?;
        cluster.write_unit("db.service", &format!("{SLEEP}[X-Fleet]\nSticky=yes\n"))?;
        cluster.fleetctl("start $(seq -f job@%g 1 5) db")?;
        cluster.fleetctl(&format!("uncordon {m2}"))?;
        let before = running_units(cluster)?;

        let shown = cluster.fleetctl("rebalance")?;
        ensure!(shown.contains("Load per machine: 0-6 now, 3-3 after rebalancing.") && shown.contains("No units were moved"), "{shown}");
        ensure!(running_units(cluster)? == before, "without --apply no unit moves");
        let applied = cluster.fleetctl("rebalance --max-moves 1 --apply")?;
        ensure!(applied.matches(" launched on ").count() == 1, "{applied}");
        let plan: serde_json::Value = serde_json::from_str(&cluster.fleetctl("rebalance --apply -o json 2>/dev/null")?)?;
        ensure!(plan["moves"].as_array().map(Vec::len) == Some(2), "{plan}");
        let after = running_units(cluster)?;
        let moved: Vec<&String> = after.keys().filter(|unit| after[*unit].0 == "m2").collect();
        ensure!(moved.len() == 3 && after["db.service"] == before["db.service"], "{after:?}");
        for (unit, witness) in before.iter().filter(|(unit, _)| !moved.contains(unit)) {
            ensure!(after[unit] == *witness, "{unit} was touched");
        }
        ensure!(cluster.fleetctl("rebalance")?.contains("Nothing to move"));

        // a sticky unit moves only on request
        cluster.fleetctl(&format!("move db {}", &m2[..8]))?;
        ensure!(cluster.wait_active("db.service")? == "m2");
        cluster.start("pinned.service", &format!("{SLEEP}[X-Fleet]\nMachineMetadata=name=m1\n"))?;
        let refused = cluster.try_fleetctl(&format!("move pinned {m2}"))?;
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        ensure!(stderr.contains("the machine may not take it: lacks metadata name=m1"), "{stderr}");
        ensure!(!cluster.try_fleetctl(&format!("move nobody {m2}"))?.status.success());
        Ok(())
    }

    a_drain_moves_units_that_stop_slowly_one_at_a_time(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let ids = ["m1", "m2"].map(|name| cluster.machine(name).map(|machine| machine.id().to_owned()));
        let [m1, m2] = ids;
        let (m1, m2) = (m1?, m2?);
        cluster.write_unit("slow@.service", &format!("{SLEEP}ExecStop=/bin/sleep 4\n"))?;
        cluster.fleetctl(&format!("cordon {m1}"))?;
        cluster.fleetctl("start slow@1 slow@2 slow@3")?;
        cluster.fleetctl(&format!("uncordon {m1}"))?;

        let moved = cluster.try_fleetctl(&format!("move slow@3 {m1}"))?;
        let stderr = String::from_utf8_lossy(&moved.stderr).into_owned();
        ensure!(moved.status.success(), "{stderr}");
        ensure!(stderr.contains("Waiting for slow@3.service") && stderr.contains("still running on machine"), "{stderr}");

        cluster.fleetctl(&format!("drain {m2}"))?;
        let up = |unit| -> Result<u64> { Ok(cluster.machine("m1")?.property(unit, "ActiveEnterTimestampMonotonic")?.parse()?) };
        let apart = up("slow@1.service")?.abs_diff(up("slow@2.service")?);
        ensure!(apart > 4_000_000, "they came up {apart} us apart");
        wait_for_output(cluster, &format!("events {m2} --lines 1"), "drained")
    }

    a_drain_names_a_start_on_another_machine_that_holds_it_up(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.start("web.service", SLEEP)?;
        let drained = cluster.wait_active("web.service")?;
        cluster.write_unit("slow.service", "[Service]\nType=notify\nTimeoutStartSec=infinity\nExecStart=/bin/sleep infinity\n")?;
        cluster.fleetctl(&format!("cordon {drained}"))?;
        cluster.fleetctl("start --no-block slow.service")?;
        wait_for_output(cluster, "list-units", "activating")?;
        cluster.fleetctl(&format!("drain {drained} --no-block"))?;
        wait_for_output(cluster, "operations", "slow.service to finish starting")?;
        cluster.fleetctl("destroy slow.service")?;
        wait_for_output(cluster, &format!("events {drained} --kind drained"), "drained")
    }

    a_drain_continues_without_its_command_and_under_another_leader(3, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("slow@.service", "[Service]\nExecStartPre=/bin/sleep 0.3\nExecStart=/bin/sleep infinity\n")?;
        cluster.fleetctl("start $(seq -f slow@%g 1 9)")?;
        let m3 = cluster.machine("m3")?.id().to_owned();
        cluster.fleetctl(&format!("drain {m3} --no-block"))?;
        cluster.machine("m2")?.read(["systemctl", "restart", "fleet.service"])?;
        cluster.machine("m1")?.read(["systemctl", "restart", "fleet.service"])?;
        wait_for("m3 to be empty", Duration::from_secs(30), || {
            let rows = cluster.units().map_err(|error| format!("{error:#}"))?;
            let done = rows.len() == 9 && rows.iter().all(|row| row.machine != "m3" && row.active == "active");
            if done { Ok(()) } else { Err(format!("{rows:?}")) }
        })
    }
}
