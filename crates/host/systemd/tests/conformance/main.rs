//! The behavior that every implementation of `Systemd` must have.
//!
//! By default the tests run with the fake systemd. With `FLOTILLA_SYSTEMD=dbus`, they run as root
//! with the machine's own systemd; the integration tests do that.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod sequences;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fake_systemd::FakeSystemd;
use model::Ending;
use systemd::{Bus, DbusSystemd, JobResult, Status, Systemd};
use unitfile::UnitName;

const TIMEOUT: Duration = Duration::from_secs(30);
const SLEEP: &str = "[Service]\nExecStart=/bin/sleep 1000\n";

/// Declares tests that run with the implementation that the environment selects.
macro_rules! conformance_tests {
    ($($test:ident)*) => {
        $(#[tokio::test]
        async fn $test() {
            let test = async {
                if std::env::var("FLOTILLA_SYSTEMD").as_deref() == Ok("dbus") {
                    let fixture = Fixture::with_dbus(stringify!($test)).await;
                    conformance_tests::$test(&fixture).await;
                    fixture.clear().await;
                } else {
                    let directory = tempfile::tempdir().unwrap();
                    let fixture = Fixture::with_fake(directory.path(), stringify!($test));
                    conformance_tests::$test(&fixture).await;
                }
            };
            tokio::time::timeout(TIMEOUT, test).await.expect("the test should end in time");
        })*
    };
}

conformance_tests! {
    service_starts_and_stops
    start_of_the_active_state_is_reported
    failing_service_becomes_failed
    start_fails_if_the_service_fails_at_once
    start_job_of_a_oneshot_ends_with_the_service
    start_job_of_a_failing_oneshot_fails
    queued_start_is_reported_and_can_be_cancelled
    start_of_an_invalid_file_is_refused
    unit_without_a_file_is_not_found
    stop_of_an_unknown_unit_succeeds
    stop_cancels_a_running_start_job
    new_file_needs_no_reload
    changed_file_of_a_running_unit_needs_a_reload
    changed_file_of_a_stopped_unit_needs_no_reload
    service_stays_in_memory_while_its_socket_is_active
    install_links_are_created_once_and_removed
    stop_job_ends_when_the_unit_is_down
    second_stop_is_merged_with_the_first
    failed_state_can_be_reset
    failed_unit_starts_after_its_file_has_reappeared
    concurrent_starts_succeed
    ending_tells_how_a_run_ended
    stop_of_a_required_unit_is_an_ending
    unmet_condition_is_an_ending
}

mod conformance_tests {
    use super::*;

    pub(super) async fn service_starts_and_stops(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit("a.service", SLEEP);
        assert_eq!(fixture.start(&unit).await, JobResult::Done);
        fixture.wait_for_state(&unit, "active", "running").await;
        assert_eq!(fixture.stop(&unit).await, JobResult::Done);
        fixture.wait_for_state(&unit, "inactive", "dead").await;
    }

    pub(super) async fn start_of_the_active_state_is_reported(fixture: &Fixture<impl Systemd>) {
        let (idle, running) = (
            fixture.unit("idle.service", SLEEP),
            fixture.unit("running.service", SLEEP),
        );
        let before = SystemTime::now();
        fixture.start(&running).await;
        fixture.wait_for_active_state(&running, "active").await;
        let status = fixture.systemd.status(&[idle, running.clone()]).await;
        let times = fixture.systemd.state_times(&status.unwrap()).await.unwrap();
        assert_eq!(times.keys().collect::<Vec<_>>(), [&running]);
        assert!(times[&running] >= before && times[&running] <= SystemTime::now());
    }

    pub(super) async fn failing_service_becomes_failed(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit("a.service", "[Service]\nExecStart=/bin/false\n");
        fixture.start(&unit).await;
        fixture.wait_for_state(&unit, "failed", "failed").await;
    }

    pub(super) async fn start_fails_if_the_service_fails_at_once(fixture: &Fixture<impl Systemd>) {
        let ends = |program: &str| format!("[Service]\nExecStart=/bin/{program}\n");
        for (name, program, failed) in [
            ("a.service", "false", true),
            ("b.service", "true", false),
            ("c.service", "sleep 1000", false),
        ] {
            let unit = fixture.unit(name, &ends(program));
            let job = fixture.systemd.start(&unit).await.unwrap();
            let outcome = fixture.systemd.start_outcome(&unit, job).await;
            assert_eq!(outcome != JobResult::Done, failed, "{program}: {outcome}");
        }
    }

