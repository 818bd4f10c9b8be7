//! Tests that need a real systemd and restart it and the bus.
//!
//! Run them as root on a disposable machine: `cargo test -p systemd --test pid1 -- --ignored
//! --test-threads 1`
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use systemd::{Bus, DbusSystemd, Job, JobResult, Systemd};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use unitfile::UnitName;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The environment variable with the file to which the test service writes its job.
const JOB_FILE: &str = "FLOTILLA_JOB_FILE";

#[tokio::test]
#[ignore = "needs root, and systemd as PID 1"]
async fn own_job_tells_a_restart_from_a_stop() {
    let directory = tempfile::tempdir().unwrap();
    let job_file = directory.path().join("job");
    let program = std::env::current_exe().unwrap();
    let text = format!(
        "[Service]\nType=exec\nEnvironment={JOB_FILE}={}\n\
         ExecStart={} --ignored --exact service_that_reports_its_own_job\n",
        job_file.display(),
        program.display()
    );
    let unit = Unit::new("own-job", &text);
    systemctl(&["start", unit.name.as_str()]).await;
    wait_for_file(&job_file.with_extension("ready")).await;
    systemctl(&["restart", unit.name.as_str()]).await;
    assert_eq!(std::fs::read_to_string(&job_file).unwrap(), "Some(Restart)");
    wait_for_file(&job_file.with_extension("ready")).await;
    systemctl(&["stop", unit.name.as_str()]).await;
    assert_eq!(std::fs::read_to_string(&job_file).unwrap(), "Some(Stop)");
}

/// Not a test, but the program that the test above runs as a service.
#[tokio::test]
#[ignore = "is run by another test"]
async fn service_that_reports_its_own_job() {
    let Some(job_file) = std::env::var_os(JOB_FILE).map(PathBuf::from) else {
        return;
    };
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    assert_eq!(systemd.own_job().await.unwrap(), None);
    let mut terminated = signal(SignalKind::terminate()).unwrap();
    std::fs::write(job_file.with_extension("ready"), "").unwrap();
    terminated.recv().await;
    let _ = std::fs::remove_file(job_file.with_extension("ready"));
    std::fs::write(&job_file, format!("{:?}", systemd.own_job().await.unwrap())).unwrap();
}

#[tokio::test]
#[ignore = "needs root, and systemd as PID 1"]
async fn connection_survives_a_daemon_reexec() {
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    let slow = Unit::new(
        "reexec",
        "[Service]\nType=oneshot\nExecStart=/bin/sleep 2\n",
    );
    let job = systemd.start(&slow.name).await.unwrap();
    systemctl(&["daemon-reexec"]).await;
    // the signal of its end may be lost
    assert!(matches!(end(job).await, JobResult::Done | JobResult::Lost));
    check_start_and_stop(&systemd, "after-reexec").await;
}

#[tokio::test]
#[ignore = "needs root, and systemd as PID 1"]
async fn connection_is_restored_after_a_restart_of_the_bus() {
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    let slow = Unit::new(
        "bus",
        "[Service]\nType=oneshot\nExecStart=/bin/sleep 1000\n",
    );
    let job = systemd.start(&slow.name).await.unwrap();
    systemctl(&["kill", "--signal=KILL", "dbus.service"]).await;
    assert_eq!(end(job).await, JobResult::Lost);
    let everything = async { while !systemd.changes().next().await.all {} };
    tokio::time::timeout(TIMEOUT, everything)
        .await
        .expect("all units should be reported as changed");
    check_start_and_stop(&systemd, "after-bus").await;
    assert_eq!(
        end(retried(&systemd, &slow.name, false).await).await,
        JobResult::Done
    );
}

#[tokio::test]
#[ignore = "needs root, and systemd as PID 1"]
async fn calls_wait_for_a_running_reload() {
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    let unit = Unit::new("outlast", "[Service]\nExecStart=/bin/sleep 1000\n");
    let (reloaded, job) = tokio::join!(systemd.reload(), systemd.start(&unit.name));
    reloaded.unwrap();
    assert_eq!(end(job.unwrap()).await, JobResult::Done);
    assert_eq!(
        end(systemd.stop(&unit.name).await.unwrap()).await,
        JobResult::Done
    );
}

