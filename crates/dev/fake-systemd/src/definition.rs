//! What a unit file and its drop-ins say, as far as the fake systemd follows it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use unitfile::{UnitFile, UnitName, UnitType, expand_specifiers};

/// A kind of dependency of one unit on another (systemd.unit(5)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dependency {
    Requires,
    Requisite,
    BindsTo,
    PartOf,
    Wants,
    After,
    Before,
    /// From a socket, timer or path unit to the unit that it starts.
    Triggers,
}

const DEPENDENCY_OPTIONS: [(&str, Dependency); 7] = [
    ("Requires", Dependency::Requires),
    ("Requisite", Dependency::Requisite),
    ("BindsTo", Dependency::BindsTo),
    ("PartOf", Dependency::PartOf),
    ("Wants", Dependency::Wants),
    ("After", Dependency::After),
    ("Before", Dependency::Before),
];

/// The settings of a unit. A unit without a valid file has the default.
#[derive(Debug, Default)]
pub(crate) struct Definition {
    pub(crate) dependencies: Vec<(Dependency, UnitName)>,
    /// The values of `ConditionPathExists=`.
    pub(crate) conditions: Vec<String>,
    pub(crate) stop_when_unneeded: bool,
    /// `DefaultDependencies=no`
    pub(crate) outlasts_shutdown: bool,
    /// `CollectMode=inactive-or-failed`
    pub(crate) forget_failure: bool,
    /// `StartLimitIntervalSec=`
    pub(crate) start_limit_interval: Duration,
    pub(crate) service: Service,
    pub(crate) trigger: Trigger,
    /// The links that the `[Install]` section asks for.
    pub(crate) links: Vec<PathBuf>,
}

/// The section `[Service]`.
#[derive(Debug, Default)]
pub(crate) struct Service {
    pub(crate) service_type: ServiceType,
    pub(crate) start_pre: Option<Command>,
    pub(crate) start: Option<Command>,
    pub(crate) stop: Option<Command>,
    /// `ExecReload=`. It takes no time.
    pub(crate) reload: Option<Command>,
    pub(crate) remain_after_exit: bool,
    pub(crate) restart_on_success: bool,
    pub(crate) restart_on_failure: bool,
    pub(crate) restart_delay: Duration,
    /// `EnvironmentFile=`: without them, no command of the service starts.
    pub(crate) environment_files: Vec<PathBuf>,
    /// The absolute paths in `LoadCredential=`: without them, the start fails.
    pub(crate) credentials: Vec<PathBuf>,
}

/// When the start of a service is complete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ServiceType {
    /// When its process exists.
    #[default]
    Simple,
    /// When its process has ended.
    Oneshot,
    /// When its process says so.
    Notify,
}

/// The sections `[Timer]` and `[Path]`. Only a test lets `OnCalendar=` elapse.
#[derive(Debug, Default)]
pub(crate) struct Trigger {
    pub(crate) on_active: Option<Duration>,
    pub(crate) on_unit_inactive: Option<Duration>,
    pub(crate) on_calendar: bool,
    pub(crate) path_exists: Option<PathBuf>,
}

/// What a command line would do. `/bin/sleep` takes its time, `/bin/false` fails at once, and all
/// other programs succeed at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Command {
    /// None if it never ends.
    pub(crate) duration: Option<Duration>,
    pub(crate) succeeds: bool,
}

impl Definition {
    /// Returns none if systemd would refuse the file.
    pub(crate) fn parse(name: &UnitName, text: &str) -> Option<Definition> {
        let file = UnitFile::parse(expand_specifiers(text, name).as_bytes()).ok()?;
        let last = |section, option| file.values(section, option).last().unwrap_or_default();
        let service = Service::parse(&file);
        if name.unit_type() == UnitType::Service && !service.is_valid() {
            return None;
        }
        let conditions = file.values("Unit", "ConditionPathExists");
        let link = |target: &str| Path::new(&format!("{target}.wants")).join(name.as_str());
        Some(Definition {
            dependencies: dependencies(name, &file),
            conditions: conditions.map(str::to_owned).collect(),
            stop_when_unneeded: last("Unit", "StopWhenUnneeded") == "yes",
            outlasts_shutdown: last("Unit", "DefaultDependencies") == "no",
            forget_failure: last("Unit", "CollectMode") == "inactive-or-failed",
            start_limit_interval: parse_time(last("Unit", "StartLimitIntervalSec"))
                .unwrap_or(Duration::from_secs(10)),
            service,
            trigger: Trigger {
                on_active: parse_time(last("Timer", "OnActiveSec")),
                on_unit_inactive: parse_time(last("Timer", "OnUnitInactiveSec")),
                on_calendar: !last("Timer", "OnCalendar").is_empty(),
                path_exists: absolute_path(last("Path", "PathExists")),
            },
            links: file.values("Install", "WantedBy").map(link).collect(),
        })
    }

