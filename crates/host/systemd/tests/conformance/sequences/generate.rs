//! Generates units that depend on each other, and operations on them.

use std::fmt::{self, Write as _};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use testkit::Rng;
use unitfile::UnitName;

const SERVICES: usize = 4;
const OPERATIONS: usize = 50;
/// The files that conditions, credentials, environments and path units name.
const FLAGS: [&str; 3] = ["condition", "secret", "watched"];

/// What happens to a machine.
#[derive(Debug, Clone)]
pub(super) enum Operation {
    Start(UnitName),
    Stop(UnitName),
    TryRestart(UnitName),
    ResetFailed(UnitName),
    ReadEnding(UnitName),
    Reload,
    /// The command that a service is running fails.
    Crash(UnitName),
    /// It ends without an error.
    Finish(UnitName),
    /// A client connects to the socket. No service ever accepts the connection.
    Connect,
    /// A unit file is written or removed, without a reload.
    SetFile(UnitName, Option<String>),
    /// One of the [`FLAGS`] is created or removed.
    SetFlag(&'static str, bool),
}

pub(super) struct Sequence {
    pub(super) files: Vec<(UnitName, String)>,
    pub(super) operations: Vec<Operation>,
    pub(super) socket: UnitName,
    /// Has the flags and the socket.
    directory: PathBuf,
}

struct Generator<'a> {
    rng: Rng,
    directory: &'a Path,
    target: UnitName,
    services: Vec<UnitName>,
    /// `Type=oneshot` of each service. systemd does not define what a running unit does if a reload
    /// changes its type.
    is_job: Vec<bool>,
}

impl Sequence {
    pub(super) fn generate(seed: u64, directory: &Path) -> Sequence {
        let name = |unit: &str| UnitName::parse(&format!("sequence{seed}-{unit}")).unwrap();
        let mut rng = Rng::new(seed);
        let mut generator = Generator {
            is_job: (0..SERVICES).map(|_| rng.percent(35)).collect(),
            services: Vec::from_iter((0..SERVICES).map(|it| name(&format!("{it}.service")))),
            target: name("t.target"),
            rng,
            directory,
        };
        let socket = name("s.socket");
        let files = generator.files([socket.clone(), name("t.timer"), name("p.path")]);
        let units = Vec::from_iter(files.iter().map(|(name, _)| name.clone()));
        let operations = (0..OPERATIONS).map(|_| generator.operation(&units));
        Sequence {
            operations: operations.collect(),
            files,
            socket,
            directory: directory.to_owned(),
        }
    }

    pub(super) fn units(&self) -> Vec<UnitName> {
        self.files.iter().map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_job(&self, unit: &UnitName) -> bool {
        let mut files = self.files.iter();
        files.any(|(name, text)| name == unit && text.contains("Type=oneshot"))
    }

    pub(super) fn socket_path(&self) -> PathBuf {
        self.directory.join("socket")
    }

    /// Puts the files in place as they are before the first operation.
    pub(super) fn install(&self, units: &Path) {
        for (name, text) in &self.files {
            set_file(&units.join(name.as_str()), Some(text));
        }
        for flag in FLAGS {
            self.set_flag(flag, flag != "watched");
        }
    }

    pub(super) fn set_flag(&self, flag: &str, exists: bool) {
        set_file(&self.directory.join(flag), exists.then_some("A=1\n"));
    }
}

/// Writes or removes a file. systemd compares modification times, which the kernel rounds.
pub(super) fn set_file(path: &Path, text: Option<&str>) {
    let touch = |path: &Path| File::open(path)?.set_modified(SystemTime::now());
    match text {
        Some(text) => fs::write(path, text).and_then(|()| touch(path)).unwrap(),
        None if path.exists() => fs::remove_file(path).unwrap(),
        None => {}
    }
    touch(path.parent().unwrap()).unwrap();
}

impl Generator<'_> {
    fn files(&mut self, [socket, timer, path]: [UnitName; 3]) -> Vec<(UnitName, String)> {
        let mut triggered = self.services.clone();
        self.rng.shuffle(&mut triggered);
        let directory = self.directory.display();
        let times = self.rng.pick(&[
            "OnActiveSec=20ms",
            "OnActiveSec=1000",
            "OnActiveSec=20ms\nOnUnitInactiveSec=20ms",
            "OnActiveSec=20ms\nOnUnitInactiveSec=1000",
        ]);
        let listens = format!("ListenStream={directory}/socket\nTriggerLimitIntervalSec=0");
        let sections = [
            (self.target.clone(), String::new()),
            (
                socket,
                format!("[Socket]\n{listens}\nService={}\n", triggered[0]),
            ),
            (
                timer,
                format!("[Timer]\n{times}\nAccuracySec=1ms\nUnit={}\n", triggered[1]),
            ),
            (
                path,
                format!(
                    "[Path]\nPathExists={directory}/watched\nUnit={}\n",
                    triggered[2]
                ),
            ),
        ];
        let with_head = |(name, text)| (name, format!("[Unit]\nStartLimitIntervalSec=0\n{text}"));
        let mut files = Vec::from(sections.map(with_head));
        files.extend((0..SERVICES).map(|it| (self.services[it].clone(), self.service(it))));
        files
    }