    pub(super) async fn start_job_of_a_oneshot_ends_with_the_service(
        fixture: &Fixture<impl Systemd>,
    ) {
        let unit = fixture.unit(
            "a.service",
            "[Service]\nType=oneshot\nExecStart=/bin/true\n",
        );
        assert_eq!(fixture.start(&unit).await, JobResult::Done);
        fixture.wait_for_state(&unit, "inactive", "dead").await;
    }

    pub(super) async fn start_job_of_a_failing_oneshot_fails(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit(
            "a.service",
            "[Service]\nType=oneshot\nExecStart=/bin/false\n",
        );
        assert_eq!(fixture.start(&unit).await.to_string(), "failed");
        fixture.wait_for_state(&unit, "failed", "failed").await;
    }

    pub(super) async fn queued_start_is_reported_and_can_be_cancelled(
        fixture: &Fixture<impl Systemd>,
    ) {
        let text = "[Service]\nType=oneshot\nExecStart=/bin/sleep 1000\n";
        let first = fixture.unit("first.service", text);
        let after = format!("[Unit]\nAfter={first}\n{SLEEP}");
        let (next, other) = (
            fixture.unit("next.service", &after),
            fixture.unit("other.service", &after),
        );
        fixture.systemd.start(&first).await.unwrap();
        fixture.wait_for_state(&first, "activating", "start").await;
        let next_job = fixture.systemd.start(&next).await.unwrap();
        let other_job = fixture.systemd.start(&other).await.unwrap();
        for waiting in [&next, &other] {
            let status = fixture.status(waiting).await;
            assert_eq!(
                (status.active.as_str(), status.starting),
                ("inactive", true)
            );
            assert!(status.is_up(), "it would come up by itself");
        }
        assert_eq!(fixture.stop(&other).await, JobResult::Done);
        assert_eq!(other_job.result().await, JobResult::Canceled);
        fixture.stop(&first).await;
        assert_eq!(next_job.result().await, JobResult::Done);
        let (next, other) = (fixture.status(&next).await, fixture.status(&other).await);
        assert_eq!((next.active.as_str(), next.starting), ("active", false));
        assert_eq!((other.active.as_str(), other.starting), ("inactive", false));
    }

    pub(super) async fn start_of_an_invalid_file_is_refused(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit("a.service", "[Service]\nType=simple\n");
        let error = fixture
            .systemd
            .start(&unit)
            .await
            .expect_err("no ExecStart");
        assert!(!error.is_transient(), "{error:?}");
        assert!(
            error.to_string().contains("bad unit file setting"),
            "{error}"
        );
        let states = fixture
            .systemd
            .status(std::slice::from_ref(&unit))
            .await
            .unwrap();
        assert_eq!(states[&unit].load, "bad-setting");
    }

    pub(super) async fn unit_without_a_file_is_not_found(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.name("a.service");
        let states = fixture
            .systemd
            .status(std::slice::from_ref(&unit))
            .await
            .unwrap();
        assert_eq!(states[&unit].load, "not-found");
        assert!(
            fixture
                .systemd
                .start(&unit)
                .await
                .expect_err("no file")
                .is_no_such_unit()
        );
    }

    pub(super) async fn stop_of_an_unknown_unit_succeeds(fixture: &Fixture<impl Systemd>) {
        assert_eq!(
            fixture.stop(&fixture.name("a.service")).await,
            JobResult::Done
        );
    }

    pub(super) async fn stop_cancels_a_running_start_job(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit(
            "a.service",
            "[Service]\nType=oneshot\nExecStart=/bin/sleep 1000\n",
        );
        let start = fixture.systemd.start(&unit).await.unwrap();
        fixture.wait_for_state(&unit, "activating", "start").await;
        assert_eq!(fixture.stop(&unit).await, JobResult::Done);
        assert_eq!(start.result().await, JobResult::Canceled);
    }

