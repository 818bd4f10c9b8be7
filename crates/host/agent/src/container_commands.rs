//! `fleetd containers ...`: what systemd runs for a service that calls Docker or podman.
//!
//! systemd ends only the engine's command line, and not the container. These commands are part of the
//! service's own start and stop, so they keep its order and its time limit, and need no daemon.

use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use model::container::{Container, Engine, OWNERS_DIRECTORY};
use model::fence::DEFAULT_STOP_TIMEOUT;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use os::command;
use os::program::Run;
use systemd::{ContainerUnits, running_containers};
use tokio::time::{Instant, sleep, timeout};

/// The command of fleetd that calls [`run`].
pub const COMMAND: &str = "containers";

/// `clean UNIT` frees the names of the unit's ended containers with `--rm`.
pub(crate) const CLEAN: &str = "clean";
/// `attach UNIT ENGINE:NAME` gives a unit the existing container that it is about to start.
pub(crate) const ATTACH: &str = "attach";
/// `stop UNIT SECONDS` ends the containers of a unit. `SECONDS` is its stop timeout; without one, the
/// timeout of each container counts.
pub(crate) const STOP: &str = "stop";
/// The same, unless the unit has ended by itself, and has succeeded.
pub(crate) const STOP_UNLESS_FINISHED: &str = "stop-unless-finished";

/// The part of the stop timeout that is left for SIGKILL and for the engine's records, at most. podman
/// waits five seconds for a monitor that systemd has killed.
const RESERVE: Duration = Duration::from_secs(8);
const CLEAN_TIMEOUT: Duration = Duration::from_secs(20);
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Carries out a command.
///
/// # Errors
/// The arguments are malformed, or a container does not end.
#[boxed::future]
pub async fn run(arguments: &[String]) -> io::Result<()> {
    let invalid = || io::Error::other(format!("invalid arguments: {arguments:?}"));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [CLEAN, unit] => clean(unit).await,
        [ATTACH, unit, name] => attach(unit, &Container::parse(name).ok_or_else(invalid)?),
        [STOP_UNLESS_FINISHED, unit, ..] if has_finished(unit).await => Ok(()),
        [STOP | STOP_UNLESS_FINISHED, unit] => stop(unit, None).await,
        [STOP | STOP_UNLESS_FINISHED, unit, seconds] => {
            let seconds = seconds.parse().map_err(|_| invalid())?;
            stop(unit, Some(Duration::from_secs(seconds))).await
        }
        _ => Err(invalid()),
    }
}

fn attach(unit: &str, named: &Container) -> io::Result<()> {
    let owners = Path::new("/run/fleet").join(OWNERS_DIRECTORY).join(unit);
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
    if std::env::var("SERVICE_RESULT").as_deref() != Ok("success") {
        return false;
    }
    let mut list = command!("systemctl", "list-jobs", "--no-legend", "--full");
    list.run(SYSTEMCTL_TIMEOUT).await.is_ok_and(|jobs| {
        // a line has the number of the job, its unit, its type and its state
        let mut jobs = jobs
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()));
        !jobs.any(|words| matches!(words[..], [_, name, "stop" | "restart", _] if name == unit))
    })
}

async fn stop(unit: &str, stop_timeout: Option<Duration>) -> io::Result<()> {
    let (began, limit) = (Instant::now(), stop_timeout.unwrap_or(DEFAULT_STOP_TIMEOUT));
    let reserve = RESERVE.min(limit / 3);
    let patience = limit - reserve;
    let seconds = stop_timeout.map(|_| format!("-t={}", patience.as_secs()));
    let arguments = Vec::from_iter(["stop"].into_iter().chain(seconds.as_deref()));
    let ask_engine = async |(container, processes): (Container, Vec<Pid>)| {
        println!("stopping the container {:.12}", container.name());
        if let Err(error) = call(&container, &arguments).await {
            println!("sending SIGTERM to its processes: {error}");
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
    _ = tokio::join!(timeout(limit - reserve / 4, asked), ended);
    Ok(())
}

/// Ignores a failure: a process may just have ended.
fn send(signal: Signal, processes: impl IntoIterator<Item = Pid>) {
    processes.into_iter().for_each(|pid| _ = kill(pid, signal));
}

/// Docker removes a container a moment after its end. podman leaves that to a process that systemd may have
/// killed with the unit, and then fails at its first attempt.
async fn clean(unit: &str) -> io::Result<()> {
    let units = ContainerUnits::of(|name| name == unit).with_earlier_runs();
    let removal = async {
        loop {
            let mut ended = units.temporary();
            let running = units.running();
            ended.retain(|it| !running.contains_key(it) && is_up(it.engine));
            let Some(container) = ended.first() else {
                return;
            };
            if call(container, &["rm", "--force", "--volumes"])
                .await
                .is_err()
            {
                sleep(POLL_PAUSE).await;
            }
        }
    };
    Ok(timeout(CLEAN_TIMEOUT, removal).await?)
}

/// Runs a command of the engine for a container.
async fn call(container: &Container, arguments: &[&str]) -> io::Result<()> {
    if !is_up(container.engine) {
        return Err(io::Error::other("dockerd is down"));
    }
    let mut command = command!(container.engine.program());
    command.args(arguments).arg(container.name());
    command.run(os::program::NO_LIMIT).await.map(drop)
}

/// A command would start a dockerd that is down, through its socket. With `live-restore`, its containers
/// still run.
fn is_up(engine: Engine) -> bool {
    let units = ContainerUnits::of(|_| false);
    let services = ["docker.service", "snap.docker.dockerd.service"];
    engine == Engine::Podman || services.iter().any(|it| units.invocation(it).is_some())
}
