//! The job that reboots a machine. As a unit, its output is in the journal, and a restart of fleetd by
//! the command does not end it.

use model::MachineId;
use model::maintenance::{REBOOT_JOB, Reboot};
use unitfile::{UnitFile, UnitName, quote_argument};

/// The directory in which the job notes the ID of the latest reboot that the machine has begun.
const STAMPS: &str = "/var/lib/fleet-reboot";

/// Begins the last line of a job whose machine refuses to reboot. The machine reports that line.
const REFUSAL: &str = "the machine has refused to reboot";

/// Says why the job has failed. `reason` is what its machine reports.
pub(super) fn failure(reason: &str) -> String {
    match reason.find(REFUSAL) {
        Some(start) => reason[start..].to_owned(),
        None => format!("the command has failed: {reason}"),
    }
}

pub(super) fn name() -> Option<UnitName> {
    UnitName::parse(REBOOT_JOB).ok()
}

/// Returns the unit file for one machine; none if the command is too long.
///
/// - A machine may start the job again after its reboot, as all global units. The stamp prevents that.
/// - The job is global, because only such a unit is placed on a machine that is cordoned.
/// - The job fails if the machine refuses to reboot. Without default dependencies, the shutdown does not
///   interrupt the job.
/// - needrestart would restart the job itself after an upgrade of libc.
pub(super) fn file(reboot: &Reboot, machine: &MachineId) -> Option<UnitFile> {
    let (id, command) = (&reboot.id, quote_argument(&reboot.command));
    let request = quote_argument(&format!(
        "error=$(systemctl reboot 2>&1) && exit; \
         locks=$(systemd-inhibit --list --mode=block --no-legend 2>/dev/null); \
         echo {REFUSAL}: $error${{locks:+; inhibitors: $locks}}; exit 1"
    ));
    let text = format!(
        "[Unit]\n\
         Description=Reboot of this machine by \"fleetctl reboot\"\n\
         DefaultDependencies=no\n\
         ConditionPathExists=!{STAMPS}/{id}\n\
         [Service]\n\
         Type=oneshot\n\
         Environment=DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1\n\
         ExecStart=/bin/sh -ec \"rm -rf {STAMPS}; mkdir -p {STAMPS}/{id}; sync {STAMPS}\"\n\
         ExecStart=/bin/sh -c {command}\n\
         ExecStart=/bin/sh -fc {request}\n\
         [X-Fleet]\n\
         Global=true\n\
         MachineID={machine}\n"
    );
    UnitFile::parse(text.as_bytes()).ok()
}
