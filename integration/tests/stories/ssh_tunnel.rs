//! SSH through a bastion, without an agent, at a terminal, and to servers that do not answer.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Fleet, Operator, wait_for};

use crate::ssh::{CommandOutput, allow_login, listen_on_tcp, run_as_operator, run_on, ssh_cluster};
use crate::support::SLEEP;

/// Runs on the second machine and logs ten lines per second.
const TICK: &str = "[Service]\nExecStart=/bin/sh -c 'while :; do echo tick; sleep 0.1; done'\n[X-Fleet]\nMachineMetadata=name=m2\n";

#[test]
fn the_api_and_all_machines_are_reachable_through_a_bastion() -> Result<()> {
    let cluster = ssh_cluster("tunnel", 2)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(&cluster, &operator)?;
    listen_on_tcp(&cluster, "m2")?;
    fs::write(operator.home().join("web@.service"), SLEEP)?;

    // parallel requests share one SSH connection
    let started = run_as_operator(
        &operator,
        "fleetctl submit web@.service && fleetctl start $(seq -f web@%g 1 15)",
    )?;
    ensure!(started.code == Some(0), "{}", started.err);
    ensure!(
        started.out.matches(" launched on ").count() == 15,
        "{}",
        started.out
    );
    run_as_operator(&operator, "fleetctl list-units --no-legend | wc -l")?.expect(0, "15\n")?;
    let through = |line: &str| {
        run_as_operator(
            &operator,
            &format!("unset FLEETCTL_TUNNEL; fleetctl --tunnel {line}"),
        )
    };
    through(
        "core@10.99.0.12:22 --endpoint http://127.0.0.1:49153 list-machines --no-legend | wc -l",
    )?
    .expect(0, "2\n")?;
    through("10.99.0.11 destroy $(seq -f web@%g 1 15) | wc -l")?.expect(0, "15\n")?;
    let log = cluster.machine("m1")?.journal("ssh.service")?;
    ensure!(!log.contains("no more sessions"), "{log}");

    // m2 is reachable through the bastion only
    let m2 = cluster.machine("m2")?;
    m2.read(["ip", "route", "add", "prohibit", "10.99.0.1/32"])?;
    through(&format!("10.99.0.11 ssh {} hostname", m2.id()))?.expect(0, "m2\n")?;
    through(&format!("10.99.0.11 ssh --ssh-port=9 {} true", m2.id()))?.expect_error(
        1,
        "Failed building SSH client: ssh: rejected: connect failed",
    )?;

    through("10.99.0.11:23 list-units")?.expect_error(
        1,
        "Unable to initialize client: failed initializing SSH client: ",
    )?;
    through("root@10.99.0.11 list-units")?.expect_error(1, "Permission denied")?;
    through("10.99.0.11 --endpoint unix:///nowhere list-units")?
        .expect_error(1, "Error retrieving list of units from repository")?;
    Ok(())
}

fn ssh_connections_time_out() -> Result<()> {
    let cluster = ssh_cluster("silence", 1)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(&cluster, &operator)?;
    let m1 = cluster.machine("m1")?;
    let run = |line: &str| run_as_operator(&operator, &format!("fleetctl {line}"));
    let late = "Unable to initialize client: failed initializing SSH client: timed out while initiating SSH connection\n";
    run("--ssh-timeout=120 list-units")?.expect(0, "UNIT\tMACHINE\tACTIVE\tSUB\n")?;
    // the kernel still accepts connections
    m1.freeze("sshd")?;
    run("--ssh-timeout=1.5 list-units")?.expect_error(1, late)?;
    let version = concat!("fleetctl version ", env!("CARGO_PKG_VERSION"), "\n");
    run("--ssh-timeout=1.5 version")?.expect(0, version)?;
    m1.thaw("sshd")?;
    m1.cut()?;
    run("--ssh-timeout=1.5 list-units")?.expect_error(1, late)?;
    run("--ssh-timeout=120 --tunnel=no.such.host list-units")?
        .expect_error(1, "Could not resolve hostname")?;
    Ok(())
}

