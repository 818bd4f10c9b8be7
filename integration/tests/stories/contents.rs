//! The files of units survive lost machines, power cuts, damage and full disks.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{self, ensure_failed_with, run_story, wait_until_moved};

const LIMIT: Duration = Duration::from_secs(180);
const CONTENTS: &str = "/var/lib/fleet/contents";

const UNIT: &str = "[Service]\nType=exec\nExecStart=/opt/fleet/%N/run\n\
                    [X-Fleet]\nFiles=run data\nUpdateSettleSec=0\n";

/// Writes the directory `app` with new data of this many MiB. Returns the SHA-256 of the data.
fn write_app(cluster: &Cluster, mebibytes: u32) -> Result<String> {
    cluster.write_unit("app/app.service", UNIT)?;
    cluster.write_unit("app/run", "#!/bin/sh\nexec sleep infinity\n")?;
    let script = format!(
        "cd /root/units/app && chmod +x run && head -c {mebibytes}M /dev/urandom >data && sha256sum <data"
    );
    Ok(shell(cluster.fleetctl_machine()?, &script)?[..64].to_owned())
}

fn shell(machine: &Machine, script: &str) -> Result<String> {
    machine.read(["sh", "-c", script])
}

fn has_file(machine: &Machine, path: &str, digest: &str) -> Result<(), String> {
    match machine.read(["sha256sum", path]) {
        Ok(sum) if sum.starts_with(digest) => Ok(()),
        other => Err(format!("{}: {other:?}", machine.name())),
    }
}

fn wait_for_copies(cluster: &Cluster, digest: &str) -> Result<()> {
    let path = format!("{CONTENTS}/objects/{digest}");
    let machines = cluster.lab.machines().iter().filter(|it| it.is_running());
    wait_for("every machine to have an intact copy", LIMIT, || {
        machines
            .clone()
            .try_for_each(|it| has_file(it, &path, digest))
    })?;
    wait_for_status(cluster, |status| !status.contains("files of"))
}

