//! Restarts, reloads and updates that must leave units running.

use std::process::Output;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine};

use crate::support::{ensure_failed_with, run_story};

const UNITS: [&str; 2] = ["web@1.service", "web@2.service"];

/// Crashes after its start while `/run/broken` exists. Its reload fails then.
const WEB: &str = "[Service]\nExecStart=/bin/sh -c 'sleep 0.3; test ! -e /run/broken && exec sleep infinity'\n\
                   ExecReload=/bin/sh -c 'test ! -e /run/broken && touch /run/reloaded-%i'\n";

fn apply(cluster: &Cluster, service: &str, options: &str) -> Result<Output> {
    let text = format!("{WEB}{service}\n[X-Fleet]\nInstances=2\n{options}\n");
    cluster.write_unit("app/web@.service", &text)?;
    cluster.try_fleetctl("apply app")
}

fn pids(machine: &Machine) -> Result<Vec<String>> {
    UNITS.iter().map(|unit| machine.main_pid(unit)).collect()
}

#[test]
fn only_what_must_restart_does_and_the_first_failure_ends_it() -> Result<()> {
    run_story("restarts-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        ensure!(apply(cluster, "", "UpdateSettleSec=0")?.status.success());
        let first = pids(m1)?;
        cluster.fleetctl("reload web@*")?;
        m1.read(["ls", "/run/reloaded-1", "/run/reloaded-2"])?;

        let hangs = "TimeoutStartSec=0\nExecStartPre=/bin/sleep infinity";
        let outcome = apply(cluster, hangs, "UpdateTimeoutSec=2\nUpdateSettleSec=0")?;
        ensure_failed_with(&outcome, "not healthy after 2s")?;
        let history = cluster.fleetctl("history web@1")?;
        ensure!(history.contains("withdrawn: web@1.service"), "{history}");
        let restored = pids(m1)?;
        ensure!(
            restored[0] != "0" && restored[1] == first[1],
            "{restored:?}"
        );

        // long enough for a crash on a busy machine
        ensure!(
            apply(cluster, "", "UpdateSettleSec=5\nPrefer=disk=ssd")?
                .status
                .success()
        );
        ensure!(pids(m1)? == restored, "a hint has restarted a unit");

        m1.write_file("/run/broken", "")?;
        ensure_failed_with(&cluster.try_fleetctl("reload web@2")?, "reload failed")?;
        let outcome = cluster.try_fleetctl("restart web@*")?;
        ensure_failed_with(&outcome, "Did not restart web@2.service")?;
        ensure!(pids(m1)? == ["0", first[1].as_str()], "{:?}", pids(m1)?);

        let events = cluster.fleetctl("events --kind requested")?;
        ensure!(events.contains("reload by root@"), "{events}");
        Ok(())
    })
}

#[test]
fn new_files_are_reloaded_and_broken_ones_withdrawn() -> Result<()> {
    run_story("reload-files-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        let unit = "[Service]\nExecStart=/bin/sleep infinity\n\
                    ExecReload=/bin/grep -q good /opt/fleet/%N/proxy.conf\n\
                    ExecReload=/bin/cp /opt/fleet/%N/proxy.conf /run/proxy.read\n\
                    [X-Fleet]\nFiles=proxy.conf\nUpdateMode=reload\nUpdateSettleSec=0\n";
        cluster.write_unit("app/proxy.service", unit)?;
        cluster.write_unit("app/proxy.conf", "good 1\n")?;
        cluster.fleetctl("apply app")?;
        let pid = m1.main_pid("proxy.service")?;

        cluster.write_unit("app/proxy.conf", "good 2\n")?;
        cluster.fleetctl("apply app")?;
        m1.read(["grep", "good 2", "/run/proxy.read"])?;

        cluster.write_unit("app/proxy.conf", "broken\n")?;
        ensure_failed_with(&cluster.try_fleetctl("apply app")?, "reload failed")?;
        m1.read(["grep", "good 2", "/opt/fleet/proxy/proxy.conf"])?;
        ensure!(m1.main_pid("proxy.service")? == pid, "restarted");
        Ok(())
    })
}