    pub(super) async fn new_file_needs_no_reload(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.name("a.service");
        assert!(
            fixture.systemd.start(&unit).await.is_err(),
            "systemd looked for it in vain"
        );
        fixture.unit("a.service", SLEEP);
        assert!(!fixture.needs_reload(&unit).await);
        assert_eq!(fixture.start(&unit).await, JobResult::Done);
    }

    pub(super) async fn changed_file_of_a_running_unit_needs_a_reload(
        fixture: &Fixture<impl Systemd>,
    ) {
        let unit = fixture.unit("a.service", SLEEP);
        fixture.start(&unit).await;
        assert!(!fixture.needs_reload(&unit).await);
        fixture.unit("a.service", &SLEEP.replace("1000", "2000"));
        assert!(fixture.needs_reload(&unit).await);
        fixture.systemd.reload().await.unwrap();
        assert!(!fixture.needs_reload(&unit).await);
        fixture.wait_for_state(&unit, "active", "running").await;
    }

    pub(super) async fn changed_file_of_a_stopped_unit_needs_no_reload(
        fixture: &Fixture<impl Systemd>,
    ) {
        let unit = fixture.unit("a.service", SLEEP);
        fixture.start(&unit).await;
        fixture.stop(&unit).await;
        fixture.unit(
            "a.service",
            "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n",
        );
        assert!(!fixture.needs_reload(&unit).await);
        fixture.start(&unit).await;
        fixture.wait_for_state(&unit, "active", "exited").await;
    }

    pub(super) async fn service_stays_in_memory_while_its_socket_is_active(
        fixture: &Fixture<impl Systemd>,
    ) {
        let service = fixture.unit("a.service", SLEEP);
        let socket = fixture.unit("a.socket", "[Socket]\nListenStream=@flotilla-conformance\n");
        fixture.start(&socket).await;
        fixture.wait_for_state(&socket, "active", "listening").await;
        assert!(!fixture.needs_reload(&service).await);
        fixture.unit("a.service", &SLEEP.replace("1000", "2000"));
        assert!(
            fixture.needs_reload(&service).await,
            "the socket would start the old text"
        );
        fixture.stop(&socket).await;
    }

    pub(super) async fn install_links_are_created_once_and_removed(
        fixture: &Fixture<impl Systemd>,
    ) {
        let text = format!("{SLEEP}[Install]\nWantedBy=multi-user.target\n");
        let units = [
            fixture.unit("a.service", &text),
            fixture.unit("b.service", SLEEP),
        ];
        let links = fixture.systemd.enable(&units).await.unwrap();
        assert_eq!(links.len(), 1, "{links:?}");
        let place = Path::new("multi-user.target.wants").join(units[0].as_str());
        assert!(links[0].ends_with(place), "{links:?}");
        assert!(fixture.systemd.enable(&units).await.unwrap().is_empty());
        fixture.systemd.disable(&units).await.unwrap();
        assert_eq!(fixture.systemd.enable(&units).await.unwrap().len(), 1);
        fixture.systemd.disable(&units).await.unwrap();
    }

    pub(super) async fn stop_job_ends_when_the_unit_is_down(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit("a.service", &format!("{SLEEP}ExecStop=/bin/sleep 3\n"));
        fixture.start(&unit).await;
        let job = fixture.systemd.stop(&unit).await.unwrap();
        fixture.wait_for_active_state(&unit, "deactivating").await;
        assert_eq!(job.result().await, JobResult::Done);
        fixture.wait_for_state(&unit, "inactive", "dead").await;
    }

    pub(super) async fn second_stop_is_merged_with_the_first(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit("a.service", &format!("{SLEEP}ExecStop=/bin/sleep 5\n"));
        fixture.start(&unit).await;
        let first = fixture.systemd.stop(&unit).await.unwrap();
        tokio::time::sleep(Duration::from_secs(3)).await;
        let begun = std::time::Instant::now();
        assert_eq!(fixture.stop(&unit).await, JobResult::Done);
        assert_eq!(first.result().await, JobResult::Done);
        let took = begun.elapsed();
        assert!(took < Duration::from_secs(5), "{took:?}: it started again");
    }

