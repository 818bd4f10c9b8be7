//! fleetctl commands that run on the machine of a unit: ssh, status, journal, restart.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Output;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Machine, Operator, wait_for};

use crate::support::{SLEEP, cluster};

const TALK: &str =
    "[Service]\nExecStart=/bin/sh -c 'echo hello from the unit; exec sleep infinity'\n";
const GLOBAL: &str = "[Service]\nExecStart=/bin/sh -c 'echo hello from everywhere; exec sleep infinity'\n[X-Fleet]\nGlobal=true\n";

/// The exit status and the output of a command.
pub(crate) struct CommandOutput {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        CommandOutput {
            code: output.status.code(),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }
}

impl CommandOutput {
    pub(crate) fn expect(self, code: i32, out: &str) -> Result<CommandOutput> {
        let CommandOutput {
            code: got,
            out: printed,
            err,
        } = &self;
        ensure!(
            *got == Some(code) && printed == out,
            "exit {got:?} instead of {code}\n{printed}\nstderr: {err}"
        );
        Ok(self)
    }

    pub(crate) fn expect_error(self, code: i32, words: &str) -> Result<CommandOutput> {
        let CommandOutput {
            code: got,
            out,
            err,
        } = &self;
        ensure!(
            *got == Some(code) && err.contains(words),
            "exit {got:?} instead of {code}, no {words:?}\n{out}\nstderr: {err}"
        );
        Ok(self)
    }
}

/// Runs a command line as an operator outside of the cluster, with the first machine as
/// `FLEETCTL_TUNNEL`.
pub(crate) fn run_as_operator(operator: &Operator, line: &str) -> Result<CommandOutput> {
    let mut command = operator.command(line);
    command
        .env("FLEETCTL_TUNNEL", "10.99.0.11")
        .env("FLEETCTL_STRICT_HOST_KEY_CHECKING", "false");
    Ok(command.output().context("running a command line")?.into())
}

/// Runs a command line on a machine.
pub(crate) fn run_on(machine: &Machine, line: &str) -> Result<CommandOutput> {
    Ok(machine.run(["sh", "-c", line])?.into())
}

/// Boots a cluster on the embedded store.
pub(crate) fn ssh_cluster(story: &str, machines: usize) -> Result<Cluster> {
    cluster(story, machines, Backing::EmbeddedStore)
}

pub(crate) fn allow_login(cluster: &Cluster, operator: &Operator) -> Result<()> {
    cluster
        .lab
        .machines()
        .iter()
        .try_for_each(|machine| operator.allow_login_on(machine))
}

