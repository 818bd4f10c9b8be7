//! Journals and systemd's status from any machine, without SSH.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{run_story, stderr_of};

/// Maximum time for new entries to arrive, also after a restart of fleetd.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Logs a number ten times a second.
const COUNT: &str = "[Service]
ExecStart=/bin/sh -c 'n=0; while n=$((n + 1)); do echo %i-$n; sleep 0.1; done'
[X-Fleet]
Conflicts=count@*.service
";

/// The numbers that instance `instance` has logged, in the order of the text.
fn numbers(text: &str, instance: &str) -> Vec<u64> {
    let prefix = format!("{instance}-");
    let numbers = text.lines().filter_map(|line| line.strip_prefix(&prefix));
    numbers.filter_map(|number| number.parse().ok()).collect()
}

/// Checks that no number is missing or repeated.
fn ensure_complete(text: &str) -> Result<()> {
    for instance in ["1", "2", "3"] {
        let numbers = numbers(text, instance);
        ensure!(!numbers.is_empty(), "no entry of {instance}:\n{text}");
        let gaps: Vec<_> = numbers
            .windows(2)
            .filter(|pair| pair[0] + 1 != pair[1])
            .collect();
        ensure!(gaps.is_empty(), "entries of {instance}: {gaps:?}");
    }
    Ok(())
}

fn start(cluster: &Cluster) -> Result<()> {
    cluster.write_unit("count@.service", COUNT)?;
    cluster.fleetctl("start count@1.service count@2.service count@3.service")?;
    Ok(())
}

#[test]
fn entries_of_all_machines_are_ordered_by_time() -> Result<()> {
    run_story("journal-s", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster)?;
        let count = |output: &str| output.lines().count();
        wait_for("entries", TIMEOUT, || {
            let lines = cluster.fleetctl("journal --lines=60 -o cat 'count@*'");
            match lines {
                Ok(text) if count(&text) == 60 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        // the lines cover two seconds, in which a busy machine may log nothing
        let text = wait_for_text(&[" m1 ", " m2 ", " m3 "], || {
            cluster.fleetctl("journal --lines=60 -o short-unix 'count@*'")
        })?;
        // Entries are ordered by their arrival in the journal. Like journalctl, fleetctl shows
        // systemd's own messages with the earlier time at which systemd sent them.
        let times: Vec<f64> = text
            .lines()
            .filter(|line| !line.contains(" systemd[1]: "))
            .map(|line| Ok(line.split(' ').next().context("no time")?.parse()?))
            .collect::<Result<_>>()?;
        ensure!(times.is_sorted(), "{text}");

        // the matches are older than the last lines, and a machine without any is no failure
        ensure!(cluster.fleetctl("journal -o cat -n 2 --grep '^1-[123]$' count@")? == "1-2\n1-3\n");
        let none = cluster.try_fleetctl("journal -o cat -p warning --grep '^1-' count@")?;
        ensure!(none.status.code() == Some(1) && none.stdout.is_empty() && none.stderr.is_empty());

        // one unit: the output of journalctl on its machine
        cluster.fleetctl("stop count@1.service")?;
        let machine = cluster.wait_where("count@1.service", "has stopped", |rows| match rows {
            [row] if row.active == "inactive" => Some(row.machine.clone()),
            _ => None,
        })?;
        let machine = cluster.machine(&machine)?;
        // no entry may arrive between the two commands that are compared
        machine.read(["journalctl", "--sync"])?;
        for mode in [
            "short",
            "short-iso",
            "short-precise",
            "short-full",
            "cat",
            "verbose",
        ] {
            let expected = machine.read([
                "journalctl",
                "-u",
                "count@1.service",
                "-n",
                "20",
                "-o",
                mode,
            ])?;
            let printed = cluster.fleetctl(&format!("journal -n 20 -o {mode} count@1"))?;
            let sorted = |text: &str| {
                let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
                // the order of the fields does not matter
                if mode == "verbose" {
                    lines.sort();
                }
                lines
            };
            ensure!(
                sorted(&printed) == sorted(&expected),
                "{mode}:\n{printed}\n{expected}"
            );
        }
        let status = cluster.try_fleetctl("status count@1")?;
        ensure!(status.status.code() == Some(3), "{}", stderr_of(&status));
        let status = cluster.fleetctl("status count@2 count@3")?;
        ensure!(
            status.matches("Active: active (running)").count() == 2,
            "{status}"
        );
        Ok(())
    })
}

fn a_followed_journal_has_no_gaps_and_no_repetitions() -> Result<()> {
    run_story("follow-s", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster)?;
        let m1 = cluster.machine("m1")?;
        let follow = "fleetctl journal -f -n all -o cat 'count@*' >/root/followed 2>/root/errors & echo $! >/root/pid";
        m1.read(["sh", "-c", follow])?;
        let followed = || -> Result<String> {
            Ok(String::from_utf8_lossy(&m1.read_file("/root/followed")?).into_owned())
        };
        let wait_for_progress = |event: &str| {
            let last =
                |text: &str| ["1", "2", "3"].map(|i| numbers(text, i).last().copied().unwrap_or(0));
            let before = last(&followed()?);
            wait_for(&format!("entries after {event}"), TIMEOUT, || {
                let now = last(&followed().map_err(|error| format!("{error:#}"))?);
                let has_progress = now
                    .iter()
                    .zip(before)
                    .all(|(now, before)| *now > before + 5);
                if has_progress {
                    Ok(())
                } else {
                    Err(format!("{before:?} {now:?}"))
                }
            })
        };
        wait_for_progress("the start")?;
        for machine in ["m2", "m1", "m3"] {
            cluster
                .machine(machine)?
                .read(["systemctl", "restart", "fleet.service"])?;
            wait_for_progress(&format!("a restart on {machine}"))?;
        }
        m1.read(["sh", "-c", "kill $(cat /root/pid)"])?;
        ensure_complete(&followed()?)?;
        wait_for("journalctl to end", TIMEOUT, || {
            for machine in cluster.lab.machines() {
                let found = machine.run(["pgrep", "-f", "^journalctl.*--follow"]);
                if found.is_ok_and(|output| output.status.success()) {
                    return Err(format!("it runs on {}", machine.name()));
                }
            }
            Ok(())
        })
    })
}

