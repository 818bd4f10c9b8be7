//! The names of the options that an `[X-Fleet]` section may have.

use unitfile::UnitFile;

/// The section's name in a unit file.
pub const SECTION: &str = "X-Fleet";

pub(super) const MACHINE_ID: &str = "MachineID";
pub(super) const MACHINE_OF: &str = "MachineOf";
pub(super) const MACHINE_METADATA: &str = "MachineMetadata";
pub(super) const CONFLICTS: &str = "Conflicts";
pub(super) const REPLACES: &str = "Replaces";
pub(super) const GLOBAL: &str = "Global";

// Names that early versions of fleet used.
pub(super) const LEGACY_MACHINE_ID: &str = "X-ConditionMachineID";
pub(super) const LEGACY_BOOT_ID: &str = "X-ConditionMachineBootID";
pub(super) const LEGACY_MACHINE_OF: &str = "X-ConditionMachineOf";
pub(super) const LEGACY_METADATA: &str = "X-ConditionMachineMetadata";
pub(super) const LEGACY_CONFLICTS: &str = "X-Conflicts";

// Options that fleet 1.0 does not have. It ignores them with a warning.
pub(super) const CONSTRAINT: &str = "Constraint";
pub(super) const PREFER: &str = "Prefer";
pub(super) const AVOID: &str = "Avoid";
pub(super) const SPREAD: &str = "Spread";
pub(super) const AVOID_UNITS: &str = "AvoidUnits";
pub(super) const MAX_PER_MACHINE: &str = "MaxPerMachine";
pub(super) const MEMORY_RESERVATION: &str = "MemoryReservation";
pub(super) const CPU_RESERVATION: &str = "CPUReservation";
pub(super) const STICKY: &str = "Sticky";
pub(super) const MOVE_DELAY: &str = "MoveDelaySec";
pub(super) const FENCE: &str = "Fence";
/// See [`address`](crate::address).
pub const ADDRESS: &str = "Address";
pub(super) const PORT: &str = "Port";
pub(super) const STOP_DELAY: &str = "StopDelaySec";
pub(super) const MIN_READY: &str = "MinReady";
pub(super) const HEALTH_CHECK: &str = "HealthCheck";
pub(super) const HEALTH_CHECK_INTERVAL: &str = "HealthCheckIntervalSec";
pub(super) const HEALTH_CHECK_TIMEOUT: &str = "HealthCheckTimeoutSec";
pub(super) const HEALTH_CHECK_FAILURES: &str = "HealthCheckFailures";
pub(super) const HEALTH_CHECK_START: &str = "HealthCheckStartSec";
pub(super) const HEALTH_CHECK_ACTION: &str = "HealthCheckAction";
pub(super) const RESCHEDULE_AFTER: &str = "RescheduleAfter";
pub(super) const MOVE_ORDER: &str = "MoveOrder";
pub(super) const INSTANCES: &str = "Instances";
pub(super) const UPDATE_MODE: &str = "UpdateMode";
pub(super) const UPDATE_TIMEOUT: &str = "UpdateTimeoutSec";
pub(super) const UPDATE_PARALLELISM: &str = "UpdateParallelism";
pub(super) const UPDATE_SETTLE: &str = "UpdateSettleSec";
pub(super) const WAIT_FOR_JOB: &str = "WaitForJobSec";
/// See [`volume`](crate::volume).
pub const VOLUME_MODE: &str = "VolumeMode";
pub(super) const VOLUME_PATH: &str = "VolumePath";
/// The size of a replicated volume.
pub const VOLUME_SIZE: &str = "VolumeSize";
pub(super) const VOLUME_MAX_LOSS: &str = "VolumeMaxLossSec";
/// When the volumes of a unit are backed up.
pub const VOLUME_BACKUP: &str = "VolumeBackup";
pub(super) const VOLUME_DUMP: &str = "VolumeDump";
pub(super) const VOLUME_VERIFY: &str = "VolumeVerify";
/// The options that all units of a volume have in common.
pub const VOLUME_OPTIONS: [&str; 3] = [VOLUME_MODE, VOLUME_SIZE, VOLUME_MAX_LOSS];
/// Written for `--namespace`; see [`namespace`](crate::namespace).
pub const NAMESPACE: &str = "Namespace";
/// See [`files`](crate::files).
pub const FILES: &str = "Files";
/// Written by fleetctl; see [`files`](crate::files).
pub const FILES_VERSION: &str = "FilesVersion";
/// Written by fleetctl; see [`credentials`](crate::credentials).
pub const CREDENTIAL_VERSION: &str = "CredentialVersion";

/// The earliest version of podman that the unit's machine must have.
pub const PODMAN_VERSION: &str = "PodmanVersion";
/// Whether a container resolves the cluster's names.
pub const RESOLVE_NAMES: &str = "ResolveNames";
/// Written by fleetctl; see [`quadlet`](crate::quadlet).
pub const QUADLET: &str = "Quadlet";
/// Written by fleetctl: another Quadlet that the source names.
pub const QUADLET_USES: &str = "QuadletUses";
/// Written by fleetctl: the image of a Quadlet with its digest.
pub const IMAGE_VERSION: &str = "ImageVersion";

