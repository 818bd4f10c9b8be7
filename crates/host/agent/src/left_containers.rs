//! Stops the containers that a service has left behind: systemd ends only the engine's command line.

use std::io;
use std::time::Duration;

use agent_plan::{Failure, Version};
use os::program::Task;
use systemd::{Bus, processes_of, running_containers};
use tokio::time::{Instant, sleep};

/// How long the engine may take, beyond the time that the container gets.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(90);
/// What both engines allow between SIGTERM and SIGKILL.
const DEFAULT_PATIENCE: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn stop_containers(version: &Version) -> Result<(), Failure> {
    let (unit, file) = (&version.spec.names.record, &version.file);
    if quadlet::containers_of(unit, file).is_empty() {
        return Ok(());
    }
    // without `TimeoutStopSec=`, the container's own limit counts
    let is_set = file.values("Service", "TimeoutStopSec").next().is_some();
    let patience = model::fence::stop_timeout(file).filter(|_| is_set);
    let seconds = patience.map(|time| time.as_secs().to_string());
    let patience = patience.unwrap_or(DEFAULT_PATIENCE);
    for container in running_containers(unit.as_str()) {
        tracing::info!(%unit, %container, "stopping the container that the unit has left");
        let mut line = vec![container.engine.program(), "stop"];
        line.extend(seconds.iter().flat_map(|seconds| ["-t", seconds]));
        line.push(container.name());
        if let Err(error) = run(&line, ENGINE_TIMEOUT + patience).await
            && !end_without_engine(unit.as_str(), patience).await
        {
            let name = container.name();
            return Err(Failure::transient(format!(
                "its container {name} still runs: {error}"
            )));
        }
    }
    Ok(())
}

/// With `live-restore`, containers run while dockerd is down. Returns whether they have ended.
async fn end_without_engine(unit: &str, patience: Duration) -> bool {
    for signal in ["-TERM", "-KILL"] {
        let processes = processes_of(Bus::System, |name| name == unit)
            .into_values()
            .flatten();
        let pids = Vec::from_iter(processes.map(|pid| pid.to_string()));
        if !pids.is_empty() {
            let line = ["kill", signal]
                .into_iter()
                .chain(pids.iter().map(String::as_str));
            // ignore a failure: a process may just have ended
            _ = run(&Vec::from_iter(line), ENGINE_TIMEOUT).await;
        }
        let deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            if running_containers(unit).is_empty() {
                return true;
            }
            sleep(POLL_PAUSE).await;
        }
    }
    false
}

async fn run(line: &[&str], limit: Duration) -> io::Result<String> {
    let task = Task::new("Stop a container", line).properties(["DefaultDependencies=no"]);
    task.start()?.wait(limit).await?.checked()
}