fn a_machine_that_is_off_is_named_and_a_viewer_reads_the_others() -> Result<()> {
    run_story("off-s", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster)?;
        let m1 = cluster.machine("m1")?;
        m1.read([
            "fleetctl",
            "cluster",
            "user",
            "add",
            "eve",
            "--role",
            "viewer",
            "--file",
            "/root/eve.json",
        ])?;
        cluster.machine("m3")?.kill()?;
        let as_viewer = |arguments: &str| {
            m1.run([
                "sh",
                "-c",
                &format!("fleetctl --cluster /root/eve.json {arguments}"),
            ])
        };
        wait_for("the error about m3", TIMEOUT, || {
            let output =
                as_viewer("journal -n 5 -o cat 'count@*'").map_err(|error| format!("{error:#}"))?;
            let lines = String::from_utf8_lossy(&output.stdout).lines().count();
            let errors = stderr_of(&output);
            if output.status.success() && lines == 5 && errors.contains("No journal from machine") {
                Ok(())
            } else {
                Err(format!("{lines} lines, {errors}"))
            }
        })?;
        for other in ["ssh.service", "fleet.service"] {
            let refused = as_viewer(&format!("journal {other}"))?;
            ensure!(
                !refused.status.success(),
                "a viewer can read the journal of {other}"
            );
        }
        let refused = as_viewer("stop count@1")?;
        ensure!(!refused.status.success(), "a viewer can stop units");
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        a_followed_journal_has_no_gaps_and_no_repetitions,
        a_machine_that_is_off_is_named_and_a_viewer_reads_the_others,
    }
}
