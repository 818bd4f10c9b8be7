//! Why the next step of a unit is postponed.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use model::MachineId;
use model::volume::VolumeName;
use unitfile::UnitName;

/// A reason to wait. Nothing is wrong with a unit that waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// Another machine still runs the unit.
    RunsOn(MachineId),
    /// The states of other machines cannot be read, for this reason.
    OthersUnknown(String),
    /// The earlier runs of the job or timer cannot be read, for this reason.
    RunsUnknown(String),
    /// This unit, which `Conflicts=` excludes, has not left the machine yet.
    Conflict(UnitName),
    /// This other unit has this port, and the visitors of one of them would reach the other.
    SitePort(u16, UnitName),
    /// The start would cancel the stop of this unit.
    DependencyStopping(UnitName),
    /// systemd would start this unit as well, which waits.
    Dependency(UnitName, Box<Wait>),
    /// Another machine has the claim on the fenced unit.
    Claim(MachineId),
    /// This machine is acquiring, confirming or releasing the claim on the fenced unit.
    ClaimChanging,
    /// A rollback of the records may have removed the claim of another machine.
    ClaimAfterRollback,
    /// Another machine has the claim on this address of the unit.
    Address(IpAddr, MachineId),
    /// A rollback of the records may have removed another machine's claim on this address.
    AddressAfterRollback(IpAddr),
    /// The claim on this address, which has this key, cannot be read.
    MalformedAddressClaim(IpAddr, String),
    /// The machine lacks the valid directory of this volume, for this reason.
    Volume(VolumeName, String),
    /// The unit was assigned to another machine before this one could claim it.
    Reassigned,
    /// The stop would end this job, which may continue until the time `until`.
    JobRunning {
        /// The unit itself, or one that stops with it.
        job: UnitName,
        /// When the job is stopped.
        until: Duration,
    },
    /// Another machine must start the unit first (`MoveOrder=start-first`).
    Handover,
    /// The machine is fetching what the next version needs.
    Fetching,
    /// The next machine of this unit, or of one that moves with it, must fetch its version first.
    FetchElsewhere(UnitName),
    /// The stop would disturb this unit, whose clients may not know yet that it has left names and
    /// endpoints.
    Clients(UnitName),
    /// Units that are still stopping may need the file.
    OthersStopping,
    /// The machine is restarting this unhealthy unit.
    OtherRestart(UnitName),
    /// Most instances of the service are unhealthy, and this one is restarted first.
    PeerRestart(UnitName, MachineId),
    /// The leader has not confirmed the schedule.
    Confirmation,
}

impl Wait {
    /// Whether the unit is down, and waits for its start.
    pub fn delays_start(&self) -> bool {
        !matches!(
            self,
            Wait::JobRunning { .. }
                | Wait::Handover
                | Wait::Fetching
                | Wait::FetchElsewhere(_)
                | Wait::Clients(_)
                | Wait::OthersStopping
                | Wait::OtherRestart(_)
                | Wait::PeerRestart(..)
                | Wait::Confirmation
        )
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::RunsOn(machine) => write!(f, "still running on machine {}", machine.short()),
            Wait::OthersUnknown(cause) => {
                write!(f, "cannot check whether another machine runs it: {cause}")
            }
            Wait::RunsUnknown(cause) => write!(f, "cannot read its earlier runs: {cause}"),
            Wait::Conflict(unit) => {
                write!(f, "{unit} is still stopping on this machine (Conflicts=)")
            }
            Wait::SitePort(port, unit) => {
                write!(f, "{unit} has port {port}, or has just left it; use Port=http:auto (Domain=)")
            }
            Wait::DependencyStopping(unit) => {
                write!(f, "{unit}, which it depends on, is still stopping")
            }
            Wait::Dependency(unit, wait) => write!(f, "{unit}, which it depends on, waits: {wait}"),
            Wait::Claim(machine) => {
                let machine = machine.short();
                write!(f, "machine {machine} may still be running it (Fence=)")
            }
            Wait::ClaimChanging => f.write_str("its machine is making sure that no other copy runs (Fence=)"),
            Wait::ClaimAfterRollback => f.write_str(
                "the store was restored to an earlier state, and another machine may still be running the unit (Fence=)",
            ),
            Wait::Address(ip, machine) => {
                write!(f, "machine {} may still have {ip} (Address=)", machine.short())
            }
            Wait::AddressAfterRollback(ip) => write!(
                f,
                "the store was restored to an earlier state, and another machine may have {ip}"
            ),
            Wait::MalformedAddressClaim(ip, key) => {
                write!(f, "malformed claim {key}; delete it once no machine has {ip}")
            }
            Wait::Volume(volume, reason) => write!(f, "volume {volume}: {reason}"),
            Wait::Reassigned => f.write_str("it is being moved to another machine"),
            Wait::JobRunning { job, .. } => {
                write!(f, "waiting for the end of a running job, {job} (WaitForJobSec=)")
            }
            Wait::Handover => {
                f.write_str("waiting until another machine has started it (MoveOrder=start-first)")
            }
            Wait::Fetching => f.write_str("fetching its files"),
            Wait::FetchElsewhere(unit) => {
                write!(f, "waiting until the next machine has fetched {unit}")
            }
            Wait::Clients(unit) => write!(f, "waiting for clients to leave {unit} (StopDelaySec=)"),
            Wait::OthersStopping => f.write_str("waiting for other units to stop"),
            Wait::OtherRestart(unit) => {
                write!(f, "postponing the restart while it restarts {unit}")
            }
            Wait::PeerRestart(unit, machine) => write!(
                f,
                "postponing the restart: most instances fail their check, and {unit} on machine {} goes first",
                machine.short()
            ),
            Wait::Confirmation => {
                f.write_str("waiting for the leader to confirm the machine's schedule")
            }
        }
    }
}
