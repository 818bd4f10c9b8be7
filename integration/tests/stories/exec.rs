//! `fleetctl exec` runs a command as a unit runs, through any member.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use crate::eventually::wait_for_text;
use crate::support::{ensure_failed_with, run_story, stderr_of};

/// Types into a shell through a terminal, resizes the window, and interrupts a program.
const TERMINAL: &str = include_str!("exec/terminal.py");

/// Starts a service on the machine on which fleetctl does not run.
fn start_service(cluster: &Cluster) -> Result<()> {
    cluster.fleetctl("credential set app.env <<END\nTOKEN=s3cret\nEND")?;
    let unit = format!(
        "[Service]\nExecStart=/bin/sleep infinity\nDynamicUser=yes\nStateDirectory=app\n\
         Environment=NAME=%N\nLoadCredential=app.env\n[X-Fleet]\nMachineID={}\n",
        cluster.machine("m2")?.id()
    );
    cluster.start("app.service", &unit).map(drop)
}

fn ensure_context(cluster: &Cluster) -> Result<()> {
    let probe = "exec app sh -c 'uname -n; test -O $STATE_DIRECTORY/ -a $(id -u) != 0 && echo user; echo $NAME $STATE_DIRECTORY; \
                 cat $CREDENTIALS_DIRECTORY/app.env; test -w /etc || echo sandbox'";
    let seen = cluster.fleetctl(probe)?;
    let expected = "m2\nuser\napp /var/lib/app\nTOKEN=s3cret\nsandbox";
    ensure!(seen.trim_end() == expected, "{seen}");
    Ok(())
}

fn ensure_unchanged_bytes(cluster: &Cluster) -> Result<()> {
    let script = "head -c 9000000 /dev/urandom >/root/sent && \
                  fleetctl exec app cat /dev/stdin </root/sent | cmp - /root/sent";
    cluster.machine("m1")?.read(["sh", "-c", script])?;
    let words = cluster.fleetctl(r#"exec app printf '[%s]' -machine '$HOME %n' ';' '' '"\'"#)?;
    ensure!(words == r#"[-machine][$HOME %n][;][]["\]"#, "{words}");
    // it ends before its input does
    let failed =
        cluster.try_fleetctl("exec app sh -c 'echo no >/dev/stderr; exit 7' </dev/zero")?;
    ensure!(failed.status.code() == Some(7), "{failed:?}");
    ensure!(
        stderr_of(&failed) == "no\n" && failed.stdout.is_empty(),
        "{failed:?}"
    );
    let missing = cluster.try_fleetctl("exec app no-such-program")?;
    ensure!(missing.status.code() == Some(127), "{missing:?}");
    Ok(())
}

/// Runs a command that never ends, kills fleetctl, and waits until the machine is clean.
pub(crate) fn ensure_end_with_client(cluster: &Cluster, unit: &str) -> Result<()> {
    let script = format!(
        "rm -f /run/out; mkfifo /run/out; \
         fleetctl exec {unit} sh -c 'echo up; exec sleep 98765' </dev/zero >/run/out & \
         read line </run/out; kill -9 $!; test $line = up"
    );
    cluster.machine("m1")?.read(["sh", "-c", &script])?;
    let machine = cluster.machine(&cluster.wait_active(unit)?)?;
    let left = "echo left: $(pgrep -f 'sleep 9876[5]'; ls /run/systemd/system | grep exec-) end";
    wait_for_text(&["left: end"], || machine.read(["sh", "-c", left])).map(drop)
}

/// The unit file of a task has neither the command nor its pipes. A sandbox that keeps the task from
/// fleetd still runs the command, once.
fn ensure_task_and_sandbox(cluster: &Cluster) -> Result<()> {
    let file = cluster.fleetctl("exec app sh -c 'cat /run/systemd/system/fleet-exec-*'")?;
    ensure!(
        file.contains("run-task") && !file.contains("/proc/") && !file.contains("cat /run"),
        "{file}"
    );
    let unit = "[Service]\nExecStart=/bin/sleep infinity\nRestrictAddressFamilies=AF_INET\nInaccessiblePaths=/run/fleet\n";
    cluster.start("confined.service", unit)?;
    let seen = cluster.fleetctl("exec confined sh -c 'echo once; cat' <<END\ninput\nEND")?;
    ensure!(seen.trim_end() == "once\ninput", "{seen}");
    Ok(())
}

fn ensure_terminal(cluster: &Cluster, unit: &str) -> Result<()> {
    let machine = cluster.machine("m1")?;
    machine.read(["python3", "-c", TERMINAL, unit]).map(drop)
}

#[test]
fn a_command_runs_as_its_unit_runs() -> Result<()> {
    run_story("exec", 2, Backing::EmbeddedStore, |cluster| {
        start_service(cluster)?;
        ensure_context(cluster)?;
        ensure_unchanged_bytes(cluster)?;
        ensure_terminal(cluster, "app")?;
        ensure_end_with_client(cluster, "app.service")?;
        ensure_task_and_sandbox(cluster)?;
        cluster.start("root.service", "[Service]\nExecStart=/bin/sleep infinity\n")?;
        let upgrade = cluster.try_fleetctl("exec root sh -c 'systemctl daemon-reexec; exit 7'")?;
        ensure!(upgrade.status.code() == Some(7), "{upgrade:?}");
        let events = cluster.fleetctl("events app.service")?;
        ensure!(events.contains("exec of printf by root@m1"), "{events}");
        ensure!(!events.contains("$HOME"), "{events}");

        cluster.fleetctl("stop app")?;
        ensure_context(cluster)?;
        cluster.fleetctl("unload app")?;
        ensure_failed_with(
            &cluster.try_fleetctl("exec app true")?,
            "it is on no machine",
        )?;
        ensure_failed_with(&cluster.try_fleetctl("exec dbus true")?, "does not exist")
    })
}
