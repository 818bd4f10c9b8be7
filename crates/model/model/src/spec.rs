//! What a unit file means for the cluster. Code that decides something reads this, and not the file.

use std::time::Duration;

use unitfile::{UnitFile, UnitName, expand_specifiers};

use crate::credentials::{EnvironmentFile, UsedCredential, environment_files, used_credentials};
use crate::run::{Stamp, needs_first_run};
use crate::{Kind, Requirements};

/// The default of `WaitForJobSec=`.
pub const DEFAULT_JOB_WAIT: Duration = Duration::from_secs(3600);

/// The default of `StopDelaySec=`. It covers the time until all machines know that the unit has
/// left DNS, the [lifetime](crate::names::TTL_SECONDS) of a cached answer, and a load balancer that
/// asks every second.
pub const DEFAULT_STOP_DELAY: Duration = Duration::from_secs(3);

/// The options of `[Unit]` that name units which systemd starts together with a unit.
const STARTED_TOGETHER: [&str; 4] = ["Requires", "BindsTo", "Wants", "Upholds"];

/// A parsed unit file, with specifiers expanded for its unit. Invalid values are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitSpec {
    /// What the unit is called in the records, on a machine's disk and in systemd.
    pub names: UnitNames,
    /// Whether it is a service, a job, or a trigger such as a timer or socket.
    pub kind: Kind,
    /// The units that systemd starts together with it. They need not exist.
    pub starts: Vec<UnitName>,
    /// The units that systemd starts when it has ended (`OnFailure=`, `OnSuccess=`).
    pub starts_afterwards: Vec<UnitName>,
    /// The units that start it because of its `[Install]` section.
    pub wanted_by: Vec<UnitName>,
    /// The units whose starts precede its own (`After=`). They need not exist.
    pub after: Vec<UnitName>,
    /// The units whose starts follow its own (`Before=`).
    pub before: Vec<UnitName>,
    /// The options of `[X-Fleet]`.
    pub requirements: Requirements,
    /// The cluster's credentials that it reads.
    pub credentials: Vec<UsedCredential>,
    /// Its environment files, if one of them is such a credential.
    pub environment_files: Vec<EnvironmentFile>,
    /// `RefuseManualStart=`: only other units start it.
    pub refuses_manual_start: bool,
    /// Whether it has an `[Install]` section, from which systemd creates links.
    pub is_installable: bool,
    /// Whether a timer with `Persistent=yes` needs its stamp: the time at which it last elapsed.
    pub stamp: Option<Stamp>,
    /// Whether it is a timer with only intervals, which never elapses before its job has run on the
    /// machine.
    pub needs_first_run: bool,
}

/// The name of a unit in its three roles. [`UnitNames::of`] gives all three the same value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitNames {
    /// The name in the cluster's records and in commands.
    pub record: UnitName,
    /// The name of the file that a machine writes.
    pub file: UnitName,
    /// The name in systemd, by which other unit files refer to the unit.
    pub systemd: UnitName,
}

impl UnitNames {
    /// Returns the names of the unit with this record.
    pub fn of(record: &UnitName) -> UnitNames {
        UnitNames {
            record: record.clone(),
            file: record.clone(),
            systemd: record.clone(),
        }
    }
}

impl UnitSpec {
    /// Parses the file of a unit.
    pub fn new(name: &UnitName, file: &UnitFile) -> UnitSpec {
        let lines = STARTED_TOGETHER
            .iter()
            .flat_map(|option| file.values("Unit", option));
        let started = lines.flat_map(str::split_whitespace);
        let named = |section, options: &[&str]| {
            let units = |option: &&str| crate::boot_order::named_units(name, file, section, option);
            Vec::from_iter(options.iter().flat_map(units))
        };
        let credentials = used_credentials(file);
        UnitSpec {
            names: UnitNames::of(name),
            kind: Kind::of(name, file),
            starts: valid_names(started.map(|unit| expand_specifiers(unit, name))),
            starts_afterwards: named("Unit", &["OnFailure", "OnSuccess"]),
            wanted_by: named("Install", &["WantedBy", "RequiredBy", "UpheldBy"]),
            after: named("Unit", &["After"]),
            before: named("Unit", &["Before"]),
            requirements: Requirements::from_unit_file(name, file),
            environment_files: environment_files(file, &credentials),
            credentials,
            refuses_manual_start: file.is_enabled("Unit", "RefuseManualStart"),
            is_installable: !name.is_template() && file.has_section("Install"),
            stamp: Stamp::of(file),
            needs_first_run: needs_first_run(file),
        }
    }