#[test]
fn ssh_accepts_a_machine_id_or_a_unit() -> Result<()> {
    let cluster = ssh_cluster("ssh", 2)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(&cluster, &operator)?;
    cluster.start("talk.service", TALK)?;
    let active_on = cluster.wait_active("talk.service")?;
    let (m2, talks) = (cluster.machine("m2")?, cluster.machine(&active_on)?);

    let id = m2.id();
    run_as_operator(&operator, &format!("fleetctl ssh {} hostname", &id[..6]))?
        .expect(0, "m2\n")?;
    run_as_operator(&operator, &format!("fleetctl ssh --machine {id} hostname"))?
        .expect(0, "m2\n")?;
    run_as_operator(&operator, "fleetctl ssh talk hostname")?
        .expect(0, &format!("{}\n", talks.name()))?;
    run_as_operator(
        &operator,
        "fleetctl ssh -A -unit=talk.service 'ssh-add -l | wc -l'",
    )?
    .expect(0, "1\n")?;
    // options, exit status, input and quoting of the remote command
    run_as_operator(&operator, "fleetctl ssh talk -- sh -c 'exit\\ 7'")?.expect(7, "")?;
    run_as_operator(&operator, "fleetctl ssh talk nosuchcommand")?
        .expect_error(127, "nosuchcommand")?;
    let killed = run_as_operator(
        &operator,
        "fleetctl ssh talk 'echo out; echo err >&2; kill -9 $$'",
    )?;
    ensure!(
        killed.expect(137, "out\n")?.err == "err\n",
        "only the remote command writes to stderr"
    );
    run_as_operator(&operator, "fleetctl ssh talk printf %s- -l --full")?
        .expect(0, "-l---full-")?;
    run_as_operator(&operator, "fleetctl ssh talk whoami --ssh-username=core")?
        .expect(0, "core\n")?;
    run_as_operator(
        &operator,
        "printf 'hostname\\nexit 5\\n' | fleetctl ssh talk",
    )?
    .expect(5, &format!("{}\n", talks.name()))?;
    run_as_operator(&operator, "echo in and out | fleetctl ssh talk cat")?
        .expect(0, "in and out\n")?;
    run_as_operator(&operator, "echo hostname | fleetctl ssh talk")?
        .expect(0, &format!("{}\n", talks.name()))?;
    run_as_operator(
        &operator,
        "fleetctl ssh talk echo '$USER' '*(' 2>&1 | grep -c syntax",
    )?
    .expect(0, "1\n")?;
    // errors
    run_as_operator(&operator, "fleetctl ssh nosuch")?.expect_error(
        1,
        "Unable to proceed: could not find matching unit or machine",
    )?;
    run_as_operator(&operator, "fleetctl ssh")?
        .expect_error(1, "Unable to proceed: one machine or unit must be provided")?;
    run_as_operator(&operator, "fleetctl ssh --ssh-port 2222 talk true")?
        .expect_error(1, "Failed building SSH client: ")?;
    run_as_operator(&operator, "unset SSH_AUTH_SOCK; fleetctl list-machines")?
        .expect_error(1, "SSH_AUTH_SOCK environment variable is not set")?;
    Ok(())
}

#[test]
fn an_unknown_host_key_must_be_confirmed() -> Result<()> {
    let cluster = ssh_cluster("hostkey", 1)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(&cluster, &operator)?;
    let ask = |line: &str| -> Result<CommandOutput> {
        let mut command = operator.command(line);
        Ok(command
            .env("FLEETCTL_ENDPOINT", "http://10.99.0.11:49153")
            .output()?
            .into())
    };
    listen_on_tcp(&cluster, "m1")?;
    let id = cluster.machine("m1")?.id();
    let hostname = format!("fleetctl ssh {id} cat");
    let question = "The authenticity of host '10.99.0.11";

    let refused =
        ask(&format!("echo no | {hostname}"))?.expect_error(1, "Host key verification failed.")?;
    // the same text as in fleet 1.0, with an MD5 fingerprint: 16 bytes separated by colons
    let printed: Vec<&str> = refused.err.lines().collect();
    ensure!(
        printed[0] == format!("{question}' can't be established."),
        "{}",
        refused.err
    );
    let fingerprint = printed[1].strip_prefix("ED25519 key fingerprint is ");
    ensure!(
        fingerprint.is_some_and(|print| print.split(':').count() == 16),
        "{}",
        refused.err
    );
    ensure!(
        refused
            .err
            .contains("\nAre you sure you want to continue connecting (yes/no)? \n"),
        "{}",
        refused.err
    );
    ask(&format!("echo yes please | {hostname}"))?.expect_error(1, "unauthorized host")?;
    ask(&format!("{hostname} </dev/null"))?.expect_error(1, question)?;
    // the first line answers the question, the rest is the input of the command
    ask(&format!("printf 'yes\\nthe rest' | {hostname}"))?.expect(0, "the rest")?;
    let known = operator.home().join(".fleetctl/known_hosts");
    ensure!(fs::read_to_string(&known)?.starts_with("10.99.0.11 ssh-ed25519 "));
    let mode = known
        .parent()
        .context("no folder")?
        .metadata()?
        .permissions()
        .mode();
    ensure!(mode & 0o777 == 0o700, "{mode:o}");
    let quiet = ask(&format!("echo yes | {hostname}"))?.expect(0, "yes\n")?;
    ensure!(!quiet.err.contains(question), "{}", quiet.err);

    operator.allow_login_on(cluster.machine("m1")?)?;
    let changed = ask(&format!("echo yes | {hostname}"))?
        .expect_error(1, "REMOTE HOST IDENTIFICATION HAS CHANGED!")?;
    ensure!(
        changed
            .err
            .contains("Failed building SSH client: ssh: handshake failed: host key mismatch"),
        "{}",
        changed.err
    );
    fs::write(&known, "")?;
    ask(&format!("printf yes | {hostname}"))?.expect(0, "")?;
    let elsewhere = "--known-hosts-file '~/elsewhere/known hosts'";
    ask(&format!(
        "echo yes | fleetctl {elsewhere} ssh {id} hostname"
    ))?
    .expect(0, "m1\n")?;
    ensure!(operator.home().join("elsewhere/known hosts").exists());
    ask(&format!(
        "fleetctl --strict-host-key-checking=perhaps ssh {id} true"
    ))?
    .expect_error(2, "--strict-host-key-checking")?;
    Ok(())
}