fn wait_for_status(cluster: &Cluster, condition: impl Fn(&str) -> bool) -> Result<()> {
    wait_for("the status of the copies", LIMIT, || {
        match cluster.fleetctl("cluster status") {
            Ok(status) if condition(&status) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
}

fn ensure_runs_with(cluster: &Cluster, digest: &str) -> Result<()> {
    let machine = cluster.machine(&cluster.wait_active("app.service")?)?;
    has_file(machine, "/opt/fleet/app/data", digest).map_err(anyhow::Error::msg)
}

/// Cuts the power of a machine in the middle of a transfer. Its bytes so far get a second name.
fn cut_power_during_transfer(machine: &Machine) -> Result<()> {
    let script = format!(
        "pid=$(systemctl show -p MainPID --value fleet)
         until find {CONTENTS}/incoming -size +8M 2>/dev/null | grep -q .; do sleep 0.01; done
         kill -STOP $pid && ln {CONTENTS}/incoming/*-* /var/lib/fleet/begun"
    );
    machine.read(["timeout", "120", "nice", "-n", "-15", "sh", "-c", &script])?;
    machine.kill()
}

/// Checks that a transfer has continued in the file in which it had begun.
fn ensure_resumed(machine: &Machine, digest: &str) -> Result<()> {
    let object = format!("{CONTENTS}/objects/{digest}");
    machine.read(["test", "/var/lib/fleet/begun", "-ef", &object])?;
    Ok(())
}

fn outlive_damage_and_their_machine(cluster: &mut Cluster) -> Result<()> {
    let digest = write_app(cluster, 3)?;
    cluster.fleetctl("apply app")?;
    wait_for_copies(cluster, &digest)?;

    let runner = cluster.wait_active("app.service")?;
    let other = cluster.machine(if runner == "m2" { "m3" } else { "m2" })?;
    let damage = format!("echo damaged | dd conv=notrunc of={CONTENTS}/objects/{digest}");
    shell(other, &damage)?;
    wait_for_copies(cluster, &digest)?;
    wait_for_text(&["discarding a damaged content"], || other.journal("fleet"))?;

    cluster.machine(&runner)?.kill()?;
    wait_until_moved(cluster, "app.service", &runner)?;
    ensure_runs_with(cluster, &digest)
}

#[test]
fn files_outlive_damage_and_the_only_machine_that_ran_them() -> Result<()> {
    run_story(
        "contents-s",
        3,
        Backing::EmbeddedStore,
        outlive_damage_and_their_machine,
    )
}

mod long {
    use super::*;

    #[test]
    fn files_are_copied_with_an_external_etcd() -> Result<()> {
        run_story("contents-e", 3, Backing::Etcd, |cluster| {
            let digest = write_app(cluster, 1)?;
            let refused = cluster.try_fleetctl("apply app")?;
            ensure_failed_with(&refused, "fleetctl cluster init")?;
            cluster.ensure_certificates()?;
            cluster.fleetctl("apply app")?;
            ensure_runs_with(cluster, &digest)?;
            cluster.fleetctl("destroy app.service")?;
            outlive_damage_and_their_machine(cluster)
        })
    }

    #[test]
    fn an_upload_and_a_fetch_continue_after_power_cuts() -> Result<()> {
        run_story("content-cuts-s", 3, Backing::EmbeddedStore, |cluster| {
            let digest = write_app(cluster, 192)?;
            let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
            m1.read(["systemd-run", "fleetctl", "apply", "/root/units/app"])?;
            cut_power_during_transfer(m1)?;
            m1.boot()?;
            cluster.wait_for_members(3)?;
            cluster.wait_for_votes()?;
            ensure!(cluster.fleetctl("list-unit-files --no-legend")?.is_empty());

            std::thread::scope(|scope| {
                let cut = scope.spawn(|| cut_power_during_transfer(m2));
                m1.read(["systemd-run", "fleetctl", "apply", "/root/units/app"])?;
                cut.join().unwrap()
            })?;
            ensure_runs_with(cluster, &digest)?;
            ensure_resumed(m1, &digest)?;
            m2.boot()?;
            wait_for_copies(cluster, &digest)?;
            ensure_resumed(m2, &digest)
        })
    }

    #[test]
    fn files_without_a_holder_are_reported_and_return_with_it() -> Result<()> {
        run_story("content-lost-s", 3, Backing::EmbeddedStore, |cluster| {
            let digest = write_app(cluster, 3)?;
            cluster.fleetctl("apply app")?;
            wait_for_copies(cluster, &digest)?;
            let holder = cluster.machine("m3")?;
            holder.kill()?;
            for name in ["m1", "m2"] {
                // both at once, or one would repair the other
                cluster.machine(name)?.freeze("fleetd")?;
                shell(cluster.machine(name)?, &format!("rm {CONTENTS}/objects/*"))?;
            }
            for name in ["m1", "m2"] {
                cluster.machine(name)?.thaw("fleetd")?;
            }
            let warning = "WARNING: No machine that is online has all files of app.service.";
            wait_for_status(cluster, |status| status.contains(warning))?;
            holder.boot()?;
            wait_for_copies(cluster, &digest)?;
            ensure_runs_with(cluster, &digest)
        })
    }

    #[test]
    fn full_disks_refuse_a_version_and_leave_the_store_writable() -> Result<()> {
        run_story("content-full-s", 3, Backing::EmbeddedStore, |cluster| {
            for name in ["m2", "m3"] {
                cluster
                    .machine(name)?
                    .give_small_disk("/var/lib/fleet", 64)?;
                cluster.wait_for_votes()?;
            }
            cluster.wait_for_members(3)?;
            let first = write_app(cluster, 2)?;
            cluster.fleetctl("apply app")?;
            let second = write_app(cluster, 60)?;
            ensure_failed_with(&cluster.try_fleetctl("apply app")?, "is too full")?;
            ensure_runs_with(cluster, &first)?;
            support::start_test_unit(cluster, "other.service")?;

            cluster.machine("m2")?.grow_disk("/var/lib/fleet", 256)?;
            cluster.fleetctl("apply app")?;
            ensure_runs_with(cluster, &second)?;
            let warning = "WARNING: The files of app.service are on 2 of 3 machines. Machine ";
            wait_for_status(cluster, |it| {
                it.contains(warning) && it.contains("is too full")
            })?;
            cluster.machine("m3")?.grow_disk("/var/lib/fleet", 256)?;
            wait_for_copies(cluster, &second)
        })
    }

    #[test]
    fn a_backup_brings_all_kept_files_to_new_machines() -> Result<()> {
        let old = support::cluster("content-old", 1, Backing::EmbeddedStore)?;
        let first = write_app(&old, 2)?;
        old.fleetctl("apply app")?;
        let second = write_app(&old, 5)?;
        old.fleetctl("apply app")?;
        old.fleetctl("cluster backup /root/fleet.backup")?;
        let backup = old.machine("m1")?.read_file("/root/fleet.backup")?;
        drop(old);

        let mut new = support::cluster("content-new", 1, Backing::EmbeddedStore)?;
        let restore = |bytes: &[u8]| {
            new.machine("m1")?.write_file("/root/fleet.backup", bytes)?;
            new.try_fleetctl("cluster restore --yes /root/fleet.backup")
        };
        ensure_failed_with(
            &restore(&backup[..backup.len() - 4])?,
            "damaged or incomplete",
        )?;
        let restored = restore(&backup)?;
        ensure!(restored.status.success(), "{restored:?}");
        new.grow(2, &support::fleet()?)?;
        wait_for_copies(&new, &second)?;
        ensure_runs_with(&new, &second)?;
        new.fleetctl("undo app.service")?;
        ensure_runs_with(&new, &first)
    }
}