    /// Returns the first condition that is not met.
    pub(crate) fn unmet_condition(&self) -> Option<String> {
        let is_unmet = |value: &&String| match value.strip_prefix('!') {
            Some(path) => Path::new(path).exists(),
            None => !Path::new(value).exists(),
        };
        let value = self.conditions.iter().find(is_unmet)?;
        Some(format!("ConditionPathExists={value}"))
    }
}

impl Service {
    fn parse(file: &UnitFile) -> Service {
        let last = |option| file.values("Service", option).last().unwrap_or_default();
        let credentials = file.values("Service", "LoadCredential");
        let environment_files = file.values("Service", "EnvironmentFile");
        Service {
            service_type: match last("Type") {
                "oneshot" => ServiceType::Oneshot,
                "notify" => ServiceType::Notify,
                _ => ServiceType::Simple,
            },
            start_pre: Command::parse(last("ExecStartPre")),
            start: Command::parse(last("ExecStart")),
            stop: Command::parse(last("ExecStop")),
            reload: Command::parse(last("ExecReload")),
            remain_after_exit: matches!(last("RemainAfterExit"), "yes" | "true"),
            restart_on_success: matches!(last("Restart"), "always" | "on-success"),
            restart_on_failure: matches!(last("Restart"), "always" | "on-failure"),
            restart_delay: parse_time(last("RestartSec")).unwrap_or(Duration::from_millis(100)),
            environment_files: environment_files.filter_map(absolute_path).collect(),
            credentials: credentials
                .filter_map(|value| absolute_path(value.split_once(':')?.1))
                .collect(),
        }
    }

    fn is_valid(&self) -> bool {
        let repeats = self.service_type == ServiceType::Oneshot && self.restart_on_success;
        self.start.is_some() && !repeats
    }
}

impl Command {
    fn parse(line: &str) -> Option<Command> {
        let mut words = line.split_whitespace();
        let program = words.next()?;
        Some(Command {
            duration: match (program, words.next()) {
                ("/bin/sleep", Some(time)) => parse_time(time),
                _ => Some(Duration::ZERO),
            },
            succeeds: program != "/bin/false",
        })
    }
}

fn dependencies(name: &UnitName, file: &UnitFile) -> Vec<(Dependency, UnitName)> {
    let mut dependencies = Vec::new();
    for (option, kind) in DEPENDENCY_OPTIONS {
        let words = file.values("Unit", option).flat_map(str::split_whitespace);
        let others = words.filter_map(|word| UnitName::parse(word).ok());
        dependencies.extend(others.filter(|it| it != name).map(|it| (kind, it)));
    }
    if let Some(unit) = triggered_unit(name, file) {
        dependencies.push((Dependency::Before, unit.clone()));
        dependencies.push((Dependency::Triggers, unit));
    }
    dependencies
}

fn triggered_unit(name: &UnitName, file: &UnitFile) -> Option<UnitName> {
    let named = match name.unit_type() {
        UnitType::Socket => file.values("Socket", "Service").last(),
        UnitType::Timer => file.values("Timer", "Unit").last(),
        UnitType::Path => file.values("Path", "Unit").last(),
        _ => return None,
    };
    UnitName::parse(named.unwrap_or(&format!("{}.service", name.stem()))).ok()
}

fn absolute_path(value: &str) -> Option<PathBuf> {
    value.starts_with('/').then(|| value.into())
}

/// Parses seconds or milliseconds. Longer units, such as in `1d`, count as never.
fn parse_time(text: &str) -> Option<Duration> {
    match text.strip_suffix("ms") {
        Some(millis) => Some(Duration::from_millis(millis.parse().ok()?)),
        None => Duration::try_from_secs_f64(text.trim_end_matches('s').parse().ok()?).ok(),
    }
}