fn killing_fleetctl_ends_its_remote_commands() -> Result<()> {
    let cluster = ssh_cluster("killed", 2)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(&cluster, &operator)?;
    cluster.start("tick.service", TICK)?;
    let mut reader = operator.command("exec fleetctl journal -f --output=cat tick");
    reader
        .env("FLEETCTL_TUNNEL", "10.99.0.11")
        .env("FLEETCTL_STRICT_HOST_KEY_CHECKING", "false")
        .env("XDG_RUNTIME_DIR", operator.home())
        .stdout(Stdio::piped());
    fs::set_permissions(operator.home(), fs::Permissions::from_mode(0o700))?;
    let mut reader = reader.spawn()?;
    // the pipe must stay open: fleetctl ends by itself when its output is closed
    let mut lines = BufReader::new(reader.stdout.take().context("no stdout")?).lines();
    let ticks = lines
        .by_ref()
        .take(20)
        .filter(|line| line.as_ref().is_ok_and(|line| line == "tick"));
    ensure!(ticks.count() > 15, "the journal is not followed");
    let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
    ensure!(!m2.processes("journalctl").is_empty());

    reader.kill()?;
    reader.wait()?;
    wait_for(
        "its remote commands to end",
        Duration::from_secs(60),
        || {
            let (journals, logins) = (m2.processes("journalctl"), m1.processes("sshd"));
            let sockets = fs::read_dir(operator.home())
                .into_iter()
                .flatten()
                .flatten();
            let sockets =
                sockets.filter(|file| file.file_name().to_string_lossy().starts_with("fleetctl-"));
            let left = (journals.len(), logins.len() - 1, sockets.count());
            if left == (0, 0, 0) {
                Ok(())
            } else {
                Err(format!("{left:?}"))
            }
        },
    )
}

#[test]
fn an_interactive_ssh_session_has_a_terminal() -> Result<()> {
    let cluster = ssh_cluster("terminal", 1)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(&cluster, &operator)?;
    listen_on_tcp(&cluster, "m1")?;
    let id = cluster.machine("m1")?.id();
    let ssh = format!("fleetctl --endpoint http://10.99.0.11:49153 ssh {id}");

    let no = converse(&operator, &format!("{ssh} true"), &[("yes/no", "no")])?;
    ensure!(no.code == Some(1), "{}", no.out);
    let typed = [("yes/no", "yes"), ("bash-", "tty; exit 9")];
    let shell = converse(&operator, &ssh, &typed)?;
    ensure!(shell.code == Some(9), "{}", shell.out);
    ensure!(shell.out.contains("/dev/pts/"), "{}", shell.out);
    let both = format!("{ssh} 'test -t 0 && test -t 1'");
    let both = converse(&operator, &both, &[])?;
    ensure!(both.code == Some(0), "{}", both.out);
    Ok(())
}

/// Runs a command at a terminal, and types each line after its prompt has appeared.
fn converse(operator: &Operator, line: &str, typed: &[(&str, &str)]) -> Result<CommandOutput> {
    let shown = operator.home().join("shown");
    fs::write(&shown, "")?;
    let typing: String = typed
        .iter()
        .map(|(cue, line)| {
            format!("until grep -q '{cue}' shown; do sleep 0.02; done; echo '{line}'; ")
        })
        .collect();
    let talk =
        format!("(true; {typing}) | script --quiet --return --flush --command \"{line}\" shown");
    fs::write(operator.home().join("talk"), talk)?;
    Ok(operator.command("timeout 30 sh talk").output()?.into())
}

fn a_key_file_works_without_an_ssh_agent() -> Result<()> {
    let cluster = ssh_cluster("keyfile", 2)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(&cluster, &operator)?;
    let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
    m1.write_file(
        "/root/.ssh/id_ed25519",
        fs::read(operator.home().join("key"))?,
    )?;
    m1.read(["chmod", "-R", "go=", "/root/.ssh"])?;
    // known_hosts has the address, and the command uses the name
    let known = "mkdir -m 700 /root/.fleetctl && ssh-keyscan -t ed25519 10.99.0.12 >/root/.fleetctl/known_hosts";
    run_on(m1, known)?;
    run_on(
        m1,
        "fleetctl --tunnel m2 list-machines --no-legend </dev/null | wc -l",
    )?
    .expect(0, "2\n")?;
    run_on(m1, "fleetctl --tunnel m1 list-machines </dev/null")?
        .expect_error(1, "unauthorized host")?;
    // `fleetctl ssh` uses SSH even to reach its own machine
    for machine in [m1, m2] {
        let line = format!(
            "fleetctl --strict-host-key-checking=false ssh {} hostname",
            machine.id()
        );
        run_on(m1, &line)?.expect(0, &format!("{}\n", machine.name()))?;
    }
    Ok(())
}

mod long {
    crate::support::tests! {
        ssh_connections_time_out,
        killing_fleetctl_ends_its_remote_commands,
        a_key_file_works_without_an_ssh_agent,
    }
}
