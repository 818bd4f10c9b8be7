//! Running jobs that are to be replaced, moved or stopped.

use std::time::Duration;

use model::{Activity, DesiredState};
use systemd::Systemd as _;
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use crate::test_machine::{SLEEP, TestMachine, file, unit};

const JOB: &str = "[Service]\nType=oneshot\nExecStart=/bin/sleep 100\n";
const NEW_JOB: &str = "[Service]\nType=oneshot\nExecStart=/bin/sleep 101\n";

fn limited(job: &str) -> String {
    format!("{job}[X-Fleet]\nWaitForJobSec=20\n")
}

/// Returns a machine with `job.service`, which a timer has just started.
async fn with_timer_job(text: &str) -> TestMachine {
    let mut machine = TestMachine::start().await;
    machine.load(&[("job.service", text)]).await;
    machine
        .wait_for_active_state("job.service", "inactive")
        .await;
    machine.systemd.start(&unit("job.service")).await.unwrap();
    machine
        .wait_for_active_state("job.service", "activating")
        .await;
    machine
}

/// Returns a machine with `job.service`, which the cluster has started.
async fn with_launched_job(text: &str) -> TestMachine {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("job.service", text)]).await;
    machine
        .wait_for_active_state("job.service", "activating")
        .await;
    machine
}

async fn wait_for_file(machine: &mut TestMachine, text: &str) {
    let hash = file(text).hash();
    machine
        .wait_for("job.service", |state| state.hash == hash)
        .await;
}

#[tokio::test(start_paused = true)]
async fn job_ends_before_it_gets_a_new_file() {
    let mut machine = with_timer_job(JOB).await;
    let started = Instant::now();
    machine.load(&[("job.service", NEW_JOB)]).await;
    wait_for_file(&mut machine, NEW_JOB).await;
    let waited = started.elapsed().as_secs();
    assert!((99..=101).contains(&waited), "{waited} s");
    assert_eq!(machine.count_calls("stop job.service"), 0);
}

#[tokio::test(start_paused = true)]
async fn new_version_of_a_launched_job_runs_after_the_present_one() {
    let mut machine = with_launched_job(JOB).await;
    machine.launch(&[("job.service", NEW_JOB)]).await;
    wait_for_file(&mut machine, NEW_JOB).await;
    let state = machine
        .wait_for("job.service", |state| {
            state.activity() == Activity::Finished
        })
        .await;
    assert_eq!(state.hash, file(NEW_JOB).hash());
    assert_eq!(machine.count_calls("stop job.service"), 0);
    assert_eq!(machine.count_calls("start job.service"), 2);
}

#[tokio::test(start_paused = true)]
async fn job_is_stopped_when_its_time_is_over() {
    let mut machine = with_timer_job(&limited(JOB)).await;
    let replaced = Instant::now();
    machine.load(&[("job.service", NEW_JOB)]).await;
    wait_for_file(&mut machine, NEW_JOB).await;
    let waited = replaced.elapsed().as_secs();
    assert!((20..=22).contains(&waited), "{waited} s");
}

#[tokio::test(start_paused = true)]
async fn job_ends_before_it_moves() {
    let mut machine = with_launched_job(JOB).await;
    machine
        .set_desired_state("job.service", JOB, DesiredState::Launched)
        .await;
    let moved = Instant::now();
    let _other = machine.move_to_other_machine("job.service").await;
    machine.wait_until_withdrawn("job.service").await;
    let waited = moved.elapsed().as_secs();
    assert!((99..=101).contains(&waited), "{waited} s");
}