    pub(super) async fn failed_state_can_be_reset(fixture: &Fixture<impl Systemd>) {
        let unit = fixture.unit(
            "a.service",
            "[Service]\nType=oneshot\nExecStart=/bin/false\n",
        );
        fixture.start(&unit).await;
        fixture.wait_for_state(&unit, "failed", "failed").await;
        fixture.systemd.reset_failed(&unit).await.unwrap();
        fixture.wait_for_state(&unit, "inactive", "dead").await;
        fixture
            .systemd
            .reset_failed(&fixture.name("never-seen.service"))
            .await
            .unwrap();
    }

    pub(super) async fn failed_unit_starts_after_its_file_has_reappeared(
        fixture: &Fixture<impl Systemd>,
    ) {
        let unit = fixture.unit(
            "a.service",
            "[Service]\nType=oneshot\nExecStart=/bin/false\n",
        );
        fixture.start(&unit).await;
        std::fs::remove_file(fixture.directory.join(unit.as_str())).unwrap();
        fixture.systemd.reload().await.unwrap();
        let states = fixture
            .systemd
            .status(std::slice::from_ref(&unit))
            .await
            .unwrap();
        assert_eq!(
            (states[&unit].load.as_str(), states[&unit].active.as_str()),
            ("not-found", "failed")
        );
        fixture.unit("a.service", SLEEP);
        assert_eq!(fixture.start(&unit).await, JobResult::Done);
        fixture.wait_for_state(&unit, "active", "running").await;
    }

    pub(super) async fn ending_tells_how_a_run_ended(fixture: &Fixture<impl Systemd>) {
        let job = "[Service]\nType=oneshot\nExecStart=/bin/true\n";
        let job = fixture.unit("job.service", job);
        let daemon = fixture.unit("daemon.service", "[Service]\nExecStart=/bin/true\n");
        let service = fixture.unit("service.service", SLEEP);
        for unit in [&job, &daemon, &service] {
            assert_eq!(fixture.start(unit).await, JobResult::Done);
        }
        fixture.wait_for_active_state(&service, "active").await;
        assert_eq!(fixture.ending(&service).await, None);
        // an administrator, over another connection
        fixture.stop_by_hand(&service).await;
        for (unit, ending) in [
            (&job, Ending::Finished),
            (&daemon, Ending::Exited),
            (&service, Ending::Stopped),
        ] {
            fixture.wait_for_active_state(unit, "inactive").await;
            assert_eq!(fixture.ending(unit).await, Some(ending), "{unit}");
        }
    }

    pub(super) async fn stop_of_a_required_unit_is_an_ending(fixture: &Fixture<impl Systemd>) {
        let queue = fixture.unit("queue.service", SLEEP);
        let text = format!("[Unit]\nRequires={queue}\nAfter={queue}\n{SLEEP}");
        let helper = fixture.unit("helper.service", &text);
        fixture.start(&helper).await;
        fixture.wait_for_active_state(&helper, "active").await;
        fixture.stop_by_hand(&queue).await;
        fixture.wait_for_active_state(&helper, "inactive").await;
        let ending = Ending::DependencyStopped(queue);
        assert_eq!(fixture.ending(&helper).await, Some(ending));
    }

    pub(super) async fn unmet_condition_is_an_ending(fixture: &Fixture<impl Systemd>) {
        let text = format!("[Unit]\nConditionPathExists=/nonexistent/a\n{SLEEP}");
        let unit = fixture.unit("a.service", &text);
        assert_eq!(fixture.start(&unit).await, JobResult::Done);
        let condition = "ConditionPathExists=/nonexistent/a".to_owned();
        let ending = Some(Ending::Skipped(condition));
        assert_eq!(fixture.ending(&unit).await, ending);
    }

    pub(super) async fn concurrent_starts_succeed(fixture: &Fixture<impl Systemd>) {
        let units: Vec<UnitName> = (0..40)
            .map(|n| fixture.unit(&format!("many-{n}.service"), SLEEP))
            .collect();
        let starts = units.iter().map(|unit| fixture.start(unit));
        let results = futures_util::future::join_all(starts).await;
        assert!(
            results.iter().all(|result| *result == JobResult::Done),
            "{results:?}"
        );
        let stops = units.iter().map(|unit| fixture.stop(unit));
        futures_util::future::join_all(stops).await;
    }
}

