//! Plays a sequence on the machine's own systemd.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use systemd::{Bus, DbusSystemd, Systemd};
use unitfile::{UnitName, UnitType};
use zbus::{Connection, OwnedObjectPath, OwnedVariant};

use super::generate::{Operation, Sequence, set_file};
use super::observe::{Client, Step};

const DIRECTORY: &str = "/run/systemd/system";
const SYSTEMD: &str = "org.freedesktop.systemd1";
/// How long systemd may take to come to rest.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_PAUSE: Duration = Duration::from_millis(5);

/// Describes the first step that is not as expected.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn compare(sequence: &Sequence, expected: &[Step]) -> Result<(), String> {
    let systemd = DbusSystemd::connect(Bus::System).await.unwrap();
    let bus = zbus::connection::Builder::system().build().await.unwrap();
    let client = Client::new(systemd, sequence, Path::new(DIRECTORY));
    let mut machine = Machine {
        client,
        bus,
        sequence,
    };
    let mut report = sequence.to_string();
    let mut before: &[String] = &[];
    for (operation, expected) in sequence.operations.iter().zip(expected) {
        let reply = machine.apply(operation).await;
        let observation = machine.wait_for(&expected.observation).await;
        writeln!(report, "> {operation:?} {reply}").unwrap();
        report += &lines_only_in(&observation, before, "");
        if (&reply, &observation) != (&expected.reply, &expected.observation) {
            writeln!(
                report,
                "The fake replies {:?}, and differs:",
                expected.reply
            )
            .unwrap();
            report += &lines_only_in(&observation, &expected.observation, "real: ");
            report += &lines_only_in(&expected.observation, &observation, "fake: ");
            machine.clear().await;
            return Err(report);
        }
        before = &expected.observation;
    }
    machine.clear().await;
    Ok(())
}

fn lines_only_in(lines: &[String], others: &[String], label: &str) -> String {
    let lines = lines.iter().filter(|line| !others.contains(line));
    lines.map(|line| format!("    {label}{line}\n")).collect()
}

struct Machine<'a> {
    client: Client<'a, DbusSystemd>,
    /// For what the trait `Systemd` does not tell.
    bus: Connection,
    sequence: &'a Sequence,
}

impl Machine<'_> {
    async fn apply(&mut self, operation: &Operation) -> String {
        match operation {
            Operation::Crash(unit) => self.end_command(unit, Signal::SIGKILL).await,
            Operation::Finish(unit) => self.end_command(unit, Signal::SIGUSR1).await,
            // fails while the socket is down; a closed connection still waits to be accepted
            Operation::Connect => drop(UnixStream::connect(self.sequence.socket_path())),
            _ => {}
        }
        self.client.call(operation).await
    }

    /// Returns the observation when it is the expected one and stays so, or when the time is over.
    async fn wait_for(&mut self, expected: &[String]) -> Vec<String> {
        let (start, mut was_expected) = (Instant::now(), false);
        loop {
            let jobs = self.jobs().await;
            let observation = self.client.observe(&jobs).await;
            if was_expected && observation == expected || start.elapsed() > TIMEOUT {
                return observation;
            }
            was_expected = observation == expected && self.have_commands_begun().await;
            if !was_expected {
                tokio::time::sleep(POLL_PAUSE.max(start.elapsed() / 4)).await;
            }
        }
    }

    /// Whether all processes have read their credentials and executed their program.
    async fn have_commands_begun(&self) -> bool {
        for unit in self.sequence.units() {
            if let Some(pid) = self.command(&unit).await {
                let program = std::fs::read_to_string(format!("/proc/{pid}/comm"));
                if program.unwrap_or_default() != "sleep\n" {
                    return false;
                }
            }
        }
        true
    }

    /// Ends the command that a service is running, and waits until systemd has noticed.
    async fn end_command(&self, unit: &UnitName, signal: Signal) {
        if let Some(pid) = self.command(unit).await {
            // `clear` meets processes that are ending already
            let _ = kill(pid, signal);
            while self.command(unit).await == Some(pid) {
                tokio::time::sleep(POLL_PAUSE).await;
            }
        }
    }

    /// Returns the control process of a service, or else its main process.
    async fn command(&self, unit: &UnitName) -> Option<Pid> {
        if unit.unit_type() != UnitType::Service {
            return None;
        }
        let escaped = unit.as_str().replace('-', "_2d").replace('.', "_2e");
        let path = format!("/org/freedesktop/systemd1/unit/{escaped}");
        let interface = Some("org.freedesktop.DBus.Properties");
        for property in ["ControlPID", "MainPID"] {
            let arguments = ("org.freedesktop.systemd1.Service", property);
            let bus = &self.bus;
            let call = bus.call_method(Some(SYSTEMD), &*path, interface, "Get", &arguments);
            let value: OwnedVariant = call.await.unwrap().body().deserialize().unwrap();
            let pid = u32::try_from(value).unwrap();
            if pid != 0 {
                return Some(Pid::from_raw(pid.cast_signed()));
            }
        }
        None
    }

    async fn jobs(&self) -> BTreeMap<UnitName, String> {
        type Row = (
            u32,
            String,
            String,
            String,
            OwnedObjectPath,
            OwnedObjectPath,
        );
        let (path, manager) = (
            "/org/freedesktop/systemd1",
            "org.freedesktop.systemd1.Manager",
        );
        let bus = &self.bus;
        let call = bus.call_method(Some(SYSTEMD), path, Some(manager), "ListJobs", &());
        let rows: Vec<Row> = call.await.unwrap().body().deserialize().unwrap();
        let jobs = rows.into_iter();
        jobs.filter_map(|(_, unit, job, ..)| Some((UnitName::parse(&unit).ok()?, job)))
            .collect()
    }

    /// Stops and removes the units.
    async fn clear(&self) {
        let (systemd, units) = (&self.client.systemd, self.sequence.units());
        loop {
            let mut status = systemd.status(&units).await.unwrap();
            status.retain(|_, status| status.is_up());
            if status.is_empty() {
                break;
            }
            for unit in status.keys() {
                systemd.stop(unit).await.unwrap();
                self.end_command(unit, Signal::SIGKILL).await;
            }
        }
        for unit in &units {
            systemd.reset_failed(unit).await.unwrap();
            set_file(&Path::new(DIRECTORY).join(unit.as_str()), None);
        }
    }
}
