//! `fleetd containers ...`: what systemd runs for a service that calls Docker or podman.
//!
//! systemd ends only the engine's command line, and not the container. These commands are part of the
//! service's own start and stop, so they keep its order and its time limit, and need no daemon.
//!
//! They print nothing, because the service's output may be a file with its results.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use model::container::{Container, Engine, OWNERS_DIRECTORY};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use os::command;
use os::program::{Command, Run};
use systemd::{ContainerUnits, running_containers};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The command of fleetd that calls [`run`].
pub const COMMAND: &str = "containers";

/// `clean UNIT [podman]` frees the names of the unit's ended containers with `--rm`.
pub(crate) const CLEAN: &str = "clean";
/// `attach UNIT ENGINE:NAME` gives a unit the existing container that it is about to start.
pub(crate) const ATTACH: &str = "attach";
/// `stop UNIT [sets-timeout]` ends the containers of a unit. They get its stop timeout if its file or a
/// drop-in sets one. Otherwise each has its own, which is ten seconds by default.
pub(crate) const STOP: &str = "stop";
/// The same, unless the unit has ended by itself, and has succeeded.
pub(crate) const STOP_UNLESS_FINISHED: &str = "stop-unless-finished";

pub(crate) const SETS_TIMEOUT: &str = "sets-timeout";
pub(crate) const USES_PODMAN: &str = "podman";

/// The stop timeout that stands for `infinity`: the engines take no such word.
const ENDLESS: Duration = Duration::from_secs(20 * 24 * 3600);
/// The part of the stop timeout that is left for SIGKILL and for the engine's records, at most. podman
/// waits five seconds for a monitor that systemd has killed.
const RESERVE: Duration = Duration::from_secs(8);
const CLEAN_TIMEOUT: Duration = Duration::from_secs(20);
/// `podman ps` waits for every container that is busy, as during `podman export`.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Carries out a command. A failure does not fail the unit.
#[boxed::future]
pub async fn run(arguments: &[String]) {
    let invalid = || io::Error::other(format!("invalid arguments: {arguments:?}"));
    let result = match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [CLEAN, unit, ref rest @ ..] => clean(unit, rest == [USES_PODMAN]).await,
        [ATTACH, unit, name] => Container::parse(name)
            .ok_or_else(invalid)
            .and_then(|it| attach(unit, &it)),
        [STOP_UNLESS_FINISHED, unit, ..] if has_finished(unit).await => Ok(()),
        [STOP | STOP_UNLESS_FINISHED, unit, ref rest @ ..] => {
            stop(unit, rest == [SETS_TIMEOUT]).await
        }
        _ => Err(invalid()),
    };
    if let Err(error) = result {
        log(&format!("cannot handle the unit's containers: {error}"));
    }
}

/// Writes to the unit's journal.
fn log(message: &str) {
    let entry = format!(
        "SYSLOG_IDENTIFIER=fleetd\nMESSAGE={}\n",
        message.replace('\n', " ")
    );
    _ = UnixDatagram::unbound()
        .and_then(|it| it.send_to(entry.as_bytes(), "/run/systemd/journal/socket"));
}

/// The directory with the containers that a unit owns without a mark.
fn unmarked(unit: &str) -> PathBuf {
    Path::new("/run/fleet").join(OWNERS_DIRECTORY).join(unit)
}

fn attach(unit: &str, named: &Container) -> io::Result<()> {
    let owners = unmarked(unit);
    let was_running = running_containers(unit);
    let Some(container) = ContainerUnits::of(|_| false).resolve(named) else {
        return Ok(());
    };
    std::fs::create_dir_all(&owners)?;
    let file = owners.join(container.name());
    std::fs::write(&file, "")?;
    // another program has started it
    if running_containers(unit).len() > was_running.len() {
        os::file::remove(file)?;
    }
    Ok(())
}

/// Whether the unit has succeeded without being told to stop. It has then left its containers on purpose.
async fn has_finished(unit: &str) -> bool {
    let result = std::env::var("SERVICE_RESULT").unwrap_or_default();
    if !["success", "exec-condition"].contains(&&*result) {
        return false;
    }
    let mut list = program("systemctl");
    list.args(["list-jobs", "--no-legend", "--full"]);
    list.run(SYSTEMCTL_TIMEOUT).await.is_ok_and(|jobs| {
        // a line has the number of the job, its unit, its type and its state
        let mut jobs = jobs
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()));
        !jobs.any(|words| matches!(words[..], [_, name, "stop" | "restart", _] if name == unit))
    })
}

/// Reads a time limit of systemd, or of a unit; none if systemd does not answer.
async fn time_limit(arguments: &[&str]) -> Option<Duration> {
    let mut show = program("systemctl");
    show.args(["show", "--value"]);
    let text = show.args(arguments).run(SYSTEMCTL_TIMEOUT).await.ok()?;
    let seconds = model::parse_time_span(text.trim()).map(Duration::from_secs);
    Some(seconds.unwrap_or(ENDLESS).min(ENDLESS))
}

