//! What a unit file expects to find on its machine: programs, files, accounts and services.
//!
//! `tests/scenarios/needs.txt` has an example of each rule.
//!
//! The file is read in the order of a start. A need is not *certain* if an earlier step may install
//! it: after `ExecStartPre=/usr/bin/apt-get install nginx`, the machine need not have nginx yet.

mod command;

use std::path::Path;

use unitfile::{UnitFile, UnitName, expand_specifiers};

use self::command::Command;
use super::Subject;
use crate::Requirements;
use crate::files::words;
use crate::volume::{VolumeMode, VolumeName};

/// Limits of one unit. Every machine checks each need.
const MAX_NEEDS: usize = 16;
const MAX_NAME_BYTES: usize = 255;

/// The options whose commands a start runs, in that order.
const COMMANDS: [&str; 4] = [
    "ExecCondition",
    "ExecStartPre",
    "ExecStart",
    "ExecStartPost",
];

/// With one of these options, a service does not find its programs where the machine has them.
const OWN_FILE_SYSTEM: [&str; 6] = [
    "RootDirectory",
    "RootImage",
    "MountImages",
    "ExtensionImages",
    "ExtensionDirectories",
    "ExecSearchPath",
];

/// Each word of these options is `SOURCE[:DESTINATION[:OPTIONS]]`.
const BIND_MOUNTS: [&str; 2] = ["BindPaths", "BindReadOnlyPaths"];

/// The options for which systemd creates a directory, each with the parent of that directory.
const CREATED_DIRECTORIES: [(&str, &str); 4] = [
    ("StateDirectory", "/var/lib"),
    ("CacheDirectory", "/var/cache"),
    ("LogsDirectory", "/var/log"),
    ("ConfigurationDirectory", "/etc"),
];

/// The contents of these directories appear only on the machine that runs a unit.
const ARRIVING: [&str; 4] = [
    "/run",
    "/var/run",
    crate::files::DIRECTORY,
    crate::volume::DATA_DIRECTORY,
];

/// Only root writes to these directories.
const PACKAGE_DIRECTORIES: [&str; 4] = ["/usr", "/bin", "/sbin", "/lib"];

/// The services of container engines. They install nothing.
pub const ENGINES: [&str; 3] = ["docker.service", "containerd.service", "podman.service"];

/// The prefixes of the operating system's own units, which install nothing either.
const SYSTEM_UNITS: [&str; 9] = [
    "systemd-",
    "dbus.",
    "network",
    "nss-",
    "time-",
    "syslog.",
    "local-fs.",
    "remote-fs.",
    "multi-user.",
];

/// Something that a unit expects to find on its machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    /// The unit.
    pub unit: UnitName,
    /// The program, file, account or service.
    pub subject: Subject,
    /// Whether the unit fails on a machine that lacks the subject now. That is not certain if the unit
    /// may install the subject first, or only mentions it in an argument.
    pub is_certain: bool,
}

/// What the earlier steps of a start may have installed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Installed {
    Nothing,
    /// Anything outside of the directories that only root writes to.
    OwnFiles,
    Anything,
}

/// Returns the needs of a unit. `requirements` has its other options. Of more than `MAX_NEEDS`, the
/// certain ones are kept first.
pub fn needs(unit: &UnitName, file: &UnitFile, requirements: &Requirements) -> Vec<Need> {
    let mut reader = Reader {
        unit,
        file,
        requirements,
        installed: Installed::Nothing,
        needs: Vec::new(),
    };
    if requirements
        .managed_volumes()
        .is_some_and(|volumes| volumes.mode == VolumeMode::Follow)
    {
        reader.require(Subject::Program("rsync".to_owned()));
    }
    reader.read_dependencies();
    if reader.may_be_prepared_by_other_unit() {
        reader.installed = Installed::Anything;
    }
    reader.read_assertions();
    if OWN_FILE_SYSTEM
        .iter()
        .all(|option| reader.last(option).is_none())
    {
        reader.read_accounts();
        reader.read_paths();
        reader.read_commands();
    }
    reader.needs.sort_by_key(|need| !need.is_certain);
    reader.needs.truncate(MAX_NEEDS);
    reader.needs.shrink_to_fit();
    reader.needs
}

struct Reader<'a> {
    unit: &'a UnitName,
    file: &'a UnitFile,
    requirements: &'a Requirements,
    installed: Installed,
    needs: Vec<Need>,
}