/// A systemd, its unit directory, and a prefix that keeps the units of each test apart.
struct Fixture<S> {
    systemd: S,
    directory: PathBuf,
    prefix: String,
}

impl Fixture<FakeSystemd> {
    fn with_fake(directory: &Path, test: &str) -> Self {
        Fixture {
            systemd: FakeSystemd::boot(directory),
            directory: directory.to_owned(),
            prefix: prefix(test),
        }
    }
}

impl Fixture<DbusSystemd> {
    async fn with_dbus(test: &str) -> Self {
        Fixture {
            systemd: DbusSystemd::connect(Bus::System)
                .await
                .expect("PID 1 should be systemd"),
            directory: "/run/systemd/system".into(),
            prefix: prefix(test),
        }
    }

    /// Removes the units of the test.
    async fn clear(&self) {
        for entry in std::fs::read_dir(&self.directory).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            if name.starts_with(&self.prefix) && entry.file_type().unwrap().is_file() {
                let unit = UnitName::parse(&name).unwrap();
                self.stop(&unit).await;
                self.systemd.reset_failed(&unit).await.unwrap();
                std::fs::remove_file(entry.path()).unwrap();
            }
        }
    }
}

impl<S: Systemd> Fixture<S> {
    fn name(&self, unit: &str) -> UnitName {
        UnitName::parse(&format!("{}-{unit}", self.prefix)).unwrap()
    }

    fn unit(&self, unit: &str, text: &str) -> UnitName {
        let name = self.name(unit);
        std::fs::write(self.directory.join(name.as_str()), text).unwrap();
        name
    }

    async fn start(&self, unit: &UnitName) -> JobResult {
        self.systemd.start(unit).await.unwrap().result().await
    }

    async fn stop(&self, unit: &UnitName) -> JobResult {
        self.systemd.stop(unit).await.unwrap().result().await
    }

    async fn ending(&self, unit: &UnitName) -> Option<Ending> {
        let units = [(unit.clone(), std::time::UNIX_EPOCH)].into();
        match self.systemd.endings(&units).await.unwrap().remove(unit)? {
            systemd::RunEnd::Seen(ending) => Some(ending),
            // without a second connection, a stop by hand lets systemd forget the unit
            systemd::RunEnd::Unseen {
                if_started,
                otherwise,
            } if if_started == otherwise => Some(otherwise),
            unseen => panic!("{unit}: {unseen:?}"),
        }
    }

    /// Stops a unit as an administrator of the machine does.
    async fn stop_by_hand(&self, unit: &UnitName) {
        if std::env::var("FLOTILLA_SYSTEMD").as_deref() == Ok("dbus") {
            let stopped = std::process::Command::new("systemctl")
                .args(["stop", unit.as_str()])
                .status();
            assert!(stopped.unwrap().success());
        } else {
            self.stop(unit).await;
        }
    }

    async fn status(&self, unit: &UnitName) -> Status {
        let states = self.systemd.status(std::slice::from_ref(unit)).await;
        states
            .unwrap()
            .remove(unit)
            .expect("every name is answered")
    }

    async fn needs_reload(&self, unit: &UnitName) -> bool {
        let stale = self
            .systemd
            .need_reload(std::slice::from_ref(unit))
            .await
            .unwrap();
        stale.contains(unit)
    }

    async fn wait_for_state(&self, unit: &UnitName, active: &str, sub: &str) {
        self.wait_for(unit, |now| now == (active, sub)).await;
    }

    async fn wait_for_active_state(&self, unit: &UnitName, active: &str) {
        self.wait_for(unit, |now| now.0 == active).await;
    }

    /// Checks the status after each change until the condition holds.
    async fn wait_for(&self, unit: &UnitName, condition: impl Fn((&str, &str)) -> bool) {
        loop {
            let status = self.status(unit).await;
            if condition((&status.active, &status.sub)) {
                return;
            }
            self.systemd.changes().next().await;
        }
    }
}

fn prefix(test: &str) -> String {
    format!("flotilla-{}", test.replace('_', "-"))
}