/// All of them. Any other option is an error when a unit is submitted.
pub const ALL: [&str; 56] = [
    NAMESPACE,
    MACHINE_ID,
    MACHINE_OF,
    MACHINE_METADATA,
    CONFLICTS,
    REPLACES,
    GLOBAL,
    LEGACY_MACHINE_ID,
    LEGACY_BOOT_ID,
    LEGACY_MACHINE_OF,
    LEGACY_METADATA,
    LEGACY_CONFLICTS,
    CONSTRAINT,
    PREFER,
    AVOID,
    SPREAD,
    AVOID_UNITS,
    MAX_PER_MACHINE,
    MEMORY_RESERVATION,
    CPU_RESERVATION,
    STICKY,
    MOVE_DELAY,
    FENCE,
    ADDRESS,
    PORT,
    STOP_DELAY,
    MIN_READY,
    HEALTH_CHECK,
    HEALTH_CHECK_INTERVAL,
    HEALTH_CHECK_TIMEOUT,
    HEALTH_CHECK_FAILURES,
    HEALTH_CHECK_START,
    HEALTH_CHECK_ACTION,
    RESCHEDULE_AFTER,
    MOVE_ORDER,
    INSTANCES,
    UPDATE_MODE,
    UPDATE_TIMEOUT,
    UPDATE_PARALLELISM,
    UPDATE_SETTLE,
    WAIT_FOR_JOB,
    VOLUME_MODE,
    VOLUME_PATH,
    VOLUME_SIZE,
    VOLUME_MAX_LOSS,
    VOLUME_BACKUP,
    VOLUME_DUMP,
    VOLUME_VERIFY,
    CREDENTIAL_VERSION,
    FILES,
    FILES_VERSION,
    PODMAN_VERSION,
    RESOLVE_NAMES,
    QUADLET,
    QUADLET_USES,
    IMAGE_VERSION,
];

/// The first option of a unit file that is not among them.
pub(super) fn unknown(file: &UnitFile) -> Option<&str> {
    let mut names = file.section(SECTION).map(|option| option.name.as_str());
    names.find(|name| !ALL.contains(name))
}

/// The options that choose a machine without regard to the name of the unit or to other units.
pub const MACHINE_CHOICE: [&str; 6] = [
    MACHINE_METADATA,
    LEGACY_METADATA,
    CONSTRAINT,
    PREFER,
    AVOID,
    STICKY,
];

/// The options that say nothing about where a unit runs, or how many copies of it.
const WITHOUT_PLACEMENT: [&str; 30] = [
    VOLUME_MODE,
    VOLUME_PATH,
    VOLUME_SIZE,
    VOLUME_MAX_LOSS,
    VOLUME_BACKUP,
    VOLUME_DUMP,
    VOLUME_VERIFY,
    NAMESPACE,
    PORT,
    STOP_DELAY,
    MIN_READY,
    HEALTH_CHECK,
    HEALTH_CHECK_INTERVAL,
    HEALTH_CHECK_TIMEOUT,
    HEALTH_CHECK_FAILURES,
    HEALTH_CHECK_START,
    HEALTH_CHECK_ACTION,
    UPDATE_MODE,
    UPDATE_TIMEOUT,
    UPDATE_PARALLELISM,
    UPDATE_SETTLE,
    WAIT_FOR_JOB,
    CREDENTIAL_VERSION,
    FILES,
    FILES_VERSION,
    PODMAN_VERSION,
    RESOLVE_NAMES,
    QUADLET,
    QUADLET_USES,
    IMAGE_VERSION,
];

/// Whether a unit file says where the unit runs, or how many copies of it.
pub fn has_placement(file: &UnitFile) -> bool {
    let mut options = file.section(SECTION);
    options.any(|option| !WITHOUT_PLACEMENT.contains(&option.name.as_str()))
}

/// The options that take effect when a unit starts.
const READ_AT_START: [&str; 11] = [
    VOLUME_MODE,
    NAMESPACE,
    FENCE,
    ADDRESS,
    CREDENTIAL_VERSION,
    FILES,
    FILES_VERSION,
    RESOLVE_NAMES,
    QUADLET,
    QUADLET_USES,
    IMAGE_VERSION,
];

/// Whether the change of an option takes effect while the unit keeps running: only the scheduler, a
/// rollout or the agent reads it.
pub(super) fn is_read_later(option: &str) -> bool {
    ALL.contains(&option) && !READ_AT_START.contains(&option)
}

/// The options whose values are expressions over the metadata of a machine.
pub(super) const EXPRESSIONS: [&str; 3] = [CONSTRAINT, PREFER, AVOID];