impl Reader<'_> {
    /// Whether the unit starts after a unit that comes to the machine with it, as one that downloads a
    /// program or mounts a disk does.
    fn may_be_prepared_by_other_unit(&self) -> bool {
        let names = |option| {
            self.file
                .values("Unit", option)
                .flat_map(str::split_whitespace)
        };
        let may_install = |name: &str| {
            [".service", ".mount", ".target"]
                .iter()
                .any(|suffix| name.ends_with(suffix))
                && !ENGINES
                    .iter()
                    .chain(&SYSTEM_UNITS)
                    .any(|known| name.starts_with(known))
        };
        // `After=` brings no unit to the machine, so it counts only together with `MachineOf=`
        let has_peers = !self.requirements.peers.is_empty();
        ["Requires", "Wants", "BindsTo"]
            .into_iter()
            .flat_map(names)
            .any(may_install)
            || (has_peers && names("After").any(may_install))
            || names("RequiresMountsFor").next().is_some()
    }

    /// Adds the services that the unit requires. Leaves out those that fleetd and podman create on
    /// demand, and instances, of which there may be thousands.
    fn read_dependencies(&mut self) {
        let is_checkable = |name: &&str| {
            name.ends_with(".service") && !name.contains(['@', '%']) && !name.starts_with("fleet")
        };
        let file = self.file;
        for option in ["Requires", "Requisite", "BindsTo"] {
            let names = file.values("Unit", option).flat_map(str::split_whitespace);
            for name in names.filter(is_checkable).flat_map(str::parse) {
                self.require(Subject::Unit(name));
            }
        }
    }

    /// Adds the programs and paths of `Assert...=`, with which a unit can name what its scripts
    /// need.
    fn read_assertions(&mut self) {
        for path in self.values("Unit", "AssertFileIsExecutable") {
            if path.starts_with('/') {
                self.require(Subject::Program(path));
            }
        }
        for option in ["AssertPathExists", "AssertPathIsDirectory"] {
            for path in self.values("Unit", option) {
                self.require(Subject::File(path));
            }
        }
    }

    /// Adds the unit's user and groups, which systemd needs before the first command.
    fn read_accounts(&mut self) {
        if !self.file.is_enabled("Service", "DynamicUser") {
            let user = self.last("User").map(Subject::User);
            for subject in user
                .into_iter()
                .chain(self.last("Group").map(Subject::Group))
            {
                self.require(subject);
            }
        }
        for group in self.words("SupplementaryGroups") {
            self.require(Subject::Group(group));
        }
    }

    /// The files that systemd opens, creates or mounts for a service.
    fn read_paths(&mut self) {
        let mut paths = self.values("Service", "EnvironmentFile");
        paths.extend(self.last("WorkingDirectory"));
        for option in ["StandardOutput", "StandardError"] {
            paths.extend(self.last(option).as_deref().and_then(output_directory));
        }
        let credentials = self.values("Service", "LoadCredential");
        paths.extend(credentials.iter().filter_map(|value| field(value, 1)));
        // a command with the prefix `+` runs without the mounts, and may create their directories
        let may_create = self
            .values("Service", "ExecStartPre")
            .iter()
            .any(|line| line.starts_with('+'));
        if !may_create {
            let options = ["ReadWritePaths", "ReadOnlyPaths"]
                .iter()
                .chain(&BIND_MOUNTS);
            let mounts = options.flat_map(|option| self.words(option));
            paths.extend(mounts.filter_map(|mount| field(&mount, 0)));
        }
        // fleetd cannot check /etc, which is read-only in its sandbox
        for (option, parent) in CREATED_DIRECTORIES {
            if parent != "/etc" && self.last(option).is_some() {
                self.require(Subject::Writable(parent.to_owned()));
            }
        }
        for path in paths {
            self.require(Subject::File(path));
        }
    }

    fn read_commands(&mut self) {
        let is_dynamic = self.file.is_enabled("Service", "DynamicUser");
        let user = self
            .last("User")
            .filter(|user| user != "root" && user != "0");
        let user = user.or(is_dynamic.then(|| "nobody".to_owned()));
        let directory = self.last("WorkingDirectory").unwrap_or_default();
        let prepares_as_root =
            user.is_none() || self.file.is_enabled("Service", "PermissionsStartOnly");
        let lines = COMMANDS
            .map(|option| self.values("Service", option))
            .concat();
        for command in lines
            .iter()
            .flat_map(|line| Command::parse_line(line))
            .take(MAX_NEEDS)
        {
            let is_root = prepares_as_root || command.is_privileged;
            for subject in command.executed(&directory) {
                self.add(subject.clone(), !command.may_fail);
                if !is_root
                    && let Some(user) = &user
                    && let Subject::Program(path) = subject
                {
                    self.add(Subject::Permission(user.clone(), path), !command.may_fail);
                }
            }
            for path in command.mentioned_paths().take(MAX_NEEDS) {
                let is_required = false;
                self.add(Subject::File(path.to_owned()), is_required);
            }
            if command.may_install() {
                let reach = if is_root {
                    Installed::Anything
                } else {
                    Installed::OwnFiles
                };
                self.installed = self.installed.max(reach);
            }
        }
    }

    /// Adds a subject without which the start fails.
    fn require(&mut self, subject: Subject) {
        self.add(subject, true);
    }

    /// Adds a need, unless no machine could check it in advance. `is_required` says that the start
    /// fails without the subject.
    fn add(&mut self, subject: Subject, is_required: bool) {
        let is_checkable = self.is_checkable(&subject);
        let is_certain = is_required && !self.may_be_installed(&subject);
        // collect more than `MAX_NEEDS`, so that a late certain need can displace an uncertain one
        if let Some(known) = self.needs.iter_mut().find(|need| need.subject == subject) {
            known.is_certain |= is_certain;
        } else if is_checkable && self.needs.len() < 4 * MAX_NEEDS {
            self.needs.push(Need {
                unit: self.unit.clone(),
                subject,
                is_certain,
            });
        }
    }

    /// Whether a machine can usefully check the subject before the unit comes to it.
    fn is_checkable(&self, subject: &Subject) -> bool {
        let is_machine_path =
            |path: &str| is_literal(path) && path.starts_with('/') && !self.arrives_with_unit(path);
        match subject {
            Subject::User(name) | Subject::Group(name) => {
                let is_numeric = name.parse::<u32>().is_ok();
                is_literal(name) && name != "root" && !is_numeric
            }
            Subject::Program(name) if !name.contains('/') => is_literal(name),
            Subject::Program(path) | Subject::File(path) => is_machine_path(path),
            Subject::Permission(user, path) => {
                is_literal(user)
                    && !is_within_any(path, &PACKAGE_DIRECTORIES)
                    && is_machine_path(path)
            }
            Subject::Writable(_) => true,
            Subject::Unit(_) => !self.requirements.is_quadlet,
            _ => false,
        }
    }

    /// Whether an earlier step of the start may have installed the subject. A script that runs with
    /// `User=app` may create `/opt/app/server`, but neither `/usr/bin/node` nor an account.
    fn may_be_installed(&self, subject: &Subject) -> bool {
        if matches!(subject, Subject::Writable(_) | Subject::Unit(_)) {
            return false;
        }
        let needs_root = match subject {
            Subject::Program(name) if !name.contains('/') => true,
            Subject::Program(path) | Subject::File(path) | Subject::Permission(_, path) => {
                is_within_any(path, &PACKAGE_DIRECTORIES)
            }
            _ => true,
        };
        match self.installed {
            Installed::Nothing => false,
            Installed::OwnFiles => !needs_root,
            Installed::Anything => true,
        }
    }

    /// Whether a path may appear only when the unit comes to the machine, as a volume, the
    /// destination of a bind mount, or a directory that systemd creates does.
    fn arrives_with_unit(&self, path: &str) -> bool {
        let is_created = |(option, parent): &(&str, &str)| {
            let lines = self.values("Service", option);
            let mut names = lines
                .iter()
                .flat_map(|line| line.split([' ', ':', '"']))
                .filter(|name| !name.is_empty());
            names.any(|name| {
                let created = Path::new(parent).join(name);
                Path::new(path).starts_with(&created) || created.starts_with(path)
            })
        };
        let volumes = self.requirements.volume_names();
        let mounts = BIND_MOUNTS.iter().flat_map(|option| self.words(option));
        let mut destinations = mounts.filter_map(|word| field(&word, 1));
        is_within_any(path, &ARRIVING)
            || destinations.any(|destination| Path::new(path).starts_with(destination))
            || CREATED_DIRECTORIES.iter().any(is_created)
            || VolumeName::path(path)
                .is_some_and(|inner| volumes.iter().any(|volume| inner.is_within(volume)))
    }

    /// The values of an option after the last empty one, which resets the list.
    fn values(&self, section: &str, option: &str) -> Vec<String> {
        let mut values = Vec::new();
        for value in self.file.values(section, option) {
            match value.trim() {
                "" => values.clear(),
                value => values.push(expand_specifiers(value, self.unit)),
            }
        }
        values
    }

    fn words(&self, option: &str) -> Vec<String> {
        self.values("Service", option)
            .iter()
            .flat_map(|line| words(line))
            .collect()
    }

    fn last(&self, option: &str) -> Option<String> {
        self.values("Service", option).pop()
    }
}

/// The directory in a value of `StandardOutput=`: `/var/log` of `append:/var/log/app.log`.
fn output_directory(value: &str) -> Option<String> {
    let (_mode, path) = value.split_once(':')?;
    let (directory, _file) = path.rsplit_once('/')?;
    Some(directory.to_owned())
}

/// A part of a value with colons.
fn field(value: &str, index: usize) -> Option<String> {
    value.split(':').nth(index).map(str::to_owned)
}

/// Whether a name has no specifier, variable, escape or pattern that only its machine could resolve.
fn is_literal(name: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+@ ".contains(c);
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.chars().all(is_plain)
        && !name.starts_with('-')
}

fn is_within_any(path: &str, directories: &[&str]) -> bool {
    directories
        .iter()
        .any(|directory| Path::new(path).starts_with(directory))
}