    /// Whether the unit starts after another one, and stops before it, by the file of either.
    pub fn is_after(&self, other: &UnitSpec) -> bool {
        self.after.contains(&other.names.systemd) || other.before.contains(&self.names.systemd)
    }

    /// How long a running job may continue before it is replaced or moved (`WaitForJobSec=`).
    pub fn job_wait(&self) -> Duration {
        let seconds = self.requirements.job_wait;
        seconds.map_or(DEFAULT_JOB_WAIT, Duration::from_secs)
    }

    /// How long the unit keeps running after it has left names and endpoints (`StopDelaySec=`).
    ///
    /// By default, a unit waits only if it serves clients, and these can turn to another copy.
    pub fn stop_delay(&self) -> Duration {
        let requirements = &self.requirements;
        let serves_clients = !requirements.ports.is_empty()
            || !requirements.auto_ports.is_empty()
            || requirements.health_check.is_some();
        // the clients of an address follow it to the next machine
        let is_replaced_first = requirements.start_first && requirements.addresses.is_empty();
        let has_other_copies =
            self.names.record.instance().is_some() || requirements.global || is_replaced_first;
        match requirements.stop_delay {
            Some(seconds) => Duration::from_secs(seconds),
            None if serves_clients && has_other_copies => DEFAULT_STOP_DELAY,
            None => Duration::ZERO,
        }
    }

    /// Whether one successful run of the launched unit counts for the whole cluster.
    ///
    /// A job that stays active (`RemainAfterExit=`) or belongs to its machine prepares that machine. It
    /// runs again after a move or a reboot.
    pub fn runs_once(&self) -> bool {
        let requirements = &self.requirements;
        let belongs_to_machine =
            requirements.global || requirements.sticky || requirements.machine_id.is_some();
        self.kind == Kind::Job { remains: false } && !belongs_to_machine
    }

    /// Whether a timer takes its stamp along to other machines. A global timer has one on each.
    pub fn has_shared_stamp(&self) -> bool {
        self.stamp == Some(Stamp::Needed) && !self.requirements.global
    }

    /// Whether the unit can run on no other machine than its own, and needs no claim to start there.
    pub fn runs_only_on_its_machine(&self) -> bool {
        let requirements = &self.requirements;
        (requirements.global || requirements.sticky)
            && !requirements.fence
            && requirements.managed_volumes().is_none()
    }

    /// Whether systemd may instantiate the template for this unit.
    pub fn refers_to_template(&self, template: &UnitName) -> bool {
        let mut references = self.requirements.templates.iter();
        references.any(|reference| reference.template == *template)
    }
}

fn valid_names(names: impl IntoIterator<Item = String>) -> Vec<UnitName> {
    let names = names.into_iter();
    names.flat_map(|name| UnitName::parse(&name)).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn spec(text: &str) -> UnitSpec {
        let name = UnitName::parse("backup@1.service").unwrap();
        UnitSpec::new(&name, &UnitFile::parse(text.as_bytes()).unwrap())
    }

    #[test]
    fn dependencies_are_expanded_and_sorted_by_their_effect() {
        let spec = spec("[Unit]\nRequires=db@%i.service\nWants=a.service bad\nPartOf=b.target\n");
        let names = |names: &[UnitName]| Vec::from_iter(names.iter().map(UnitName::to_string));
        assert_eq!(names(&spec.starts), ["db@1.service", "a.service"]);
        assert_eq!(
            names(&spec.requirements.stops_with),
            ["db@1.service", "b.target"]
        );
    }

    #[test]
    fn job_may_continue_for_an_hour_by_default() {
        let job = "[Service]\nType=oneshot\n[X-Fleet]\n";
        let wait = |option: &str| spec(&format!("{job}{option}")).job_wait().as_secs();
        assert_eq!((wait(""), wait("WaitForJobSec=5min\n")), (3600, 300));
    }
}