async fn stop(unit: &str, sets_timeout: bool) -> io::Result<()> {
    if !running_containers(unit).is_empty() {
        end_containers(unit, sets_timeout).await;
    }
    // another program may start them next
    os::file::entries(unmarked(unit)).try_for_each(|file| os::file::remove(file.path()))
}

async fn end_containers(unit: &str, sets_timeout: bool) {
    let began = Instant::now();
    let default = time_limit(&["--property=DefaultTimeoutStopUSec"]).await;
    let limit = time_limit(&["--property=TimeoutStopUSec", "--", unit]).await;
    let is_set = sets_timeout || limit != default;
    let limit = limit.unwrap_or(model::fence::DEFAULT_STOP_TIMEOUT);
    let reserve = RESERVE.min(limit / 3);
    let patience = limit - reserve;
    let seconds = is_set.then(|| format!("-t={}", patience.as_secs()));
    let arguments = Vec::from_iter(["stop"].into_iter().chain(seconds.as_deref()));
    let ask_engine = async |(container, processes): (Container, Vec<Pid>)| {
        log(&format!("stopping the container {:.12}", container.name()));
        if let Err(error) = call(&container, &arguments).await {
            log(&format!("sending SIGTERM to its processes: {error}"));
            send(Signal::SIGTERM, processes);
        }
    };
    let asked = join_all(running_containers(unit).into_iter().map(ask_engine));
    let ended = async {
        loop {
            let running = running_containers(unit);
            if running.is_empty() {
                return;
            }
            if began.elapsed() >= patience {
                send(Signal::SIGKILL, running.into_values().flatten());
            }
            sleep(POLL_PAUSE).await;
        }
    };
    // end before systemd's limit, which would fail the unit
    _ = tokio::join!(timeout_at(began + limit - reserve / 4, asked), ended);
}

/// Ignores a failure: a process may just have ended.
fn send(signal: Signal, processes: impl IntoIterator<Item = Pid>) {
    processes.into_iter().for_each(|pid| _ = kill(pid, signal));
}

/// Docker removes a container a moment after its end. podman leaves that to a process that systemd may have
/// killed with the unit, and then fails at its first attempt.
async fn clean(unit: &str, uses_podman: bool) -> io::Result<()> {
    let units = ContainerUnits::of(|name| name == unit).with_earlier_runs();
    let (removal, mut spared) = (
        ["rm", "--force", "--volumes"],
        BTreeSet::from_iter(units.running().into_keys()),
    );
    let removal = async {
        while let Some(container) = (&units.temporary() - &spared).pop_first() {
            // a container that runs need not have a control group of its own
            let status = call(&container, &["inspect", "--format={{.State.Status}}"]).await;
            if !status.is_ok_and(|it| !["running", "paused"].contains(&it.trim())) {
                spared.insert(container);
            } else if call(&container, &removal).await.is_err() {
                sleep(POLL_PAUSE).await;
            }
        }
    };
    let removed = timeout(CLEAN_TIMEOUT, removal).await;
    if uses_podman {
        finish_removals().await;
    }
    Ok(removed?)
}

/// Finishes the removals that podman has begun. If that process was killed halfway, the container
/// keeps its name but has lost its files, and with them the mark of its owner. It can never run
/// again. Its volumes stay, because it may be another program's.
async fn finish_removals() {
    let mut list = program("podman");
    list.args([
        "ps",
        "--all",
        "--quiet",
        "--no-trunc",
        "--filter=status=removing",
    ]);
    let ids = list.run(LIST_TIMEOUT).await.unwrap_or_default();
    for container in ids
        .lines()
        .filter_map(|id| Container::new(Engine::Podman, id))
    {
        // ignore a failure: the removal may still have been going on
        _ = timeout(CLEAN_TIMEOUT, call(&container, &["rm", "--force"])).await;
    }
}

/// The unit may have a `PATH` without the machine's programs.
fn program(name: &str) -> Command {
    let (mut command, own) = (command!(name), std::env::var("PATH").unwrap_or_default());
    command.env(
        "PATH",
        format!("/usr/local/bin:/usr/bin:/bin:/snap/bin:{own}"),
    );
    command
}

/// Runs a command of the engine for a container.
async fn call(container: &Container, arguments: &[&str]) -> io::Result<String> {
    if !is_up(container.engine) {
        return Err(io::Error::other("dockerd is down"));
    }
    let mut command = program(container.engine.program());
    command.args(arguments).arg(container.name());
    command.run(os::program::NO_LIMIT).await
}

/// A command would start a dockerd that is down, through its socket. With `live-restore`, its containers
/// still run.
fn is_up(engine: Engine) -> bool {
    let units = ContainerUnits::of(|_| false);
    let services = ["docker.service", "snap.docker.dockerd.service"];
    engine == Engine::Podman || services.iter().any(|it| units.invocation(it).is_some())
}
