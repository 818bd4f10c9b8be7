//! Writes the units of the application's processes.

use crate::processes::{Probe, Process};
use crate::runtime::Runtime;
use crate::{Converter, RELEASE, WEB};

const WEB_INSTANCES: u64 = 2;

const SHARED_VOLUME: &str = "\
# All processes run on the machine with the uploads. Two other machines keep replicas.
VolumeMode=replicate
VolumeSize=2G
VolumeShared=yes";

/// The options of a process that keeps running. A shell, npm and Java exit with 143 after SIGTERM.
const RESTARTS: &str = "Restart=always\nRestartSec=2\nSuccessExitStatus=143";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Web,
    Worker,
    Release,
    Scheduled,
}

impl Converter<'_> {
    pub(crate) fn write_processes(&mut self) {
        let mut files = Vec::new();
        for (name, process) in &self.processes {
            let (kind, at) = match name.as_str() {
                WEB => (Kind::Web, "@"),
                RELEASE => (Kind::Release, ""),
                _ if process.schedule.is_empty() => (Kind::Worker, "@"),
                _ => (Kind::Scheduled, ""),
            };
            let stem = format!("{}-{name}{at}", self.options.name);
            let suffix = match self.runtime {
                Runtime::Image(_) => "container",
                Runtime::Files => "service",
            };
            let sections = [
                self.unit_section(name, kind),
                self.service_section(name, process, kind),
                self.fleet_section(process, kind),
                self.build_section(kind == Kind::Web),
            ];
            let sections = sections.iter().filter(|lines| !lines.is_empty());
            files.push((
                format!("{stem}.{suffix}"),
                Vec::from_iter(sections.map(|lines| lines.join("\n"))).join("\n\n") + "\n",
            ));
            if kind == Kind::Scheduled {
                let times = String::from_iter(
                    process
                        .schedule
                        .iter()
                        .map(|time| format!("OnCalendar={time}\n")),
                );
                files.push((
                    format!("{stem}.timer"),
                    format!("[Timer]\n{times}AccuracySec=1\n"),
                ));
            }
        }
        self.result.files.extend(files);
    }

    fn unit_section(&self, process: &str, kind: Kind) -> Vec<String> {
        let name = &self.options.name;
        let mut earlier = self.servers();
        let mut lines = vec![format!("[Unit]\nDescription=Process {process} of {name}")];
        if kind == Kind::Release {
            lines.insert(
                0,
                "# Runs once for each new version. If it fails, the old version keeps running."
                    .to_owned(),
            );
        } else if self.processes.contains_key(RELEASE) {
            earlier.push(format!("{name}-{RELEASE}.service"));
        }
        lines.extend((!earlier.is_empty()).then(|| format!("After={}", earlier.join(" "))));
        if matches!(kind, Kind::Web | Kind::Worker) {
            lines.push("StartLimitIntervalSec=0".to_owned());
        }
        lines
    }

    fn service_section(&self, name: &str, process: &Process, kind: Kind) -> Vec<String> {
        let dyno = match kind {
            Kind::Web | Kind::Worker => format!("{name}.%i"),
            Kind::Release | Kind::Scheduled => format!("{name}.1"),
        };
        let mut lines = self.execution(process, &dyno, kind == Kind::Web);
        lines.push(match kind {
            Kind::Worker if !process.keeps_running(name) => {
                format!(
                    "# If the command succeeds, it is not repeated.\n{}",
                    RESTARTS.replace("always", "on-failure")
                )
            }
            Kind::Web | Kind::Worker => RESTARTS.to_owned(),
            Kind::Release | Kind::Scheduled => "Type=oneshot".to_owned(),
        });
        lines
    }

    fn fleet_section(&self, process: &Process, kind: Kind) -> Vec<String> {
        let options = &self.options;
        let mut lines = vec![format!("[X-Fleet]\nProject={}", options.project_path)];
        if matches!(self.runtime, Runtime::Image(_)) {
            lines.push(format!("ImageFrom={}\nResolveNames=yes", options.engine));
        }
        if matches!(kind, Kind::Web | Kind::Worker) {
            lines.extend(self.instance_options(process, kind));
            lines.extend(self.health_check(process, kind));
        }
        if !self.uploads.is_empty() {
            lines.push(format!("{SHARED_VOLUME}\nVolumeBackup=daily"));
        }
        lines
    }

    /// The options that place, expose and update the instances of a process that keeps running.
    fn instance_options(&self, process: &Process, kind: Kind) -> Vec<String> {
        // with uploads, all instances share one machine, so a second one would fail with the first
        let can_spread = self.uploads.is_empty();
        let default = if kind == Kind::Web && can_spread {
            WEB_INSTANCES
        } else {
            1
        };
        let instances = process.instances.unwrap_or(default);
        let mut lines = vec![format!("Instances={instances}")];
        if can_spread {
            lines.push("AvoidUnits=%p@*.service".to_owned());
        }
        for server in self.servers() {
            lines.push(format!("LogsInTo={server}"));
        }
        if kind == Kind::Web {
            lines.push("Port=http:auto".to_owned());
            for domain in self.options.domains.iter() {
                let url = domain.to_string();
                lines.push(format!("Domain={}", url.trim_start_matches("https://")));
            }
            lines.push("UpdateOrder=blue-green".to_owned());
        }
        lines.push("UpdateSettleSec=3".to_owned());
        lines
    }

    fn health_check(&self, process: &Process, kind: Kind) -> Vec<String> {
        let (check, domain) = (&process.check, self.options.domains.first());
        let request = |path: &str| {
            let url = format!(
                "HealthCheck=http://localhost:${{PORT_HTTP}}{}",
                path.replace('%', "%%")
            );
            let host = check.host.as_deref().or(domain.map(|domain| domain.host()));
            Vec::from_iter(
                [url]
                    .into_iter()
                    .chain(host.map(|host| format!("HealthCheckHost={host}"))),
            )
        };
        let mut lines = match &check.probe {
            Probe::Path(path) => request(path),
            Probe::Command(words) => vec![format!("HealthCheck={}", self.check_command(words))],
            Probe::Unspecified if kind == Kind::Web => {
                let lenient = "# Any answer except a server error counts. A page made for checks would be better.\nHealthCheckMaxStatus=499";
                [request("/"), vec![lenient.to_owned()]].concat()
            }
            Probe::Unspecified => Vec::new(),
        };
        if !lines.is_empty()
            && !check
                .timing
                .iter()
                .any(|line| line.starts_with("HealthCheckTimeoutSec"))
        {
            // a server with few workers may be busy with a slow request
            lines.push("HealthCheckTimeoutSec=10".to_owned());
        }
        lines.extend(check.timing.iter().cloned());
        lines
    }

    /// The units of the add-ons.
    fn servers(&self) -> Vec<String> {
        self.addons()
            .map(|addon| format!("{}-{}.service", self.options.name, addon.suffix))
            .collect()
    }
}