#[tokio::test(start_paused = true)]
async fn job_that_an_operator_stops_is_stopped_at_once() {
    let mut machine = with_launched_job(JOB).await;
    let stopped = Instant::now();
    machine.load(&[("job.service", JOB)]).await;
    // for systemd, a job that a signal has ended has failed
    machine.wait_for_active_state("job.service", "failed").await;
    assert!(stopped.elapsed() < Duration::from_secs(1));

    // also while its end is awaited
    machine.launch(&[("job.service", JOB)]).await;
    machine
        .wait_for_active_state("job.service", "activating")
        .await;
    machine.launch(&[("job.service", NEW_JOB)]).await;
    sleep(Duration::from_secs(10)).await;
    machine.load(&[("job.service", NEW_JOB)]).await;
    let stopped = Instant::now();
    wait_for_file(&mut machine, NEW_JOB).await;
    assert!(stopped.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn job_that_an_operator_destroys_is_stopped_at_once() {
    let mut machine = with_timer_job(JOB).await;
    let destroyed = Instant::now();
    machine.destroy("job.service", JOB).await;
    machine.wait_until_withdrawn("job.service").await;
    assert!(destroyed.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn job_may_end_while_its_machine_leaves() {
    let mut machine = with_launched_job("[Service]\nType=oneshot\nExecStart=/bin/sleep 20\n").await;
    machine.kill_agent().await;
    let leaving = Instant::now();
    let left = machine
        .agent
        .leave(
            None,
            agent::LeaveLimits::within(Duration::from_secs(75)),
            |_| (),
        )
        .await
        .unwrap();
    assert!(left.is_empty(), "{left:?}");
    let waited = leaving.elapsed().as_secs();
    assert!((18..=21).contains(&waited), "{waited} s");
}

#[tokio::test(start_paused = true)]
async fn job_may_end_before_its_machine_shuts_down() {
    let job = "[Service]\nType=oneshot\nExecStart=/bin/sleep 1000\n";
    for (text, expected) in [(job, 998..=1001), (JOB, 98..=101)] {
        let mut machine = with_launched_job(text).await;
        machine.kill_agent().await;
        let leaving = Instant::now();
        let limits = agent::LeaveLimits::before_shutdown();
        let left = machine.agent.leave(None, limits, |_| ()).await.unwrap();
        assert!(left.is_empty(), "{left:?}");
        let waited = leaving.elapsed().as_secs();
        assert!(expected.contains(&waited), "{waited} s");
    }
}

#[tokio::test(start_paused = true)]
async fn unit_that_a_job_requires_stops_after_the_job_when_the_machine_shuts_down() {
    let mut machine = TestMachine::start().await;
    let job = format!("[Unit]\nRequires=db.service\n{JOB}");
    machine
        .launch(&[("db.service", SLEEP), ("job.service", &job)])
        .await;
    machine
        .wait_for_active_state("job.service", "activating")
        .await;
    machine.wait_until_running("db.service").await;
    machine.kill_agent().await;
    let leaving = Instant::now();
    let mut stopped = Vec::new();
    let limits = agent::LeaveLimits::before_shutdown();
    let on_stopped = |name: &UnitName| stopped.push(name.to_string());
    machine.agent.leave(None, limits, on_stopped).await.unwrap();
    assert_eq!(stopped, ["job.service", "db.service"]);
    assert!(leaving.elapsed() > Duration::from_secs(90));
}

/// Returns a machine with a timer and its running service, which has no `Type=oneshot`.
async fn with_simple_timer_job() -> TestMachine {
    let mut machine = TestMachine::start().await;
    machine.load(&[("job.service", &limited(SLEEP))]).await;
    machine
        .launch(&[("job.timer", "[Timer]\nOnCalendar=daily\n")])
        .await;
    machine.wait_for_active_state("job.timer", "active").await;
    machine.systemd.start(&unit("job.service")).await.unwrap();
    machine.wait_for_active_state("job.service", "active").await;
    machine
}

#[tokio::test(start_paused = true)]
async fn simple_service_of_a_timer_is_waited_for_after_the_timer_has_left() {
    let mut machine = with_simple_timer_job().await;
    let started = Instant::now();
    machine.load(&[("job.service", NEW_JOB)]).await;
    sleep(Duration::from_secs(1)).await;
    machine.remove(&["job.timer"]).await;
    wait_for_file(&mut machine, NEW_JOB).await;
    let waited = started.elapsed().as_secs();
    assert!((20..=22).contains(&waited), "{waited} s");
}