fn status_and_journal_ask_the_machines_through_the_api() -> Result<()> {
    check_status_and_journal(&ssh_cluster("status", 2)?)
}

#[test]
fn status_and_journal_use_ssh_if_the_machines_have_no_certificates() -> Result<()> {
    check_status_and_journal(&cluster("statuse", 2, Backing::Etcd)?)
}

/// Waits until journald has stored the greetings of so many starts of a unit.
fn wait_for_greetings(machine: &Machine, unit: &str, starts: usize) -> Result<()> {
    let what = format!("{starts} greetings of {unit}");
    wait_for(&what, Duration::from_secs(30), || {
        match machine.journal(unit) {
            Ok(journal) if journal.matches("hello from").count() >= starts => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
}

fn check_status_and_journal(cluster: &Cluster) -> Result<()> {
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    allow_login(cluster, &operator)?;
    cluster.start("talk.service", TALK)?;
    cluster.start("all.service", GLOBAL)?;
    cluster.write_unit("idle.service", SLEEP)?;
    cluster.fleetctl("submit idle.service")?;
    let active_on = cluster.wait_active("talk.service")?;
    cluster.wait_where("all.service", "is everywhere", |rows| {
        (rows.len() == 2 && rows.iter().all(|row| row.active == "active")).then_some(())
    })?;

    let status = run_as_operator(&operator, "fleetctl status talk.service")?;
    ensure!(
        status.code == Some(0) && status.out.contains("Active: active (running)"),
        "{}",
        status.err
    );
    // on the machine itself no SSH is needed
    let local = run_on(cluster.machine(&active_on)?, "fleetctl status talk.service")?;
    ensure!(
        local.code == Some(0) && local.out.contains("Loaded: loaded"),
        "{}",
        local.err
    );
    let everywhere = run_as_operator(&operator, "fleetctl status all")?;
    ensure!(
        everywhere.out.matches("Active: active (running)").count() == 2,
        "{}",
        everywhere.out
    );
    ensure!(
        everywhere.err.matches("all.service on ").count() == 2,
        "{}",
        everywhere.err
    );
    for machine in cluster.lab.machines() {
        wait_for_greetings(machine, "all.service", 1)?;
        let journal = format!("fleetctl journal --output=cat -m {} all", machine.id());
        let journal = run_as_operator(&operator, &journal)?;
        ensure!(
            journal.out.matches("hello from everywhere").count() == 1,
            "{}",
            journal.out
        );
    }
    run_as_operator(&operator, "fleetctl journal --output='cat;id' talk")?
        .expect_error(2, "cat;id")?;
    let both = run_as_operator(&operator, "fleetctl status talk all")?;
    ensure!(both.code == Some(0), "{}", both.err);
    ensure!(both.out.contains("\n\n● all.service"), "{}", both.out);
    run_as_operator(&operator, "fleetctl status nosuch")?
        .expect_error(1, "Unit nosuch.service does not exist.")?;
    run_as_operator(&operator, "fleetctl status idle")?
        .expect_error(1, "Unit idle.service does not appear to be loaded.")?;
    cluster.fleetctl("stop talk")?;
    let stopped = run_as_operator(&operator, "fleetctl status talk")?;
    ensure!(
        stopped.code == Some(3) && stopped.out.contains("inactive (dead)"),
        "{}",
        stopped.err
    );
    cluster.fleetctl("start talk")?;
    wait_for_greetings(cluster.machine(&active_on)?, "talk.service", 2)?;

    // systemd's own message may come before or after that of the unit
    let journal = run_as_operator(&operator, "fleetctl journal --output=cat -lines=2 talk")?;
    ensure!(
        journal.code == Some(0)
            && journal.out.contains("hello from the unit\n")
            && journal.out.lines().count() == 2,
        "{}{}",
        journal.out,
        journal.err
    );
    let journal = run_as_operator(&operator, "fleetctl journal --output=cat all")?;
    ensure!(
        journal.out.matches("hello from everywhere").count() == 2,
        "{}",
        journal.out
    );
    run_as_operator(&operator, "fleetctl journal idle")?
        .expect_error(1, "Unit idle.service does not appear to be running.")?;
    run_as_operator(&operator, "fleetctl journal")?
        .expect_error(1, "One unit file must be provided.")?;
    // a followed journal ends with fleetctl
    let follow = "fleetctl journal -f --output cat talk >followed & pid=$!; \
                  until grep -q hello followed; do sleep 0.05; done; kill $pid; wait $pid; echo ended";
    run_as_operator(&operator, follow)?.expect(0, "ended\n")?;
    Ok(())
}

#[test]
fn restart_restarts_units_on_all_their_machines() -> Result<()> {
    let cluster = ssh_cluster("restart", 2)?;
    cluster.start("talk.service", TALK)?;
    cluster.start("all.service", GLOBAL)?;
    cluster.write_unit("idle.service", SLEEP)?;
    cluster.fleetctl("submit idle.service")?;
    let active_on = cluster.wait_active("talk.service")?;
    let everywhere = |units: &[integration::Row]| {
        (units.len() == 2 && units.iter().all(|row| row.active == "active")).then_some(())
    };
    cluster.wait_where("all.service", "is everywhere", everywhere)?;
    let pids = || -> Result<Vec<String>> {
        let mut pids = vec![cluster.machine(&active_on)?.main_pid("talk.service")?];
        for machine in cluster.lab.machines() {
            pids.push(machine.main_pid("all.service")?);
        }
        Ok(pids)
    };

    let before = pids()?;
    let printed = cluster.fleetctl("restart talk all idle")?;
    ensure!(
        printed.contains("Unit talk.service launched on "),
        "{printed}"
    );
    cluster.wait_where("all.service", "is everywhere again", everywhere)?;
    let changed = wait_for("new processes", Duration::from_secs(60), || {
        let after = pids().map_err(|error| format!("{error:#}"))?;
        let new = before
            .iter()
            .zip(&after)
            .all(|(before, after)| before != after && after != "0");
        if new {
            Ok(())
        } else {
            Err(format!("{before:?} {after:?}"))
        }
    });
    changed?;
    let output = cluster.try_fleetctl("restart idle nosuch")?;
    ensure!(!output.status.success(), "there is no such unit");
    Ok(())
}

/// Makes fleetd also serve its API on port 49153.
pub(crate) fn listen_on_tcp(cluster: &Cluster, name: &str) -> Result<()> {
    let machine = cluster.machine(name)?;
    let listen = "[Socket]\nListenStream=49153\n";
    machine.write_file("/etc/systemd/system/fleet.socket.d/tcp.conf", listen)?;
    machine.read(["systemctl", "daemon-reload"])?;
    machine.read(["systemctl", "stop", "fleet.service"])?;
    machine.read(["systemctl", "restart", "fleet.socket"])?;
    machine.read(["systemctl", "start", "fleet.service"])?;
    cluster.wait_for_members(cluster.lab.machines().len())
}

mod long {
    crate::support::tests! {
        status_and_journal_ask_the_machines_through_the_api,
    }
}
