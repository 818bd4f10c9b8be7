//! Templates that systemd instantiates for the units of a machine.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{run_story, stories, wait_for_state};

const ALERT: &str = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo ALERT: %i has failed >>/root/alerts; echo ALERT: %i has failed'\n";
const WORK: &str = "[Unit]\nOnFailure=alert@%n.service note.service\n[Service]\nExecStart=/bin/sh -c 'sleep 1; exit 1'\n";
const NOTE: &str = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo noted >>/root/notes'\n";

fn wait_for_file(machine: &Machine, path: &str, text: &str) -> Result<()> {
    wait_for_text(&[text], || machine.read(["cat", path])).map(drop)
}

fn wait_until_removed(machine: &Machine, unit: &str) -> Result<()> {
    let path = format!("/etc/systemd/system/{unit}");
    wait_for(
        &format!("{unit} to be removed"),
        Duration::from_secs(20),
        || match machine.read_file(&path) {
            Ok(_) => Err("it exists".to_owned()),
            Err(_) => Ok(()),
        },
    )
}

/// Servers without certificates show the journal of one unit only.
fn the_journal_of_a_failed_unit_has_the_instances_that_it_has_started() -> Result<()> {
    run_story("template-journal-s", 2, Backing::EmbeddedStore, |cluster| {
        cluster.write_unit("alert@.service", ALERT)?;
        cluster.write_unit("work.service", WORK)?;
        cluster.fleetctl("submit alert@.service")?;
        // a busy machine may report the crash as a failed start
        cluster.fleetctl("start --no-block work.service")?;
        for line in ["journal work", "journal alert@", "journal 'alert@*'"] {
            wait_for_output(cluster, line, "ALERT: work.service has failed")?;
        }
        Ok(())
    })
}

stories! {
    a_failed_unit_starts_an_instance_of_a_template(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("app/alert@.service", ALERT)?;
        cluster.write_unit("app/note.service", NOTE)?;
        cluster.write_unit("app/work.service", WORK)?;
        // it reports that the unit fails
        cluster.try_fleetctl("apply app")?;
        let home = cluster.wait_where("work.service", "has failed", |rows| match rows {
            [row] if row.active == "failed" => Some(row.machine.clone()),
            _ => None,
        })?;
        let machine = cluster.machine(&home)?;
        wait_for_file(machine, "/root/alerts", "ALERT: work.service has failed")?;
        wait_for_file(machine, "/root/notes", "noted")?;
        ensure!(!cluster.fleetctl("list-units")?.contains("alert@.service"));

        // the running unit gets the new version of the template
        let changed = ALERT.replace("ALERT", "SECOND");
        cluster.write_unit("app/alert@.service", &changed)?;
        cluster.write_unit("app/work.service", &WORK.replace("sleep 1", "until [ -e /root/fail ]; do sleep 0.2; done"))?;
        cluster.fleetctl("start --replace app/work.service")?;
        cluster.fleetctl("submit --replace app/alert@.service")?;
        let machine = cluster.machine(&cluster.wait_active("work.service")?)?;
        wait_for_text(&["SECOND"], || machine.property("alert@work.service.service", "ExecStart"))?;
        machine.write_file("/root/fail", "")?;
        wait_for_state(cluster, "work.service", "failed")?;
        wait_for_file(machine, "/root/alerts", "SECOND: work.service has failed")?;

        cluster.fleetctl("destroy work.service")?;
        wait_until_removed(machine, "alert@.service")?;
        ensure!(cluster.fleetctl("list-unit-files")?.contains("alert@.service"), "it stays stored");
        Ok(())
    }

    a_socket_starts_an_instance_for_each_connection(2, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("app/stamp.socket", "[Socket]\nListenStream=7777\nAccept=yes\n")?;
        cluster.write_unit("app/stamp@.service", "[Service]\nExecStart=/bin/echo hello\nStandardOutput=socket\n")?;
        cluster.fleetctl("apply app")?;
        let home = cluster.wait_active("stamp.socket")?;
        let talk = "exec 5<>/dev/tcp/127.0.0.1/7777; timeout 5 cat <&5";
        for _ in 0..2 {
            let answer = cluster.machine(&home)?.read(["bash", "-c", talk])?;
            ensure!(answer == "hello", "{answer}");
        }
        cluster.fleetctl("destroy stamp.socket stamp@.service")?;
        wait_until_removed(cluster.machine(&home)?, "stamp@.service")
    }
}

mod long {
    crate::support::tests! {
        the_journal_of_a_failed_unit_has_the_instances_that_it_has_started,
    }
}