    /// A service depends only on earlier ones, so that their order has no cycle.
    fn service(&mut self, index: usize) -> String {
        let (rng, directory) = (&mut self.rng, self.directory.display());
        let version = rng.next_u64();
        let mut text = format!("[Unit]\nDescription={version}\nStartLimitIntervalSec=0\n");
        let mut is_independent = true;
        for other in self.services[..index].iter().chain([&self.target]) {
            if rng.percent(40) {
                let kinds = [
                    "Requires",
                    "Requires",
                    "BindsTo",
                    "PartOf",
                    "Wants",
                    "Requisite",
                ];
                writeln!(text, "{}={other}", rng.pick(&kinds)).unwrap();
                is_independent = false;
                if rng.percent(75) {
                    writeln!(text, "After={other}").unwrap();
                }
            }
        }
        let is_job = self.is_job[index];
        let restart = if is_job { "on-failure" } else { "always" };
        // after a reload, systemd restarts at once a service that has never had a process
        let (restarts, has_environment) = rng.pick(&[(100, 0), (100, 0), (0, 50), (0, 0), (0, 0)]);
        let options = [
            (20, format!("ConditionPathExists={directory}/condition")),
            (
                if is_independent { 15 } else { 0 },
                "StopWhenUnneeded=yes".to_owned(),
            ),
            // the signal with which `Operation::Finish` ends a command
            (100, "[Service]\nSuccessExitStatus=SIGUSR1".to_owned()),
            (if is_job { 100 } else { 0 }, "Type=oneshot".to_owned()),
            (
                if is_job { 40 } else { 0 },
                "RemainAfterExit=yes".to_owned(),
            ),
            (20, "ExecStartPre=/bin/sleep 1000".to_owned()),
            (100, "ExecStart=/bin/sleep 1001".to_owned()),
            (25, "ExecStop=/bin/sleep 1002".to_owned()),
            (
                restarts,
                format!("Restart={}", rng.pick(&[restart, "on-failure"])),
            ),
            (100, format!("RestartSec={}", rng.pick(&["20ms", "1000"]))),
            (15, format!("LoadCredential=secret:{directory}/secret")),
            (
                has_environment,
                format!("EnvironmentFile={directory}/secret"),
            ),
            (100, "TimeoutSec=infinity".to_owned()),
        ];
        for (percent, option) in options {
            if rng.percent(percent) {
                writeln!(text, "{option}").unwrap();
            }
        }
        text
    }

    fn operation(&mut self, units: &[UnitName]) -> Operation {
        let index = self.rng.below(SERVICES);
        let service = self.services[index].clone();
        let any = self.rng.pick(units);
        match self.rng.range(0..=99) {
            0..=17 => Operation::Start(any),
            18..=32 => Operation::Start(service),
            33..=42 => Operation::Stop(any),
            43..=47 => Operation::TryRestart(service),
            48..=49 => Operation::ResetFailed(service),
            50..=54 => Operation::ReadEnding(service),
            55..=56 => Operation::Reload,
            57..=66 => Operation::Crash(service),
            67..=84 => Operation::Finish(service),
            85..=88 => Operation::Connect,
            89..=91 => Operation::SetFile(service, Some(self.service(index))),
            92 => Operation::SetFile(service, None),
            _ => Operation::SetFlag(self.rng.pick(&FLAGS), self.rng.percent(50)),
        }
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(name, text): &(_, String)| writeln!(f, "{name}: {}", text.replace('\n', " "));
        self.files.iter().try_for_each(line)
    }
}