#[tokio::test]
#[ignore = "needs root, and systemd as PID 1"]
async fn many_concurrent_calls_do_not_exceed_the_limit_of_the_bus() {
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    let text = "[Service]\nType=oneshot\nExecStart=/bin/true\n";
    let units: Vec<Unit> = (0..200)
        .map(|number| Unit::new(&format!("many{number}"), text))
        .collect();
    let names: Vec<UnitName> = units.iter().map(|unit| unit.name.clone()).collect();
    let ask = join_all(
        names
            .iter()
            .map(|name| systemd.status(std::slice::from_ref(name))),
    );
    let start = join_all(names.iter().map(|name| systemd.start(name)));
    let (asked, started, stale) = tokio::join!(ask, start, systemd.need_reload(&names));
    stale.unwrap();
    asked
        .into_iter()
        .for_each(|states| assert_eq!(states.unwrap().len(), 1));
    for job in started {
        assert_eq!(end(job.unwrap()).await, JobResult::Done);
    }
}

#[tokio::test]
#[ignore = "needs root, and systemd as PID 1"]
async fn a_signal_of_another_sender_ends_no_job() {
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    let slow = Unit::new(
        "sender",
        "[Service]\nType=oneshot\nExecStart=/bin/sleep 1000\n",
    );
    let job = systemd.start(&slow.name).await.unwrap();
    let script = r#"job=$(systemctl show -P Job "$0")
        busctl list --unique --no-legend | awk "\$2 == $PPID { print \$1 }" | grep . >/run/receivers
        for receiver in $(cat /run/receivers); do
            busctl emit --destination=$receiver / org.freedesktop.systemd1.Manager JobRemoved \
                uoss $job /org/freedesktop/systemd1/job/$job "$0" done
        done"#;
    let sent = Command::new("sh")
        .args(["-ec", script, slow.name.as_str()])
        .status()
        .await;
    assert!(sent.unwrap().success());
    systemctl(&["stop", slow.name.as_str()]).await;
    assert_eq!(end(job).await, JobResult::Canceled);
}

#[tokio::test]
#[ignore = "needs root, and systemd as PID 1"]
async fn a_name_with_a_backslash_is_found_in_memory() {
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    let unit = Unit::new(r"a\x2db@1", "[Service]\nExecStart=/bin/sleep 1000\n");
    let names = std::slice::from_ref(&unit.name);
    assert!(systemd.in_memory(names).await.unwrap().is_empty());
    end(systemd.start_unknown(&unit.name).await.unwrap()).await;
    assert!(systemd.in_memory(names).await.unwrap().keys().eq(names));
    let template = unit.name.template().unwrap();
    assert!(systemd.instances(&template).await.unwrap().keys().eq(names));
}

/// Checks that a unit can be started and stopped.
async fn check_start_and_stop(systemd: &DbusSystemd, name: &str) {
    let unit = Unit::new(name, "[Service]\nExecStart=/bin/sleep 1000\n");
    assert_eq!(
        end(retried(systemd, &unit.name, true).await).await,
        JobResult::Done
    );
    assert_eq!(
        end(systemd.stop(&unit.name).await.unwrap()).await,
        JobResult::Done
    );
}

/// Repeats a start or stop while systemd is unreachable, as the agent does.
async fn retried(systemd: &DbusSystemd, name: &UnitName, start: bool) -> Job {
    let asking = async {
        loop {
            let asked = if start {
                systemd.start(name).await
            } else {
                systemd.stop(name).await
            };
            match asked {
                Ok(job) => return job,
                Err(error) => assert!(error.is_transient(), "{error:?}"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, asking)
        .await
        .expect("systemd should come back")
}

async fn end(job: Job) -> JobResult {
    tokio::time::timeout(TIMEOUT, job.result())
        .await
        .expect("the job should end")
}

async fn systemctl(arguments: &[&str]) {
    let status = Command::new("systemctl")
        .args(arguments)
        .status()
        .await
        .unwrap();
    assert!(status.success(), "systemctl {arguments:?}");
}

async fn wait_for_file(path: &Path) {
    let waiting = async {
        while !path.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting)
        .await
        .expect("the service should come up");
}

/// A unit that exists for the duration of a test.
struct Unit {
    name: UnitName,
    path: PathBuf,
}

impl Unit {
    fn new(name: &str, text: &str) -> Unit {
        let name = UnitName::parse(&format!("flotilla-pid1-{name}.service")).unwrap();
        let path = Path::new("/run/systemd/system").join(name.as_str());
        std::fs::write(&path, text).unwrap();
        Unit { name, path }
    }
}

impl Drop for Unit {
    fn drop(&mut self) {
        let stop = std::process::Command::new("systemctl")
            .args(["stop", self.name.as_str()])
            .status();
        let removed = std::fs::remove_file(&self.path);
        assert!(std::thread::panicking() || (stop.is_ok() && removed.is_ok()));
    }
}
